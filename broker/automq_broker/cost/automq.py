"""Sizing and cost of an AutoMQ cluster for a workload, with the WAL on disk, in S3, or with a pool of each."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from automq_broker.contract.admin import CostCategory, Usage
from automq_broker.contract.capacity import BROKER_CORES
from automq_broker.cost import copies, line_items, relay
from automq_broker.cost.line_items import Driver, Line, System
from automq_broker.cost.prices import Prices
from automq_broker.cost.terms import Term, given, largest, smallest
from automq_broker.cost.uploads import BucketTraffic, bucket_traffic
from automq_broker.cost.workload import GB, MB, MONTH_HOURS, Workload, counter
from automq_broker.kernel.errors import Bug

_ONCE = given("uploads", 1, "", "the least")
_IDLE_PUTS = given("idle_puts", 1 / 3, "1/s", "the active controller renews its leadership every 3 s")
_SEGMENT_RATE = given("bulks", 4, "1/s", "a busy broker writes its S3 WAL every 250 ms")
_HEARTBEATS = given("heartbeats", 1 / 5, "1/s", "an idle broker rewrites its WAL superblock every 5 s")
_LIGHT_BATCH = given("light_batch", 0.001, "MB", "assumed: a light load has batches of 1 kB, each written separately")
_BROKER_CORES = given("broker_cores", BROKER_CORES, "", "a broker has one event loop")
_SEGMENT_SIZE = given("bulk_size", (8 << 20) / MB, "MB", "a broker writes its S3 WAL earlier once 8 MiB are waiting")
_COPY_ENDS = given("copy_ends", 2, "", "assumed: sending a copy and receiving it each cost as much CPU as a read")
_BROKERS_LEAST = 3
_S3_WAL_BROKERS_LEAST = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """The number of brokers and WAL disks and the S3 request rates from which an AutoMQ cluster's cost is computed.

    `puts` and `gets` are per second and exclude WAL requests. Fields that are None are derived from the number of
    brokers. `s3_wal_brokers` is how many of the brokers have their WAL in the bucket, if there are two pools.
    `has_adopter_room` adds the CPU that a failover needs on a second node, in each zone with only one WAL volume.
    """

    brokers: Term
    puts: Term
    gets: Term
    wal_disks: Term | None = None
    wal_puts: Term | None = None
    s3_wal_brokers: Term | None = None
    has_adopter_room: bool = False


def cores(load: Workload, prices: Prices) -> Term:
    """Return the CPU cores that all brokers need in total, for the bytes and for the batches."""
    moved = load.egress + load.copied * _COPY_ENDS if load.copied.value else load.egress
    for_bytes = (load.ingest * prices.produced_gb_cpu + moved * prices.read_gb_cpu) / 1000
    for_batches = (load.ingest * prices.produced_batch_cpu + load.egress * prices.read_batch_cpu) / load.batch_size
    if load.has_tls:
        for_bytes *= prices.tls_gb_factor
        for_batches += (load.ingest + load.egress) * prices.tls_batch_cpu / load.batch_size
    return ((for_bytes + for_batches) * prices.cpu_factor).named("cores_with_copies" if load.copied.value else "cores")


def traffic(load: Workload, prices: Prices, *, is_wal_in_bucket: bool = False) -> BucketTraffic:
    """Return the workload's uploads and requests, on the cluster that would be enough if every byte were sent once.

    A larger cluster has fewer partitions on each broker, so it uploads no byte more often.
    """
    once = _demands(load, prices, _ONCE, is_wal_in_bucket=is_wal_in_bucket)
    brokers = _pool(load, largest(*once.values()), _BROKERS_LEAST, prices)
    partition_bytes_per_s = load.ingest.value * MB / load.partitions.value

    def of_share(share: float, *, is_replicated: bool) -> BucketTraffic:
        return bucket_traffic(
            partition_bytes_per_s=partition_bytes_per_s,
            broker_bytes_per_s=max(partition_bytes_per_s, share * load.ingest.value * MB / brokers.value),
            retention_s=load.retention.value,
            can_copy=bool(prices.server_side_copy.value),
            is_replicated=is_replicated,
        )

    if not load.copied.value:
        return of_share(1, is_replicated=False)
    share = load.copied.value / load.ingest.value
    return of_share(1 - share, is_replicated=False).with_replicated(of_share(share, is_replicated=True), share)


def demands(load: Workload, prices: Prices, *, is_wal_in_bucket: bool = False) -> dict[str, Term]:
    """Return, for each resource, how many fully utilised brokers the workload needs."""
    found = traffic(load, prices, is_wal_in_bucket=is_wal_in_bucket)
    uploads = given("uploads_with_s3_wal" if is_wal_in_bucket else "uploads", found.uploads, "", _source(load, found))
    return _demands(load, prices, uploads, is_wal_in_bucket=is_wal_in_bucket)


def _source(load: Workload, found: BucketTraffic) -> str:
    return f"estimated for {load.partitions.value:,.0f} partitions: {found.reason}"


def _demands(load: Workload, prices: Prices, uploads: Term, *, is_wal_in_bucket: bool) -> dict[str, Term]:
    sent = load.egress + load.ingest * (uploads + 1 if is_wal_in_bucket else uploads)
    if load.relayed.value:
        sent += load.relayed  # a relayed byte leaves one more machine, for the bucket
    if load.copied.value:
        sent += load.copied
    return {
        **({"its relay": relay.demand(load)} if load.relayed.value else {}),
        "network": sent.named("sent_with_wal" if is_wal_in_bucket else "sent", "MB/s") / prices.machine_network,
        "WAL throughput": load.ingest / prices.broker_ingest,
        "processing": cores(load, prices) / _BROKER_CORES,
    }


def sized(load: Workload, prices: Prices, *, is_wal_in_bucket: bool = False) -> Deployment:
    """Return the deployment that docs/deploy/sizing.md recommends for the workload."""
    busy = largest(*demands(load, prices, is_wal_in_bucket=is_wal_in_bucket).values()).named("busy_brokers")
    found = traffic(load, prices, is_wal_in_bucket=is_wal_in_bucket)
    puts_per_gb = given("puts_per_gb", found.puts_per_gb, "", f"includes copies; {_source(load, found)}")
    gets_per_gb = given("gets_per_gb", found.gets_per_gb, "", _source(load, found))
    return Deployment(
        brokers=_pool(load, busy, _BROKERS_LEAST, prices).named("brokers"),
        puts=(_IDLE_PUTS + load.ingest / 1000 * puts_per_gb).named("puts", "1/s"),
        gets=(load.ingest / 1000 * gets_per_gb).named("gets", "1/s"),
        has_adopter_room=True,
    )


def sized_as_two_pools(load: Workload, share: Term, prices: Prices) -> Deployment:
    """Return a deployment with a pool with S3 WALs for `share` of the traffic, and one with disks for the rest."""

    def pool(name: str, part: Term, least: int, *, is_wal_in_bucket: bool) -> Term:
        # The demand is that of the whole ingest with this pool's share of copies.
        alike = load.without_copies() if is_wal_in_bucket else load
        if alike.copied.value and part.value:
            alike = replace(alike, copied=alike.copied / part)
        busy = largest(*demands(alike, prices, is_wal_in_bucket=is_wal_in_bucket).values()) * part
        return _pool(load, busy.named(f"busy_{name}"), least, prices).named(name)

    on_disks = pool("disk_brokers", 1 - share, _BROKERS_LEAST, is_wal_in_bucket=False)
    in_bucket = pool("s3_wal_brokers", share, _S3_WAL_BROKERS_LEAST, is_wal_in_bucket=True)
    return replace(sized(load, prices), brokers=(on_disks + in_bucket).named("brokers"), s3_wal_brokers=in_bucket)


def _pool(load: Workload, busy: Term, least: int, prices: Prices) -> Term:
    """Return the size of a pool that keeps the target utilisation, and carries the load while one broker restarts."""
    return load.in_every_zone(largest(least, busy / prices.utilisation, busy + 1))


def with_disks(load: Workload, prices: Prices) -> System:
    """Return the cost of the recommended cluster with WAL volumes, and with a second pool if the workload has one."""
    if (share := load.s3_wal_share) is None:
        return wal_on_disk(load, sized(load, prices), prices)
    return two_pools(load, sized_as_two_pools(load, share, prices), prices)


def without_disks(load: Workload, prices: Prices) -> System:
    """Return the cost of the recommended cluster with all WALs in the bucket."""
    return wal_in_bucket(load, sized(load.without_copies(), prices, is_wal_in_bucket=True), prices)


def running(usage: Usage) -> Deployment:
    """Return the deployment of a running cluster."""
    disks = given("wal_disks", usage.wal_disk_bytes / GB, "GB", "the capacity of all write-ahead logs")
    pool = usage.regional_pool
    in_bucket = None if pool is None else given("s3_wal_brokers", pool.brokers, "", "those with a WAL in the bucket")
    return Deployment(
        brokers=given("brokers", usage.brokers, "", "the active brokers of this cluster"),
        puts=counter("puts", usage.puts_per_s, "1/s", usage),
        gets=counter("gets", usage.gets_per_s, "1/s", usage),
        wal_disks=disks if usage.wal_puts_per_s is None or pool else None,
        wal_puts=None if usage.wal_puts_per_s is None else counter("wal_puts", usage.wal_puts_per_s, "1/s", usage),
        s3_wal_brokers=in_bucket,
    )


def wal_on_disk(load: Workload, deployment: Deployment, prices: Prices) -> System:
    """Return the cost of a deployment with a small WAL volume for each broker."""
    brokers = deployment.brokers
    wal = _volumes(load, load.ingest, brokers, deployment, prices)
    return System("automq", "AutoMQ", brokers, _lines(load, deployment, prices, *wal))


def wal_in_bucket(load: Workload, deployment: Deployment, prices: Prices) -> System:
    """Return the cost of a deployment with an S3 WAL, which pays for PUT requests instead of volumes."""
    brokers = deployment.brokers
    by_time = smallest(brokers * _SEGMENT_RATE, load.ingest / _LIGHT_BATCH)
    puts = deployment.wal_puts or largest(brokers * _HEARTBEATS, by_time, load.ingest / _SEGMENT_SIZE)
    wal = line_items.requests("PUT for the WAL", puts, prices.put_price)
    return System("automq-s3-wal", "AutoMQ, S3 WAL", brokers, _lines(load, deployment, prices, wal))


def two_pools(load: Workload, deployment: Deployment, prices: Prices) -> System:
    """Return the cost of a deployment with both kinds of WAL.

    The brokers with an S3 WAL count as busy at any share of the traffic, because they store the offset commits.
    """
    share = load.s3_wal_share
    in_bucket = deployment.s3_wal_brokers
    if share is None or in_bucket is None:
        raise Bug("the workload or the deployment has no second pool")
    puts = deployment.wal_puts or largest(in_bucket * _SEGMENT_RATE, load.ingest * share / _SEGMENT_SIZE)
    wal = (
        *_volumes(load, load.ingest * (1 - share), deployment.brokers - in_bucket, deployment, prices),
        line_items.requests("PUT for the WAL", puts, prices.put_price),
    )
    return System("automq-two-pools", "AutoMQ, two pools", deployment.brokers, _lines(load, deployment, prices, *wal))


def _volumes(load: Workload, written: Term, brokers: Term, deployment: Deployment, prices: Prices) -> Iterator[Line]:
    """Yield the costs of the brokers with a WAL volume. An adopter can use the node of a second broker in the zone."""
    yield line_items.disks(deployment.wal_disks or brokers * prices.wal_size, prices, Driver.PRODUCED)
    yield line_items.disk_speed(written, brokers, prices)
    if deployment.has_adopter_room and brokers.value == load.zones.value:
        dollars = load.zones * prices.adopter_cores / prices.machine_cores * MONTH_HOURS * prices.machine_price
        yield Line(CostCategory.MACHINES, "room for adopters", dollars, Driver.TRAFFIC)
    yield from copies.lines(load, prices)


def _lines(load: Workload, deployment: Deployment, prices: Prices, *wal: Line) -> tuple[Line, ...]:
    return (
        line_items.storage(load, prices),
        line_items.requests("PUT", deployment.puts, prices.put_price),
        line_items.requests("GET", deployment.gets, prices.get_price),
        *wal,
        line_items.machines(deployment.brokers, prices),
        *line_items.clients(load, prices),
        *relay.lines(load, deployment.brokers, prices),
    )
