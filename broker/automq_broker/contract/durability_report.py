"""How a topic's durability is reported: its entries in DescribeConfigs, and the sentences that all tools show."""

from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import quote, unquote

from automq_broker.contract.admin import TOPIC_FOLLOWERS_MAX, Follower, TopicDurability
from automq_broker.contract.durability import TOPIC_CONFIG, Durability

EFFECTIVE_ENTRY: Final = "automq.durability.effective"
"""A read-only entry of a topic's configs: `regional` while acknowledged records survive the loss of a zone."""
PENDING_ENTRY: Final = "automq.durability.partitions.pending"
"""A read-only entry of a topic's configs: the number of partitions that must still move, or be reopened."""
COPIES_ENTRY: Final = "automq.durability.copies"
"""A read-only entry of a topic's configs: 1 or 2."""
FOLLOWERS_ENTRY: Final = "automq.durability.followers"
"""A read-only entry of a topic's configs, such as `1@a>2@b,3@c>none`. The zones are optional and percent-encoded."""
ENTRIES: Final = (TOPIC_CONFIG, EFFECTIVE_ENTRY, PENDING_ENTRY, COPIES_ENTRY, FOLLOWERS_ENTRY)
READ_ONLY_ENTRIES: Final = frozenset(ENTRIES) - {TOPIC_CONFIG}
"""Requests that set these succeed without storing them, because some tools write back every entry that they read."""

PREFIX: Final = "durability:"
"""DescribeConfigs returns ENTRIES for the topic resource `durability:NAME`, alone in a request. It is for clients that
cannot name the entries they want. An older broker refuses it with INVALID_TOPIC_EXCEPTION.
"""

_NONE: Final = "none"


def to_entries(durability: TopicDurability) -> dict[str, str]:
    """Return the values of ENTRIES."""
    followers = (
        f"{_encode(each.leader, each.leader_zone)}>{_encode(each.follower, each.follower_zone)}"
        for each in durability.followers
    )
    return {
        TOPIC_CONFIG: durability.wanted.value,
        EFFECTIVE_ENTRY: durability.effective.value,
        PENDING_ENTRY: str(durability.partitions_pending),
        COPIES_ENTRY: str(durability.copies or ""),
        FOLLOWERS_ENTRY: ",".join(followers),
    }


def from_entries(configs: Mapping[str, str | None]) -> TopicDurability | None:
    """Return the durability in a topic's described configs, or None if they have none that this release understands."""
    wanted, effective, pending, copies, followers = ((configs.get(name) or "").strip() for name in ENTRIES)
    try:
        return TopicDurability(
            wanted=Durability(wanted or Durability.ZONAL),
            effective=Durability(effective),
            partitions_pending=int(pending),
            copies=int(copies) if copies else None,
            followers=tuple(_decode(each) for each in followers.split(",") if each),
        )
    except ValueError:
        return None


def _encode(node_id: int | None, zone: str) -> str:
    return _NONE if node_id is None else f"{node_id}@{quote(zone)}".removesuffix("@")


def _decode(text: str) -> Follower:
    (leader, _, leader_zone), (follower, _, follower_zone) = (each.partition("@") for each in text.split(">"))
    return Follower(
        leader=int(leader),
        leader_zone=unquote(leader_zone),
        follower=None if follower == _NONE else int(follower),
        follower_zone=unquote(follower_zone),
    )


def meaning(durability: TopicDurability) -> str:
    """Return what a topic's effective durability means, or what must happen before it is the wanted one."""
    count = durability.partitions_pending
    if durability.effective is Durability.REGIONAL:
        return "acknowledged records survive the loss of a zone"
    if durability.followers:
        return _why_copies_are_zonal(durability)
    if durability.wanted is Durability.REGIONAL and not count:
        return "the newest records may exist in one zone only, because a volume that is declared regional is not"
    if durability.wanted is Durability.REGIONAL:
        return f"the topic is regional once {_partitions_have(count)} moved to a regional broker"
    elsewhere = f"; regional brokers still lead {count} partition{'' if count == 1 else 's'}" if count else ""
    return f"the newest records may exist in one zone only{elsewhere}"


def _why_copies_are_zonal(durability: TopicDurability) -> str:
    count = durability.partitions_pending
    if count and durability.wanted is Durability.REGIONAL:
        return f"the topic is regional once {_partitions_have(count)} moved, or been reopened with a follower"
    if alone := [str(each.leader) for each in durability.followers if each.follower is None]:
        brokers = f"broker {alone[0]} has" if len(alone) == 1 else f"brokers {', '.join(alone)} have"
        return f"the newest records have one copy only, because {brokers} no follower"
    if durability.copies == 2:
        return "acknowledged records survive the loss of a broker, but their copy is not in another zone"
    if count:
        return f"the newest records have one copy only, until {_partitions_have(count)} moved or been reopened"
    return "the newest records of some partitions have one copy only"


def _partitions_have(count: int) -> str:
    return "1 partition has" if count == 1 else f"{count} partitions have"


def is_settled(durability: TopicDurability) -> bool:
    """Whether the topic has at least the wanted durability, and no partition must still move or be reopened."""
    return durability.effective in (durability.wanted, Durability.REGIONAL) and not durability.partitions_pending


def copies_text(durability: TopicDurability) -> str:
    """Return how many copies the topic's newest records have, and where. It is "" if the brokers do not report that."""
    if durability.copies is None:
        return ""
    if durability.followers:
        more = "; `automq cluster status` lists all" if len(durability.followers) >= TOPIC_FOLLOWERS_MAX else ""
        return f"{durability.copies}; {', '.join(follower_texts(durability.followers))}{more}"
    return "1, in the leader's WAL" if durability.copies == 1 else "2 or more, in the storage of a regional WAL"


def follower_texts(followers: Iterable[Follower]) -> list[str]:
    """Return a phrase for each leader, such as `broker 1 (a) copies to 2 (b)`."""
    return [
        f"broker {_named(each.leader, each.leader_zone)} "
        + ("has no follower" if each.follower is None else f"copies to {_named(each.follower, each.follower_zone)}")
        for each in followers
    ]


def _named(node_id: int, zone: str) -> str:
    return f"{node_id} ({zone})" if zone else str(node_id)


def replication_warning(replication_factor: int, wanted: Durability, *, is_copied: bool) -> str:
    """Return a warning if the replication factor suggests a copy that the topic will not have, or else ""."""
    if replication_factor <= 1 or wanted is Durability.REGIONAL or is_copied:
        return ""
    return (
        f"replication factor {replication_factor} makes no copy here, so the newest records are on one disk. A copy "
        "needs a second broker, a finished upgrade, and a topic that is not set to be zonal: see "
        "docs/concepts/durability.md"
    )


def warning_for(replication_factor: int, durability: TopicDurability) -> str:
    """Return the `replication_warning` of a topic that has this durability."""
    is_copied = bool(durability.followers) or durability.effective is Durability.REGIONAL
    return replication_warning(replication_factor, durability.wanted, is_copied=is_copied)
