"""Prices the measured traffic between zones by topic and by client, and says what each client should change."""

from collections.abc import Iterator, Sequence
from typing import Final

from automq_broker.contract.admin import ZoneClientCost, ZoneClientUsage, ZoneTopicCost, ZoneTraffic
from automq_broker.contract.relay import BUCKET_SETTING, OPT_OUT, has_opted_out
from automq_broker.contract.zones import ZONE_HINT_KEY, ZONE_MAP_CONFIG
from automq_broker.cost.prices import Prices
from automq_broker.cost.workload import GB, MONTH, Workload

_LIBRDKAFKA: Final = (
    "linger.ms=100, or with enable.idempotence=true 250 for each partition on one broker and at least 1000",
    "max.partition.fetch.bytes=8388608",
)
_JAVA: Final = ("linger.ms=100, batch.size=1048576 and max.request.size=16777216", "max.partition.fetch.bytes=8388608")
_SETTINGS: Final = {
    "confluent-kafka": _LIBRDKAFKA,
    "rdkafka": _LIBRDKAFKA,
    "kafka-python": (
        "linger_ms=1000, batch_size=1048576 and max_request_size=16777216",
        "max_partition_fetch_bytes=8388608",
    ),
    "kgo": ("kgo.ProducerLinger(100 * time.Millisecond)", "kgo.FetchMaxPartitionBytes(8 << 20)"),
}
"""What lets a producer and a consumer keep up through the relay, by a part of the library's name. Others get `_JAVA`."""


def topic_costs(traffic: ZoneTraffic, prices: Prices) -> tuple[ZoneTopicCost, ...]:
    """Return the monthly cost of each topic's bytes between zones, the highest first."""
    return tuple(
        ZoneTopicCost(**each.model_dump(), per_month=per_month(each.bytes_in_per_s + each.bytes_out_per_s, prices))
        for each in traffic.topics
    )


def client_costs(traffic: ZoneTraffic, load: Workload, prices: Prices) -> tuple[ZoneClientCost, ...]:
    """Return each client's monthly cost and advice, the highest cost first. Without a zone, the cost is an estimate."""
    shares = ((each, load.other_zone_share.value if each.zone is None else 1.0) for each in traffic.clients)
    has_relay = bool(traffic.produced.relayed or traffic.consumed.relayed)
    found = [
        ZoneClientCost(
            **each.model_dump(),
            per_month=per_month(each.bytes_per_s * share, prices),
            advice=_advice_if_limited(each)
            if each.is_limited
            else _advice(each, traffic.broker_zones, has_relay=has_relay),
        )
        for each, share in shares
        if share
    ]
    return tuple(sorted(found, key=lambda each: -each.per_month))


def relay_notes(traffic: ZoneTraffic) -> Iterator[str]:
    """Yield a warning if the relays' bucket is versioned."""
    if traffic.is_relay_bucket_versioned:
        yield (
            "The relays' bucket is versioned, so they do not use it, and their bytes cross zones directly. "
            f"Set {BUCKET_SETTING} (relay.s3 on Kubernetes) to a bucket without versioning."
        )


def per_month(bytes_per_s: float, prices: Prices) -> float:
    """Return the monthly cost of this traffic between zones."""
    return bytes_per_s * MONTH.value / GB * prices.zone_price.value


def _advice(client: ZoneClientUsage, broker_zones: Sequence[str], *, has_relay: bool) -> str:
    is_producer = client.direction == "produce"
    if client.zone is None:
        rack = "" if is_producer else "set client.rack, "
        return (
            f"Its zone is unknown: {rack}append &{ZONE_HINT_KEY}=ZONE to client.id, or add its address to "
            f"{ZONE_MAP_CONFIG}."
        )
    if client.zone not in broker_zones:
        source = ZONE_MAP_CONFIG if client.zone_source == "address" else client.zone_source
        return f"No broker is in its zone. Correct the name in {source}, or run it in {', '.join(broker_zones)}."
    if has_relay:
        return _advice_with_relay(client)
    if is_producer:
        return "For records without a key, turn on rack-aware partitioning (KIP-1123). With keys, use the relay."
    if client.zone_source == "client.rack":
        return (
            "Give its group equally many members in every zone, with group.protocol=consumer or a rack-aware "
            "assignor. If it must read all partitions, use the relay."
        )
    return (
        "Set group.protocol=consumer or client.rack, and give its group equally many members in every zone. "
        "If it must read all partitions, use the relay."
    )


def _advice_if_limited(client: ZoneClientUsage) -> str:
    producer, consumer = next((each for name, each in _SETTINGS.items() if name in client.software), _JAVA)
    cause = "The relay sends it directly, because round trips through the bucket would limit its throughput."
    if client.direction == "produce":
        return f"{cause} Set {producer}. Do not wait for each record before sending the next."
    return f"{cause} Set {consumer}, or raise max.poll.records in a share consumer. A consumer that catches up needs no change."


def _advice_with_relay(client: ZoneClientUsage) -> str:
    if has_opted_out(client.client_id):
        return f"It has opted out of the relay. Remove {OPT_OUT} from client.id, unless it needs the low latency."
    if client.zone_source == "client.rack":
        return f"The relay does not use client.rack: append &{ZONE_HINT_KEY}={client.zone} to client.id."
    return "Nothing, if a relay restarted in the last hour. Otherwise, connect it to a listener that is relayed."
