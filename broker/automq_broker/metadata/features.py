"""Finalized feature levels (KIP-584): the formats and protocols that all brokers of a cluster use.

The release that adds a level uses it once the upgrade's last step has raised it, which needs every broker to support it.
A later release may list it in `REQUIRED`, and delete the code for the level below. A level that changes the bill, as
those of durability.version above 1 do, is never required. Kafka's levels stay adjustable, as they are in Kafka.

Changed levels are stored in a keyspace, where every release preserves unknown entries. A feature without a stored level
is at its first level.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

from automq_broker.contract import durability
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.configs.group import DEAD_LETTER_TOPIC
from automq_broker.metadata.keyspaces import ACLS, FEATURE_LEVELS, LINKS
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import NodeStatus, ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

METADATA_VERSION: Final = "metadata.version"
"""The feature that Kafka's tools treat as the cluster's version."""

TRANSACTION_VERSION: Final = "transaction.version"
"""How transactions are written: 0 = clients are refused, 1 = as before KIP-890, 2 = each transaction has its own epoch."""

GROUP_VERSION: Final = "group.version"
"""The group protocols besides classic: 0 = none, 1 = the consumer protocol (KIP-848)."""

SHARE_VERSION: Final = "share.version"
"""Level 1 enables share groups (KIP-932), and level 2 their dead-letter topics (KIP-1191)."""

STREAMS_VERSION: Final = "streams.version"
"""Level 1 enables streams groups (KIP-1071)."""

TOPIC_VERSION: Final = "topic.version"
"""Level 1 is stored in every cluster that has had a trash."""

REQUIRED: Final = ("link.version", durability.FEATURE, TOPIC_VERSION, "restore.version", "schema.version")
"""The features that this release always uses at level 1 or above. `controller.election.required_levels` stores that level.

They are still reported, because earlier releases read their levels and check which brokers support them.
"""

CIDR_ACLS_LEVEL: Final = 32
"""The metadata.version from which the host of a new ACL may be a CIDR range (KIP-1276)."""

UNREGISTER_CONTROLLER_LEVEL: Final = 33

_EPOCH: Final = "epoch"
_DEAD_LETTERS_LEVEL: Final = 2

Range = tuple[int, int]
"""The lowest and the highest level that a broker knows."""


_BrokerLevels = tuple[str, Mapping[str, Range]]
"""A broker's name for error messages, and its supported levels."""


class Feature(NamedTuple):
    """The range of levels that this release supports for a cluster feature such as `transaction.version`.

    `first` applies until a level is stored; every release with the feature supports it.
    """

    lowest: int
    highest: int
    first: int


FEATURES: Final[Mapping[str, Feature]] = {
    METADATA_VERSION: Feature(lowest=7, highest=33, first=30),
    TRANSACTION_VERSION: Feature(lowest=0, highest=2, first=0),
    GROUP_VERSION: Feature(lowest=0, highest=1, first=0),
    SHARE_VERSION: Feature(lowest=0, highest=2, first=0),
    STREAMS_VERSION: Feature(lowest=0, highest=1, first=0),
    **dict.fromkeys(REQUIRED, Feature(lowest=1, highest=1, first=1)),
    durability.FEATURE: Feature(lowest=1, highest=durability.SAFE_LEVEL, first=1),
}
"""The features that this release supports. Levels of metadata.version are Kafka's: 7 is 3.3-IV3, 30 is 4.3-IV0, and
33 is 4.4-IV2.
"""

_ENABLED_BY: Final = {
    (TRANSACTION_VERSION, 1): "transactions",
    (TRANSACTION_VERSION, 2): "the protection against hanging transactions",
    (GROUP_VERSION, 1): "the consumer group protocol",
    (SHARE_VERSION, 1): "share groups",
    (SHARE_VERSION, _DEAD_LETTERS_LEVEL): "dead-letter topics",
    (STREAMS_VERSION, 1): "streams groups",
    (METADATA_VERSION, CIDR_ACLS_LEVEL): "address ranges in ACLs",
    (METADATA_VERSION, UNREGISTER_CONTROLLER_LEVEL): "the UnregisterController API",
    (durability.FEATURE, durability.COPY_LEVEL): (
        "the undo of mistakes, and second copies of replicated and internal topics (they cost traffic between zones, "
        f"which `automq cost` prices; to opt out, {durability.OPT_OUT_OF_COPIES})"
    ),
    (durability.FEATURE, durability.SAFE_LEVEL): (
        "replicas for new topics by default, and the saving of a follower's copy in the bucket when it must exit"
    ),
}
"""What users gain from each level, in the words of the cluster's status. Every feature's highest level has an entry."""

_NOT_HERE: Final = frozenset({"eligible.leader.replicas.version", "kraft.version"})
"""The features of Kafka 4.4 that this release lacks. `kafka-features upgrade --release-version` names them too."""


class Direction(IntEnum):
    """Whether a feature update is an upgrade or a safe or unsafe downgrade, numbered as in FeatureUpdate.UpgradeType."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


@dataclass(frozen=True, slots=True)
class Update:
    """A client's request to set the level of a cluster feature such as `transaction.version`.

    `direction` is not yet validated.
    """

    name: str
    level: int
    direction: int


def of_new_cluster() -> ConfigsChanged:
    """Return the first record of a new cluster, which finalizes levels as `kafka-storage format` does."""
    return FEATURE_LEVELS.record({**{name: feature.highest for name, feature in FEATURES.items()}, _EPOCH: 1})


def without_copies(state: StateTables) -> SetConfigs:
    """Return the command that takes back second copies and undo. SAFETY: no broker may have served with them."""
    return FEATURE_LEVELS.command({durability.FEATURE: FEATURES[durability.FEATURE].first, _EPOCH: epoch(state) + 1})


def raising_required(state: StateTables) -> SetConfigs | None:
    """Return the command that stores the required levels, or None if they are stored."""
    if all(is_on(state, name) for name in REQUIRED):
        return None
    return FEATURE_LEVELS.command(_with_required(state))


def required_record(state: StateTables) -> ConfigsChanged:
    """Return the record that stores the required levels in metadata that is built without a controller."""
    return FEATURE_LEVELS.record(_with_required(state))


def _with_required(state: StateTables) -> dict[str, int]:
    return {**{name: 1 for name in REQUIRED if not is_on(state, name)}, _EPOCH: epoch(state) + 1}


def keeps_older_releases_out(state: StateTables) -> bool:
    """Whether a level is stored at which releases before `release.OLDEST_BESIDE` refuse to start."""
    return has_copies(state)


def finalized(state: StateTables) -> dict[str, int]:
    """Return the finalized levels. Level 0 means that the feature is off."""
    levels = {name: feature.first for name, feature in FEATURES.items()}
    return {**levels, **_stored(state)}


def metadata_version(state: StateTables) -> int:
    """Return the level of metadata.version."""
    return FEATURE_LEVELS.get(state, METADATA_VERSION) or FEATURES[METADATA_VERSION].first


def transaction_version(state: StateTables) -> int:
    """Return the level of transaction.version. At 0, transactional clients are refused."""
    return FEATURE_LEVELS.get(state, TRANSACTION_VERSION) or 0


def has_had_transactions(state: StateTables) -> bool:
    """Whether transaction.version was ever set. Transactions that began before it was lowered to 0 must still be ended."""
    return TRANSACTION_VERSION in FEATURE_LEVELS.read(state)


def has_had_share_groups(state: StateTables) -> bool:
    """Whether share.version was ever set. Share groups can still be deleted after it was lowered to 0."""
    return SHARE_VERSION in FEATURE_LEVELS.read(state)


def has_dead_letters(state: StateTables) -> bool:
    """Whether share.version allows dead-letter topics."""
    return (FEATURE_LEVELS.get(state, SHARE_VERSION) or 0) >= _DEAD_LETTERS_LEVEL


def has_copies(state: StateTables) -> bool:
    """Whether durability.version allows second copies."""
    return (FEATURE_LEVELS.get(state, durability.FEATURE) or 0) >= durability.COPY_LEVEL


def has_safe_level(state: StateTables) -> bool:
    """Whether durability.version allows this release's defaults and formats."""
    return (FEATURE_LEVELS.get(state, durability.FEATURE) or 0) >= durability.SAFE_LEVEL


def has_undo(state: StateTables) -> bool:
    """Whether the state that undoes mistakes may be stored. It comes with the level of second copies."""
    return has_copies(state)


def check_has_undo(state: StateTables) -> None:
    """Raise ClientFault UNSUPPORTED_VERSION unless `has_undo`."""
    if not has_undo(state):
        raise ClientFault(
            ErrorCode.UNSUPPORTED_VERSION,
            f"This needs {durability.FEATURE} {durability.COPY_LEVEL}. Finish the upgrade first: `automq cluster "
            "status` shows the command.",
        )


def check_group_configs(state: StateTables, upserts: Mapping[str, str]) -> None:
    """Raise ClientFault INVALID_CONFIG for a dead-letter topic that would have no effect. Kafka accepts and ignores it."""
    if upserts.get(DEAD_LETTER_TOPIC, "").strip() and not has_dead_letters(state):
        raise ClientFault(
            ErrorCode.INVALID_CONFIG,
            f"{DEAD_LETTER_TOPIC} needs {SHARE_VERSION} {_DEAD_LETTERS_LEVEL}. Raise it first: "
            "`automq cluster finish-upgrade`",
        )


def is_on(state: StateTables, name: str) -> bool:
    """Whether a level above 0 is stored for a feature."""
    return (FEATURE_LEVELS.get(state, name) or 0) > 0


def epoch(state: StateTables) -> int:
    """Return the number of level changes, by which clients know which of two responses is newer."""
    return FEATURE_LEVELS.get(state, _EPOCH) or 0


def check_known(state: StateTables) -> None:
    """Raise Refused if the cluster has finalized a level that this release does not support."""
    for name, level in _stored(state).items():
        known = FEATURES.get(name)
        if level and (known is None or not known.lowest <= level <= known.highest):
            raise Refused(
                f"the cluster has finalized {name} at level {level}, which this release does not know. Start the newer "
                f"release again, or lower the level there first: kafka-features downgrade --feature {name}=LEVEL"
            )


def change(
    state: StateTables, updates: Sequence[Update], own_id: int, others: Mapping[int, Mapping[str, Range]]
) -> SetConfigs | None:
    """Return the command that atomically stores new levels, or None if they are already finalized.

    `others` has the ranges that the other brokers reported; a broker that omits a feature supports its first level. If
    the updates include metadata.version, as for a whole release, features that this release lacks stay off. Raises
    ClientFault INVALID_UPDATE_VERSION with Kafka's message.
    """
    if any(update.name == METADATA_VERSION for update in updates):
        updates = [update for update in updates if update.name not in _NOT_HERE]
    present = finalized(state)
    brokers = [
        (f"Local controller {own_id}", known()),
        *((f"Broker {each}", reported) for each, reported in others.items()),
    ]
    for update in updates:
        reason = _refusal(update, present.get(update.name, 0), brokers) or _still_used(state, update)
        if reason is not None:
            text = "The update failed for all features since the following feature had an error: "
            raise ClientFault(ErrorCode.INVALID_UPDATE_VERSION, text + reason)
    changed = {each.name: each.level for each in updates if each.level != present[each.name]}
    return FEATURE_LEVELS.command({**changed, _EPOCH: epoch(state) + 1}) if changed else None


def known() -> dict[str, Range]:
    """Return the levels that this broker supports."""
    return {name: (feature.lowest, feature.highest) for name, feature in FEATURES.items()}


def available(state: StateTables) -> dict[str, int]:
    """Return the levels that the upgrade's last step sets: the highest of each feature that is below it."""
    present = finalized(state)
    return {name: feature.highest for name, feature in FEATURES.items() if present[name] < feature.highest}


def still_off(state: StateTables) -> tuple[str, ...]:
    """Return the protections and functions that stay off until the `available` levels are set."""
    present = finalized(state)
    return tuple(what for (name, level), what in _ENABLED_BY.items() if present[name] < level)


def of_others(
    state: StateTables, own_id: int, reported: Mapping[int, Mapping[str, Range]]
) -> dict[int, Mapping[str, Range]]:
    """Return the supported levels of every other broker that has not stopped, from the reports to the active controller."""
    return {
        node.node_id: reported.get(node.node_id, {})
        for node in state.nodes.values()
        if node.node_id != own_id and node.status is not NodeStatus.STOPPED
    }


def _refusal(update: Update, present: int, brokers: Sequence[_BrokerLevels]) -> str | None:
    name, level, direction = update.name, update.level, update.direction
    reason: str | None
    if direction not in tuple(Direction):
        reason = "The controller does not support the given upgrade type."
    elif level < 0:
        reason = "A feature version cannot be less than 0."
    elif (reason := _not_supported(name, level, brokers)) is not None:
        pass
    elif level < present and direction == Direction.UPGRADE:
        reason = (
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe "
            "downgrade."
        )
    elif level > present and direction != Direction.UPGRADE:
        reason = "Can't downgrade to a newer version."
    elif name == METADATA_VERSION and level < FEATURES[name].first:
        return f"Unsupported metadata.version downgrade from {present} to {level}. {_LOSSES[Direction(direction)]}"
    return None if reason is None else f"Invalid update version {level} for feature {name}. {reason}"


def _still_used(state: StateTables, update: Update) -> str | None:
    """Return a message if the update turns off a feature that the cluster's stored formats, links, configs or ACLs need."""
    if update.name == durability.FEATURE and update.level < finalized(state)[update.name]:
        return (
            f"Invalid update version {update.level} for feature {update.name}. This level cannot be lowered. To stop "
            f"copying a topic, set {durability.TOPIC_CONFIG}={durability.Durability.ZONAL}."
        )
    if update.name == SHARE_VERSION and update.level < _DEAD_LETTERS_LEVEL and (used := _dead_letter_groups(state)):
        return (
            f"Invalid update version {update.level} for feature {update.name}. Delete {DEAD_LETTER_TOPIC} of these "
            f"groups first: {', '.join(used[:10])}."
        )
    is_without_ranges = update.name == METADATA_VERSION and update.level < CIDR_ACLS_LEVEL <= metadata_version(state)
    if is_without_ranges and (used := sorted({acl.host for acl in ACLS.read(state) if "/" in acl.host})):
        return (
            f"Invalid update version {update.level} for feature {update.name}. Delete the ACLs of these hosts first: "
            f"{', '.join(used[:10])}."
        )
    names = sorted(LINKS.read(state))
    if names and not update.level and update.name == TRANSACTION_VERSION:
        return f"Invalid update version 0 for feature {update.name}. Delete these links first: {', '.join(names)}."
    return None


def _dead_letter_groups(state: StateTables) -> list[str]:
    return sorted(
        name
        for (kind, name), configs in state.config_rows.items()
        if kind == ResourceType.GROUP and configs.get(DEAD_LETTER_TOPIC, "").strip()
    )


_LOSSES: Final = {
    Direction.SAFE_DOWNGRADE: (
        "Refusing to perform the requested downgrade because it might delete metadata information."
    ),
    Direction.UNSAFE_DOWNGRADE: "Unsafe metadata downgrade is not supported in this version.",
}


def _not_supported(name: str, level: int, brokers: Sequence[_BrokerLevels]) -> str | None:
    """Return a message that names the first broker, starting with this one, that does not support the level."""
    feature = FEATURES.get(name)
    if feature is None and not level:
        return f"Feature {name} not found."
    unreported = (0, 0) if feature is None else (feature.lowest, feature.first)
    for who, reported in brokers:
        lowest, highest = reported.get(name, unreported)
        if not lowest <= level <= highest:
            knows = f"only supports versions {lowest}-{highest}" if highest else "does not support this feature."
            return f"{who} {knows}"
    return None


def _stored(state: StateTables) -> dict[str, int]:
    return {name: level for name, level in FEATURE_LEVELS.read(state).items() if name != _EPOCH}
