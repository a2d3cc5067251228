"""Collects the metric samples of second copies, for a broker as a leader and as a follower."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from automq_broker.contract import metrics
from automq_broker.contract.durability import Durability
from automq_broker.contract.metrics import Sample
from automq_broker.engine.engine import Engine
from automq_broker.engine.lifecycle.copy_takeover import CopyTakeovers
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import copies
from automq_broker.metadata.copies import Protection
from automq_broker.metadata.durability import Policy
from automq_broker.metadata.rows import NO_NODE
from automq_broker.metadata.state import State

TOPICS_MAX: Final = 1000
_TOPIC_COST: Final = 8


def traffic_samples(engine: Engine, takeovers: CopyTakeovers) -> Iterator[Sample]:
    """Yield what this broker has sent to its followers, and what it holds for its leaders."""
    queue, store = engine.copy_queue, engine.copy_store
    yield Sample(metrics.COPY_SENT, queue.sent_total)
    yield Sample(metrics.COPY_CONFIRMATIONS, engine.appender.copy_seconds.distribution())
    yield Sample(metrics.COPY_WAITING, queue.end - queue.released)
    yield Sample(metrics.COPY_REFUSED, queue.refused_total)
    yield Sample(metrics.COPY_FOLLOWER_CHANGES, engine.copy_leader.changes_total)
    yield Sample(metrics.COPY_HELD, store.memory_bytes, ("memory",))
    yield Sample(metrics.COPY_HELD, store.spilled_bytes, ("spilled",))
    yield Sample(metrics.COPY_TAKEOVERS, takeovers.takeovers_total)


def protection_samples(state: State, node_id: NodeId, topics: Iterable[str]) -> Steps[list[Sample]]:
    """Return which loss a broker's copied partitions survive, and which they should. `topics` has each one's topic."""
    policy, counts, has_regional = Policy(state), Counter[str](), False
    for topic in topics:
        if topic not in counts:
            has_regional = has_regional or policy.wanted(topic) is Durability.REGIONAL
            yield _TOPIC_COST
        counts[topic] += 1
        yield 1
    if (own := state.nodes.get(node_id)) is None:
        return []
    follower = copies.follower_of(state, own)
    offered = (copies.protection(own, node) for node in state.nodes.values() if node.is_member)
    wanted = Protection.ZONE if has_regional else max(offered, default=Protection.NODE)
    count = 1 if follower is None else 2
    return [
        Sample(metrics.COPY_PARTITIONS, counts.total()),
        Sample(metrics.COPY_FOLLOWER, NO_NODE if follower is None else follower.node_id),
        Sample(metrics.COPY_PROTECTION, copies.protection(own, follower).value),
        Sample(metrics.COPY_PROTECTION_WANTED, wanted.value if counts else 0),
        *(Sample(metrics.TOPIC_COPIES, count, (topic,)) for topic in islice(counts, TOPICS_MAX)),
        Sample(metrics.TOPIC_COPIES_OMITTED, max(0, len(counts) - TOPICS_MAX)),
    ]


def copied_topics(engine: Engine) -> Iterator[str]:
    """Yield the topic of each partition that this broker copies now."""
    return (each.topic for each in list(engine.open_partitions.copied.values()))
