"""How a topic's durability is reported: its entries in DescribeConfigs, and the sentences that all tools show."""

from collections.abc import Mapping
from typing import Final

from automq_broker.contract.admin import TopicDurability
from automq_broker.contract.durability import TOPIC_CONFIG, Durability

EFFECTIVE_ENTRY: Final = "automq.durability.effective"
"""A read-only entry of a topic's configs: `regional` once the guarantee has begun."""
PENDING_ENTRY: Final = "automq.durability.partitions.pending"
"""A read-only entry of a topic's configs: the number of partitions on brokers with the other durability."""
ENTRIES: Final = (TOPIC_CONFIG, EFFECTIVE_ENTRY, PENDING_ENTRY)
READ_ONLY_ENTRIES: Final = frozenset({EFFECTIVE_ENTRY, PENDING_ENTRY})
"""Requests that set these succeed without storing them, because some tools write back every entry that they read."""


def to_entries(durability: TopicDurability) -> dict[str, str]:
    """Return the values of ENTRIES."""
    values = durability.wanted.value, durability.effective.value, str(durability.partitions_pending)
    return dict(zip(ENTRIES, values, strict=True))


def from_entries(configs: Mapping[str, str | None]) -> TopicDurability | None:
    """Return the durability in a topic's described configs, or None if they have none that this release understands."""
    wanted, effective, pending = ((configs.get(name) or "").strip() for name in ENTRIES)
    try:
        return TopicDurability(
            wanted=Durability(wanted), effective=Durability(effective), partitions_pending=int(pending)
        )
    except ValueError:
        return None


def meaning(durability: TopicDurability) -> str:
    """Return what a topic's effective durability means, or what must happen before it is the wanted one."""
    count = durability.partitions_pending
    partitions = "1 partition" if count == 1 else f"{count} partitions"
    if durability.effective is Durability.REGIONAL:
        return "acknowledged records survive the loss of a zone"
    if durability.wanted is Durability.REGIONAL and not count:
        return "the newest records may exist in one zone only, because a volume that is declared regional is not"
    if durability.wanted is Durability.REGIONAL:
        return f"the topic is regional once {partitions} {'has' if count == 1 else 'have'} moved to a regional broker"
    elsewhere = f"; regional brokers still lead {partitions}" if count else ""
    return f"the newest records may exist in one zone only{elsewhere}"


def replication_warning(replication_factor: int, wanted: Durability) -> str:
    """Return a warning if the replication factor suggests a durability that the topic will not have, or else ""."""
    if replication_factor <= 1 or wanted is Durability.REGIONAL:
        return ""
    return (
        f"replication factor {replication_factor} makes no copies, and a zonal topic loses its newest records with "
        f"their zone. To prevent that, set {TOPIC_CONFIG}={Durability.REGIONAL}: see docs/concepts/durability.md"
    )
