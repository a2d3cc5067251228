"""Admin API models of cost estimates for AutoMQ and Apache Kafka.

Amounts are in dollars, a GB is 10^9 bytes, a month 730 hours.
"""

from enum import StrEnum
from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer

OTHER_NAME: Final = "(other)"
"""The row or label value with everything that has no row or series of its own. No topic or principal has this name."""


class Grouping(StrEnum):
    """How usage is divided."""

    TOPIC = "topic"
    PREFIX = "prefix"
    USER = "user"


class CostCategory(StrEnum):
    """A category of cloud charges by which a cost estimate is broken down."""

    STORAGE = "storage"
    REQUESTS = "requests"
    DISKS = "disks"
    MACHINES = "machines"
    ZONES = "zones"


class FigureInput(Answer):
    """A named input of a cost formula."""

    name: str
    value: float
    unit: str
    source: str = Field(
        description="Origin of the value: a price's source and date, a measurement, or '= ' followed by a formula."
    )


class Figure(Answer):
    """A number in a cost estimate, with the formula and inputs from which it was computed."""

    value: float
    unit: str
    formula: str
    inputs: tuple[FigureInput, ...] = Field(
        description="All inputs of the formula, including those of nested formulas."
    )


class BillLine(Answer):
    """One item of an estimated monthly cloud bill."""

    category: CostCategory
    title: str
    per_month: Figure


class Bill(Answer):
    """The estimated monthly cloud bill for running a workload on AutoMQ or on Apache Kafka."""

    system: str = Field(
        description="In `bills`: automq-two-pools, automq, automq-s3-wal, kafka or kafka-tiered. In `zone_bills`: "
        "automq-rack-aware, automq-relay, automq-relay-s3-wal, kafka-rack-aware or kafka-tiered-rack-aware. In "
        "`msk_bills`: msk-tiered or msk-express."
    )
    title: str
    brokers: int
    lines: tuple[BillLine, ...]
    per_month: float
    per_gb: float | None = Field(description="Cost per GB produced. Null if nothing is produced.")
    per_month_figure: Figure
    per_gb_figure: Figure | None
    topic_prices: dict[str, Figure] = Field(
        description="Monthly cost of a topic per GB `stored`, and per MB/s of `ingest` and of `egress`. A bill with "
        "copies between zones also has the price of `copies`."
    )


class TopicUsage(Answer):
    """A topic's throughput and stored size."""

    topic: str
    bytes_in_per_s: float
    bytes_out_per_s: float
    stored_bytes: int
    cross_zone_copy_bytes_per_s: float = Field(
        default=0, description="The topic's part of `copies.cross_zone_bytes_per_s` in the cluster's usage."
    )


class TopicCost(TopicUsage):
    """A topic's share of the cluster's estimated cloud bills.

    Each bill item is divided in proportion to the bytes that cause it.
    """

    per_month: dict[str, float] = Field(description="Monthly cost by system.")
    by_category: dict[CostCategory, float] = Field(description="Monthly cost in the first bill, by category.")
    per_gb: float | None = Field(description="Cost per GB produced, in the first bill.")
    copies_per_month: float = Field(
        default=0, description="Monthly cost of its copies between zones. `per_month` has it only while copies are on."
    )


class NamedUsage(Answer):
    """The usage of a prefix or user."""

    name: str
    bytes_in_per_s: float
    bytes_out_per_s: float
    stored_bytes: int
    cross_zone_copy_bytes_per_s: float


class NamedCost(Answer):
    """A part of the first bill."""

    name: str
    bytes_in_per_s: float
    bytes_out_per_s: float
    stored_bytes: int
    per_month: float


class ZoneRates(Answer):
    """The record bytes per second between clients and brokers in one direction, by how they travel."""

    same_zone: float = Field(description="With clients in the broker's zone.")
    cross_zone: float = Field(description="With clients in another zone.")
    relayed: float = Field(description="Through a relay, including small traffic that the relay sent directly.")
    unknown_zone: float = Field(description="With clients whose zone is unknown, or at brokers that do not measure.")


class ZoneTopicUsage(Answer):
    """A topic's record bytes that cross zones."""

    topic: str
    bytes_in_per_s: float = Field(description="Produced from another zone.")
    bytes_out_per_s: float = Field(description="Fetched from another zone.")


class ZoneTopicCost(ZoneTopicUsage):
    """The cost of a topic's record bytes that cross zones."""

    per_month: float


class ZoneClientUsage(Answer):
    """The traffic in one direction of the connections with the same client id, principal and zone."""

    client_id: str
    principal: str
    address: str = Field(description="The IP address of one of these connections.")
    zone: str | None = Field(description="Null if the client's zone is unknown.")
    zone_source: str = Field(description="client.rack, client.id, address or none.")
    direction: str = Field(description="produce or fetch.")
    bytes_per_s: float = Field(description="The record bytes that cross zones, or all of them if the zone is unknown.")
    is_limited: bool = Field(
        default=False,
        description="Whether the relay sent these bytes directly, because round trips through the bucket limited the client.",
    )
    software: str = Field(default="", description="The library and version of a limited client, if it has named them.")


class ZoneClientCost(ZoneClientUsage):
    """The cost of a client's traffic between zones, and how to avoid it."""

    per_month: float = Field(description="If the zone is unknown, an estimate for evenly spread leaders.")
    advice: str = Field(description="What the client should change.")


class ZoneTraffic(Answer):
    """The measured traffic between clients and brokers, by whether it crosses zones."""

    broker_zones: tuple[str, ...] = Field(description="The broker.rack values of the active brokers.")
    produced: ZoneRates
    consumed: ZoneRates
    topics: tuple[ZoneTopicUsage, ...] = Field(description="The 100 topics with the most bytes between zones.")
    clients: tuple[ZoneClientUsage, ...] = Field(
        description="The 100 clients with the most bytes that cross zones or whose zone is unknown."
    )
    is_relay_bucket_versioned: bool = Field(
        default=False, description="Whether the relays' bucket keeps versions of the objects that they delete."
    )


class PoolUsage(Answer):
    """The size and the measured ingest of one pool of brokers."""

    brokers: int
    bytes_in_per_s: float


class CopyUsage(Answer):
    """The record bytes that leaders send to their followers, or will send once second copies are on."""

    is_enabled: bool = Field(description="False until the upgrade's last step. The bills then exclude these bytes.")
    bytes_per_s: float
    cross_zone_bytes_per_s: float = Field(description="The part that goes to followers in another zone.")


class Usage(Answer):
    """The measured throughput, stored bytes and S3 request rates of a cluster, on which its cost estimates are based."""

    window_s: float = Field(
        description="Seconds over which rates are averaged: an hour, or the time since the last broker started."
    )
    brokers: int
    silent_brokers: tuple[int, ...] = Field(
        description="Brokers that have failed or did not respond. Their traffic and disks are not included."
    )
    zones: int
    bytes_in_per_s: float
    bytes_out_per_s: float
    stored_bytes: int
    trash_bytes: int = Field(default=0, description="The part of `stored_bytes` that belongs to topics in the trash.")
    pinned_bytes: int = Field(default=0, description="The part of `stored_bytes` that only restore points keep.")
    puts_per_s: float = Field(description="PUT and LIST requests per second, excluding those for S3 WALs.")
    gets_per_s: float
    wal_disk_bytes: int
    wal_puts_per_s: float | None = Field(
        description="PUT requests per second for S3 WALs. Null if all WALs are on disks."
    )
    topics: tuple[TopicUsage, ...] = Field(description="The busiest and the largest topics.")
    prefixes: tuple[NamedUsage, ...] = ()
    users: tuple[NamedUsage, ...] = ()
    zone_traffic: ZoneTraffic | None = Field(default=None, description="Null if no broker has a broker.rack.")
    regional_pool: PoolUsage | None = Field(
        default=None, description="The brokers with a WAL in the bucket. Null unless other brokers have a WAL on disk."
    )
    copies: CopyUsage | None = Field(default=None, description="Null if no topic that asks for a copy has traffic.")


class CostClaim(Answer):
    """A published claim about the cost of running Kafka on S3, compared with the value computed from current prices."""

    claim: str
    published: float
    computed: Figure
    holds: bool = Field(description="Whether the computed value is within 10 % of the published one.")
    remark: str


class Cost(Answer):
    """The response that compares the estimated cloud costs of one workload on AutoMQ and on Apache Kafka.

    The first bill is for the cluster as it is configured.
    """

    usage: Usage | None = Field(description="Measured usage. Null for a hypothetical workload.")
    is_complete: bool = Field(default=True, description="False if `usage` has `silent_brokers`.")
    bills: tuple[Bill, ...]
    topics: tuple[TopicCost, ...] = Field(description="Cost by topic, most expensive first.")
    unallocated_per_month: float = Field(
        description="The part of the first bill that is not attributed to these topics."
    )
    breakdown: dict[Grouping, tuple[NamedCost, ...]] = Field(
        default={}, description="By `topic`, `prefix` and `user`. The last row, `(other)`, has the rest of the totals."
    )
    claims: tuple[CostClaim, ...]
    notes: tuple[str, ...]
    zone_bills: tuple[Bill, ...] = Field(
        default=(),
        description="The same workload on set-ups that avoid traffic between zones, each sized for it. Empty for one zone.",
    )
    msk_bills: tuple[Bill, ...] = Field(
        default=(),
        description="The same workload on Amazon MSK, with consumers that read within their zone. Empty unless there are "
        "two or three zones.",
    )
    zone_topics: tuple[ZoneTopicCost, ...] = Field(
        default=(), description="Measured cost between zones by topic, most expensive first."
    )
    zone_clients: tuple[ZoneClientCost, ...] = Field(
        default=(), description="Cost between zones by client, most expensive first."
    )
