"""The mistakes and their undos. Each acts on the cluster, and then gives the model what the manual promises."""

from functools import partial
from random import Random

from automq_broker.console import former_offsets, groups, removed, topic_configs, topics, trash
from automq_broker.console.kafka.client import Client
from automq_broker.console.values import Json, TopicRequest
from automq_broker.contract.resets_resource import WhyLeft
from automq_broker.wire.codes import ErrorCode as E

from sim.checks.history import Violation
from sim.undos.model import Log, Topic
from sim.undos.stage import Stage
from sim.undos.user import Differs, committed


class Mistake:
    """A change by an administrator that can be undone."""

    removes_records = False

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._user = stage.user
        self._topic = stage.topic

    async def make(self) -> None:
        """Make the mistake."""
        raise NotImplementedError

    async def undo(self) -> bool:
        """Undo it, and return whether that is complete. If not, the user repeats it after the other undo."""
        raise NotImplementedError

    async def _configure(self, name: str, value: str) -> None:
        work = partial(topic_configs.alter, topic=self._topic.name, values={name: value})
        await self._user.do(f"set {name} of {self._topic.name}", work)


class _Removal(Mistake):
    removes_records = True

    async def undo(self) -> bool:
        """Do what `automq topic undelete` does. It refuses a topic that is in the trash."""
        topic = self._topic

        async def undelete(client: Client) -> None:
            if (await removed.read(client, topic.name)).partitions:
                if topic.is_trashed:
                    raise Violation(f"M4: the namesake of {topic.name} claims its removed records")
                await removed.undelete(client, TopicRequest(topic=topic.name))

        refusal = E.UNKNOWN_TOPIC_OR_PARTITION if topic.is_trashed else None
        await self._user.do(f"undelete {topic.name}", undelete, refusal)
        if topic.is_trashed:
            return False
        for log in topic.logs:
            log.start = log.first
        return True


class DeleteRecords(_Removal):
    """DeleteRecords in each partition, at times inside a batch."""

    async def make(self) -> None:
        rng = self._stage.rng
        for log in self._topic.logs:
            await self._user.delete_records(log, rng.choice((log.end, rng.randint(log.start, log.end))))


class LowerRetention(_Removal):
    """A retention that removes all records. The user corrects it before the undeletion, or relies on the hold."""

    async def make(self) -> None:
        await self._configure("retention.ms", "1")
        self._topic.has_low_retention = True
        for log in self._topic.logs:
            log.start = log.end

    async def undo(self) -> bool:
        if self._stage.rng.random() < 0.5:
            await self._correct()
        is_complete = await super().undo()
        await self._correct()
        return is_complete

    async def _correct(self) -> None:
        if self._topic.has_low_retention and not self._topic.is_trashed:
            await self._configure("retention.ms", "-1")
            self._topic.has_low_retention = False


class MakeCompacted(Mistake):
    """A cleanup policy that would remove most records, and therefore waits."""

    async def make(self) -> None:
        await self._configure("cleanup.policy", "compact,delete")

    async def undo(self) -> bool:
        if not self._topic.is_trashed:
            await self._configure("cleanup.policy", "delete")
        return not self._topic.is_trashed


class DeleteTopic(Mistake):
    """A deletion into the trash."""

    removes_records = True

    async def make(self) -> None:
        request = TopicRequest(topic=self._topic.name, expected_id=self._topic.topic_id)
        await self._user.do(
            f"delete {request.topic}", lambda client: topics.delete(client, request), E.UNKNOWN_TOPIC_ID
        )
        self._topic.is_trashed = self._topic.was_trashed = True
        await self._user.wait_for_metadata()

    async def undo(self) -> bool:
        await self._restore(self._topic, self._topic.name)
        return True

    async def _restore(self, topic: Topic, name: str, *, swap: bool = False) -> None:
        request = trash.Restore(topic=topic.name, topic_id=topic.topic_id, name=name, swap=swap)
        await self._user.do(f"restore {name}", lambda client: trash.restore(client, request), E.UNKNOWN_TOPIC_ID)
        topic.name = name
        topic.is_trashed = False
        await self._user.learn_id(topic)


class ReplaceTopic(DeleteTopic):
    """A deletion after which the name is created again and used. The undo swaps the two, and renames the newer topic."""

    async def make(self) -> None:
        await super().make()
        stage = self._stage
        self._newer = Topic(self._topic.name, len(self._topic.logs))
        await self._user.create(self._newer)
        await stage.fill(self._newer)
        await stage.consume(stage.rng.choice(stage.groups), self._newer.logs)

    async def undo(self) -> bool:
        await self._restore(self._topic, self._topic.name, swap=True)
        self._newer.is_trashed = True
        await self._stage.check()
        await self._restore(self._newer, f"{self._topic.name}-newer")
        self._stage.topics.append(self._newer)
        return True


class _GroupMistake(Mistake):
    """`_former` has the positions that the mistake has replaced and no undo has restored, or None for a missing one."""

    later: "_GroupMistake | None" = None
    is_first = True

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self._group = stage.group
        self._former: dict[Log, int | None] = {}
        self._rest: former_offsets.Undo | None = None

    async def undo(self) -> bool:
        """Do what `automq group undo-reset` does. With `--since`, it undoes the later mistake too."""
        if not self._former:
            return True
        uses_since = self.is_first and (self.later is not None or self._stage.rng.random() < 0.5)
        request = self._rest or former_offsets.Undo(group=self._group.name, since_ms=0 if uses_since else None)
        plan = await self._send(request)
        if self.later is not None:
            self._former = self.later._former | self._former
            self.later._former = {}
        self._check_left(plan)
        await self._user.do(f"check {self._group.name}", self._learn_positions)
        self._former = {log: offset for log, offset in self._former.items() if log.topic.is_trashed}
        since_ms = min(each["time_ms"] for each in plan["changes"] if each["is_chosen"])
        self._rest = former_offsets.Undo(group=self._group.name, since_ms=since_ms, only_topic=self._topic.name)
        return not self._former

    async def _send(self, request: former_offsets.Undo) -> Json:
        """Return the plan that the user has seen first. A later attempt may find the undo done."""
        plans = []

        async def undo(client: Client) -> None:
            plans.append(await former_offsets.plan(client, request))
            if plans[-1]["partitions"]:
                await former_offsets.undo(client, request)

        await self._user.do(f"undo the reset of {self._group.name}", undo)
        self._user.note(f"was told {plans[0]}")
        return plans[0]

    def _check_left(self, plan: Json) -> None:
        """Check M4."""
        expected = set()
        for log, former in self._former.items():
            if log.topic.is_trashed:
                expected.add((log.topic.name, log.index, WhyLeft.TRASHED))
            elif former is None and self._group.positions[log] > log.start:
                expected.add((log.topic.name, log.index, WhyLeft.NO_COMMIT))
        named = {(row["topic"], row["partition"], row["why"]) for row in plan["left"]}
        if named != expected:
            raise Violation(f"M4: the undo for {self._group.name} leaves {sorted(expected)}, and names {sorted(named)}")

    async def _learn_positions(self, client: Client) -> None:
        """Check M2. Where the former offset is removed, it and the log start mean the same to a consumer."""
        found = await committed(client, self._group)
        restored = {}
        for log, former in self._former.items():
            if former is None or log.topic.is_trashed:
                continue
            offset = found.get((log.topic.name, log.index))
            if offset not in (former, max(former, log.start)):
                raise Differs(f"M2: after the undo, {self._group.name} stands at {offset} in {log} instead of {former}")
            restored[log] = offset
        for log, offset in restored.items():
            self._group.move(log, self._former[log], offset)


class ResetOffsets(_GroupMistake):
    """A reset of the group in the topic, mostly to the end."""

    async def make(self) -> None:
        rng, positions = self._stage.rng, self._group.positions
        wanted = {
            log: rng.choice((log.end, log.end, log.start, rng.randint(log.start, log.end))) for log in self._topic.logs
        }
        offsets = [(log.index, offset) for log, offset in wanted.items()]
        request = groups.Reset(group=self._group.name, topic=self._topic.name, offsets=offsets)
        self._user.note(f"resets {self._group.name} to {wanted}")
        await self._user.do(f"reset {self._group.name}", lambda client: groups.reset(client, request))
        self._former = {log: positions.get(log) for log in wanted if positions.get(log) != wanted[log]}
        positions.update(wanted)


class DeleteGroup(_GroupMistake):
    """A deletion of the group, with its offsets in all topics. A topic in the trash keeps them for its restore."""

    async def make(self) -> None:
        request = groups.GroupRequest(group=self._group.name)
        await self._user.do(
            f"delete {request.group}", lambda client: groups.delete(client, request), E.GROUP_ID_NOT_FOUND
        )
        positions = self._group.positions
        self._former = {log: positions.pop(log) for log in list(positions) if not log.topic.is_trashed}


_KINDS = {
    ResetOffsets: 3,
    DeleteGroup: 2,
    DeleteRecords: 3,
    LowerRetention: 2,
    MakeCompacted: 1,
    DeleteTopic: 1,
    ReplaceTopic: 2,
}
"""The mistakes, with their weights."""
_REPEATABLE = (ResetOffsets, DeleteRecords)


def draw_pair(stage: Stage, rng: Random) -> tuple[Mistake, Mistake]:
    """Return two mistakes that can be made in this order."""
    while True:
        first, second = (kind(stage) for kind in rng.choices(list(_KINDS), list(_KINDS.values()), k=2))
        if type(first) is type(second) and not isinstance(first, _REPEATABLE):
            continue
        if isinstance(first, DeleteTopic) and not isinstance(second, DeleteGroup):
            continue  # the others need the topic
        if isinstance(first, _GroupMistake) and isinstance(second, _GroupMistake):
            first.later = second
            second.is_first = False
        return first, second
