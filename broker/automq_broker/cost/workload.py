"""The workload whose cost is estimated: either described by the user or measured on a cluster."""

from dataclasses import dataclass, replace
from typing import Final

from automq_broker.contract.admin import Usage, ZoneRates
from automq_broker.contract.capacity import DEFAULT_BATCH_BYTES
from automq_broker.cost.terms import Term, ceil, given, largest

MB: Final = 1e6
GB: Final = 1e9
MONTH_HOURS: Final = given("month_hours", 730, "h", "a twelfth of a year")
MONTH: Final = given("month", MONTH_HOURS.value * 3600, "s", "730 hours")
_DEFAULT_BATCH = given("batch_size", DEFAULT_BATCH_BYTES, "B", "assumed: a full batch at Java's default batch.size")
_DEFAULT_RETENTION = given("retention", 7 * 86_400, "s", "assumed: Kafka's default")
_PARTITION_INGEST = given("partition_ingest", 1, "MB/s", "assumed, unless that gives fewer than 100 partitions")
_PARTITIONS_LEAST = 100
_NOT_RELAYED = given("relayed", 0, "MB/s", "no relay")
_NOT_COPIED = given("copied", 0, "MB/s", "no topic is copied")
_LOCAL_CONSUMERS = given("consumed_crossing", 0, "MB/s", "assumed: consumers read within their zone")


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The traffic, stored data and number of zones for which a cluster's cloud cost is estimated.

    Rates are compressed MB/s, as on the wire. `stored` is in GB, for one copy.
    """

    ingest: Term
    egress: Term
    stored: Term
    zones: Term
    batch_size: Term = _DEFAULT_BATCH
    """The mean size of a record batch in bytes."""
    retention: Term = _DEFAULT_RETENTION
    given_partitions: Term | None = None
    crossing_in: Term | None = None
    crossing_out: Term | None = None
    """The MB/s that cross zones directly. None for clients that are spread evenly and ignore zones."""
    relayed: Term = _NOT_RELAYED
    """The MB/s that relays carry between zones, in both directions."""
    is_relayed_evenly: bool = True
    """Whether all relays are assumed to carry equal shares. Measured traffic often comes from one zone."""
    s3_wal_share: Term | None = None
    """The share of the traffic that goes to a second pool, whose WALs are in the bucket. None for a single pool."""
    copied: Term = _NOT_COPIED
    """The MB/s of the ingest that brokers with a zonal WAL also send to a follower."""
    copied_crossing: Term = _NOT_COPIED
    """The part of `copied` that goes to followers in another zone."""
    has_tls: bool = True
    """Whether clients use TLS, SCRAM and ACLs, as they do by default on Kubernetes."""

    @property
    def partitions(self) -> Term:
        """The number of partitions that share the ingest evenly."""
        return self.given_partitions or largest(_PARTITIONS_LEAST, self.ingest / _PARTITION_INGEST).named("partitions")

    @property
    def other_zone_share(self) -> Term:
        """The share of bytes that cross zones if clients and leaders are spread evenly and ignore zones."""
        return ((self.zones - 1) / self.zones).named("other_zone_share")

    def in_every_zone(self, brokers: Term) -> Term:
        """Return `brokers` rounded up, so that every zone has equally many."""
        return ceil(brokers / self.zones) * self.zones

    def at_ingest(self, mb_per_s: float) -> "Workload":
        """Return this workload at another ingest, with the same fan-out and retention, for clients that ignore zones."""
        scale = mb_per_s / self.ingest.value
        return replace(
            self.ignoring_zones(),
            ingest=self.ingest * scale,
            egress=self.egress * scale,
            stored=self.stored * scale,
            copied=self.copied * scale,
            copied_crossing=self.copied_crossing * scale,
        )

    def without_copies(self) -> "Workload":
        """Return this workload for brokers that need no follower."""
        return replace(self, copied=_NOT_COPIED, copied_crossing=_NOT_COPIED)

    def ignoring_zones(self) -> "Workload":
        """Return this workload for clients that ignore zones, without a relay."""
        return replace(self, crossing_in=None, crossing_out=None, relayed=_NOT_RELAYED)

    def with_local_consumers(self) -> "Workload":
        """Return this workload for consumers that read within their zone. Producers ignore zones."""
        return replace(self.ignoring_zones(), crossing_out=_LOCAL_CONSUMERS)

    def with_relay(self) -> "Workload":
        """Return this workload for clients that ignore zones and whose bytes between zones are all relayed."""
        none = given("not_relayed", 0, "MB/s", "assumed: all clients use the relay")
        relayed = ((self.ingest + self.egress) * self.other_zone_share).named("relayed", "MB/s")
        return replace(self, crossing_in=none, crossing_out=none, relayed=relayed, is_relayed_evenly=True)

    @property
    def produced(self) -> Term:
        """GB produced per month."""
        return (self.ingest * MONTH / 1000).named("produced", "GB a month")

    @property
    def consumed(self) -> Term:
        """GB consumed per month."""
        return (self.egress * MONTH / 1000).named("consumed", "GB a month")


def described(
    *,
    bytes_per_s: float,
    fan_out: float,
    retention_s: float,
    zones: int,
    batch_bytes: float | None = None,
    partitions: int | None = None,
    s3_wal_share: float | None = None,
    replicated_share: float | None = None,
    has_tls: bool = True,
) -> Workload:
    """Return a steady workload that has been running for at least its retention time.

    Replicated topics are on the disks, so they have at most the share that a pool with S3 WALs leaves.
    """
    ingest = given("ingest", bytes_per_s / MB, "MB/s", "given")
    retention = given("retention", retention_s, "s", "given")
    share = min(replicated_share or 0, 1 - (s3_wal_share or 0))
    copied = (ingest * given("replicated_share", share, "", "given")).named("copied", "MB/s") if share else _NOT_COPIED
    return Workload(
        ingest=ingest,
        egress=(ingest * given("fan_out", fan_out, "", "given")).named("egress", "MB/s"),
        stored=(ingest * retention / 1000).named("stored", "GB"),
        retention=retention,
        given_partitions=None if partitions is None else given("partitions", partitions, "", "given"),
        zones=given("zones", zones, "", "given"),
        batch_size=_DEFAULT_BATCH if batch_bytes is None else given("batch_size", batch_bytes, "B", "given"),
        s3_wal_share=None if s3_wal_share is None else given("s3_wal_share", s3_wal_share, "", "given"),
        copied=copied,
        copied_crossing=copied if zones > 1 else _NOT_COPIED,
        has_tls=has_tls,
    )


def counted(usage: Usage, *, has_relay: bool = True) -> Workload:
    """Return the workload of a running cluster: its current rates and stored size.

    Without `has_relay`, the relayed bytes count as crossing zones.
    """
    load = Workload(
        ingest=counter("ingest", usage.bytes_in_per_s / MB, "MB/s", usage),
        egress=counter("egress", usage.bytes_out_per_s / MB, "MB/s", usage),
        stored=given("stored", usage.stored_bytes / GB, "GB", "the records in the bucket now"),
        zones=given("zones", usage.zones, "", "different values of broker.rack"),
    )
    if (pool := usage.regional_pool) is not None:
        share = pool.bytes_in_per_s / usage.bytes_in_per_s if usage.bytes_in_per_s else 0.0
        load = replace(load, s3_wal_share=counter("s3_wal_share", share, "", usage))
    if (copies := usage.copies) is not None and copies.is_enabled:
        load = replace(
            load,
            copied=counter("copied", copies.bytes_per_s / MB, "MB/s", usage),
            copied_crossing=counter("copied_cross_zone", copies.cross_zone_bytes_per_s / MB, "MB/s", usage),
        )
    if (traffic := usage.zone_traffic) is None:
        return load

    def crossing(name: str, rates: ZoneRates) -> Term:
        known = counter(f"{name}_cross_zone", rates.cross_zone / MB, "MB/s", usage)
        if not has_relay and rates.relayed:
            known += counter(f"{name}_relayed", rates.relayed / MB, "MB/s", usage)
        return known + counter(f"{name}_unknown_zone", rates.unknown_zone / MB, "MB/s", usage) * load.other_zone_share

    relayed = counter("relayed", (traffic.produced.relayed + traffic.consumed.relayed) / MB, "MB/s", usage)
    return replace(
        load,
        crossing_in=crossing("produced", traffic.produced),
        crossing_out=crossing("consumed", traffic.consumed),
        relayed=relayed if has_relay else _NOT_RELAYED,
        is_relayed_evenly=False,
    )


def counter(name: str, value: float, unit: str, usage: Usage) -> Term:
    """Return an input term for a rate that the brokers measured."""
    return given(name, value, unit, f"counted by the brokers, mean of the last {usage.window_s:.0f} s")
