"""The entries of DescribeConfigs that report a topic's durability.

Kafka has no such entries, and some tools write back every entry that they read. So a request that does not name them
gets them only where someone has chosen a durability. Their source is the default, so MirrorMaker and links do not copy
them.
"""

from collections.abc import Collection
from dataclasses import replace
from functools import cached_property

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import durability_report
from automq_broker.contract.config_rows import ConfigRow, ConfigType
from automq_broker.contract.durability import DEFAULT_CONFIG, INTERNAL_CONFIG, TOPIC_CONFIG, Durability, WalKind
from automq_broker.contract.durability_report import COPIES_ENTRY, EFFECTIVE_ENTRY, FOLLOWERS_ENTRY, PENDING_ENTRY
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.configs.trash_resource import read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.configs.topic import DURABILITY
from automq_broker.metadata.durability import Policy, wal_of
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State
from automq_broker.wire.codes import ErrorCode

_DOCS = {
    TOPIC_CONFIG: DURABILITY.doc,
    EFFECTIVE_ENTRY: (
        "The durability that the topic has now. It is regional if each partition is on a regional WAL, or is copied to "
        "a follower in another zone."
    ),
    PENDING_ENTRY: "The number of partitions that must still move to another broker, or be reopened with a follower.",
    COPIES_ENTRY: "The number of copies that a newly acknowledged record has: 1 or 2. A regional WAL counts as 2.",
    FOLLOWERS_ENTRY: "The followers of a copied topic's least protected leaders, as LEADER@ZONE>FOLLOWER@ZONE.",
}
_COST = 20


class DurabilityEntries:
    """Computes the entries for the topics of one request."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._policy = Policy(state)

    @cached_property
    def _is_chosen(self) -> bool:
        """Whether the cluster has both durabilities, a config for them, or a disk that is declared regional."""
        state = self._state
        if self._policy.is_mixed or state.configs(ResourceType.BROKER, "").keys() & {DEFAULT_CONFIG, INTERNAL_CONFIG}:
            return True
        return any(wal_of(state, node) == (WalKind.DISK, Durability.REGIONAL) for node in state.nodes.values())

    def of(self, topic: str, named: Collection[str]) -> Steps[tuple[tuple[str, str], ...]]:
        """Return the names and values of the requested entries, except a config that the topic sets itself."""
        is_set = TOPIC_CONFIG in self._state.configs(ResourceType.TOPIC, topic)
        names = [name for name in _DOCS if (name in named if named else is_set or self._is_chosen)]
        if not names:
            return ()
        values = durability_report.to_entries((yield from durability_status.of_topic(self._state, topic, self._policy)))
        yield _COST
        # SAFETY: a tool that wrote back the default `zonal` would turn off the copy of a replicated topic.
        is_risky = not named and values[TOPIC_CONFIG] == Durability.ZONAL and self._policy.asks_for_copy(topic)
        return tuple((name, values[name]) for name in names if not ((is_set or is_risky) and name == TOPIC_CONFIG))


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return all entries for the resource `durability:NAME`. Raises ClientFault."""
    name, state = resource_name.removeprefix(durability_report.PREFIX), context.services.metadata.state
    check_topic(Operation.DESCRIBE_CONFIGS, name, context)
    if name not in state.topic_ids:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    found = await run_sliced(durability_status.of_topic(state, name), Priority.URGENT)
    return [durability_row(*each) for each in durability_report.to_entries(found).items()]


def durability_row(name: str, value: str) -> ConfigRow:
    """Return one of the entries."""
    kind = ConfigType.INT if name in (PENDING_ENTRY, COPIES_ENTRY) else ConfigType.STRING
    return replace(read_only_row(name, value, _DOCS[name]), type=kind, is_read_only=name != TOPIC_CONFIG)
