"""Share consumers on two brokers through moves, power cuts, and calls between brokers that are lost or come twice, by seed.

Judged by what the consumers see: a locked record has one owner for as long as its leader stays, a record whose acknowledgement
was confirmed never returns, and every record is delivered. Each rule is shown to notice a bug.
"""

import asyncio
import random
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC
from automq_broker.ports import PeerUnavailable
from automq_broker.shares.messages import Action, ShareState, StateCall, TopicIdPartition
from automq_broker.shares.partition import SharePartition
from automq_broker.wire import records
from fakes.coordinators.share_broker import ShareBroker, over_the_wire
from fakes.coordinators.share_requests import ACCEPT, REJECT, RELEASE, ShareRequests, acquired, configure
from fakes.engine.moves_world import Cluster, Node, in_cluster
from fakes.virtual_time import run_virtual

LOCK_S = 2
ROUNDS = 12


class Run:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.rng = cluster, random.Random(seed)
        self.now = asyncio.get_running_loop().time
        self.nodes: dict[int, tuple[Node, ShareBroker]] = {}
        self.locks: dict[int, tuple[str, object, float]] = {}
        """Offset -> member, the opening of the partition that gave the lock, and when it expires."""
        self.finished: set[int] = set()
        """Offsets that a consumer has accepted or rejected; they move to `confirmed` with the broker's confirmation."""
        self.confirmed: set[int] = set()
        self.broken: set[str] = set()
        self.produced = 0

    async def play(self) -> set[str]:
        for node_id in (1, 2):
            await self._start(node_id)
        streams = [*await self.cluster.make_topic("t", 1, 1), *await self.cluster.make_topic(SHARE_STATE_TOPIC, 1, 2)]
        limits = {"record_lock_duration_ms": LOCK_S * 1000, "delivery_count_limit": 1000}
        await self.nodes[1][1].ask(configure("g", **limits))
        *_, partition = await self._leader()
        start = {TopicIdPartition(partition.topic_id, 0): ShareState(0)}
        await self.nodes[1][1].shares.calls.call_with_retries(StateCall(Action.RESET, "g", start))
        consumers = [asyncio.ensure_future(self._consume(name)) for name in "abc"]
        for _ in range(ROUNDS):
            await self._produce()
            await asyncio.sleep(self.rng.random())
            node_id = self.rng.choice((1, 2))
            if self.rng.random() < 0.7:
                await self.cluster.assign([self.rng.choice(streams)], node_id)
            else:
                await self.nodes.pop(node_id)[0].die()
                await self._start(node_id)
            await asyncio.sleep(0.5)
        patience_end = self.now() + 120
        while len(self.finished) < self.produced and self.now() < patience_end:
            await asyncio.sleep(1)
        assert [each.result() for each in consumers if not each.cancel()] == []
        assert not any(broker.engine.supervisor.has_failed for _, broker in self.nodes.values())
        return self.broken | ({"lost"} if self.finished != set(range(self.produced)) else set())

    async def _start(self, node_id: int) -> None:
        node = await self.cluster.start(node_id)

        async def join() -> ShareBroker:
            return ShareBroker(
                node.running, SimpleNamespace(request=self._between_brokers, register_handler=lambda *_: None)
            )

        self.nodes[node_id] = node, await node.run(join())

    async def _between_brokers(self, node_id: int, request: Any) -> Any:
        await asyncio.sleep(self.rng.random() / 20)
        if node_id not in self.nodes:
            raise PeerUnavailable("down")
        node, broker = self.nodes[node_id]
        is_lost = self.rng.random() < 0.15

        async def arrive() -> Any:
            await asyncio.sleep(self.rng.random() * is_lost)
            return over_the_wire(await broker.shares.calls.answer(over_the_wire(request)))

        call = node.run(arrive())
        if is_lost or (answer := await _unless_dead(call)) is None:
            raise PeerUnavailable("no answer")
        return answer

    async def _leader(self) -> tuple[Node, ShareBroker, Any]:
        while True:
            for node, broker in self.nodes.values():
                partition = broker.engine.open_partitions.named("t", 0)
                if partition is not None and partition.is_open:
                    return node, broker, partition
            await asyncio.sleep(0.05)

    async def _produce(self) -> None:
        *_, partition = await self._leader()
        for _ in range(3):
            values = range(self.produced, self.produced + self.rng.randint(1, 8))
            await partition.append(records.encode_batch([records.Record(value=b"%d" % each) for each in values]))
            self.produced += len(values)

    async def _consume(self, name: str) -> None:
        while True:
            node, broker, partition = await self._leader()
            await _unless_dead(
                node.run(self._session(ShareRequests("g", "t", partition.topic_id, name), broker, partition))
            )

    async def _session(self, member: ShareRequests, broker: ShareBroker, partition: Any) -> None:
        rng = self.rng
        while partition.is_open and rng.random() < 0.95:
            fetch = member.fetch(max_records=rng.randint(1, 9), share_acquire_mode=rng.randrange(2), max_wait_ms=2000)
            offsets = self._received(member.name, partition, await broker.ask(fetch))
            await asyncio.sleep(LOCK_S * 1.2 if rng.random() < 0.05 else rng.random() / 3)
            said = {each: rng.choice((ACCEPT, ACCEPT, REJECT, RELEASE)) for each in offsets if rng.random() < 0.9}
            if said:
                finished = {each for each, kind in said.items() if kind != RELEASE}
                self.finished |= finished
                held = self._unlock(member.name, set(said))
                answer = await broker.ask(member.acknowledge(*[(each, each, kind) for each, kind in said.items()]))
                if not answer.responses[0].partitions[0].error_code:
                    self.confirmed |= finished & held
        self._unlock(member.name, set(self.locks))
        broker.hang_up(member.name)

    def _received(self, name: str, partition: object, answer: Any) -> list[int]:
        offsets = [each for first, last, _ in acquired(answer) for each in range(first, last + 1)]
        data = memoryview(answer.responses[0].partitions[0].records)
        batches = [data[at : at + header.size_bytes] for at, header in records.iter_headers(data)]
        values = {
            each.offset: each.value for batch in batches for each in records.decode_records(batch, limit_bytes=9999)
        }
        for offset in offsets:
            assert values[offset] == b"%d" % offset
            _, given_by, expires = self.locks.get(offset, ("", None, 0.0))
            if given_by is partition and self.now() < expires:
                self.broken.add("two owners")
            if offset in self.confirmed:
                self.broken.add("returned")
            self.locks[offset] = name, partition, self.now() + LOCK_S - 0.002
        return offsets

    def _unlock(self, name: str, offsets: set[int]) -> set[int]:
        held = {each for each in offsets if each in self.locks and self.locks[each][0] == name}
        for each in held:
            del self.locks[each]
        return held


async def _unless_dead(task: "asyncio.Task[Any]") -> Any:
    await asyncio.wait([task])
    return None if task.cancelled() else task.result()


def broken_rules(seed: int) -> set[str]:
    return run_virtual(in_cluster(lambda cluster: Run(cluster, seed).play()))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(6))
def test_a_locked_record_has_one_owner_and_every_record_is_delivered(seed: int) -> None:
    assert broken_rules(seed) == set()


BUGS = {
    "two owners": (SharePartition, "release_member", lambda self, _, config: self.expire_locks(config, 1 << 62)),
    "lost": (SharePartition, "snapshot", lambda self: ShareState(self.window.end)),
    "returned": (SharePartition, "snapshot", lambda self: ShareState(self.window.start)),
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("rule", BUGS)
def test_each_rule_notices_a_bug(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BUGS[rule])
    assert any(rule in broken_rules(seed) for seed in range(20))
