"""The topics and groups of one story, its consumers, and the comparison of a cluster with the model."""

from collections import Counter
from functools import partial
from itertools import product
from random import Random

from automq_broker.console import former_offsets
from automq_broker.console.kafka.client import Client
from automq_broker.kernel.errors import Retry

from sim.undos.model import Group, Log, Topic
from sim.undos.user import Differs, User, committed, read_all


class Stage:
    """The mistakes hit `topic` and `group`. The group also reads `side`, and `bystander` also reads the topic."""

    def __init__(self, name: str, user: User, rng: Random, counts: Counter[str]) -> None:
        self.user = user
        self.rng = rng
        self.counts = counts
        self.topic = Topic(f"{name}-orders", rng.randint(1, 2))
        self.side = Topic(f"{name}-side", 1)
        self.topics = [self.topic, self.side]
        self.group = Group(f"{name}-billing")
        self.bystander = Group(f"{name}-audit")
        self.groups = [self.group, self.bystander]

    async def prepare(self) -> None:
        """Create and fill the topics, and leave the groups early in them."""
        for topic in self.topics:
            await self.user.create(topic)
            await self.fill(topic)
        await self.consume(self.group, [*self.topic.logs, *self.side.logs])
        await self.consume(self.bystander, self.topic.logs)

    async def fill(self, topic: Topic) -> None:
        """Append a few batches to each partition."""
        for log in topic.logs:
            for _ in range(self.rng.randint(1, 2)):
                await self.user.produce(log, self.rng.randint(8, 20))

    async def consume(self, group: Group, logs: list[Log]) -> None:
        """Read a few records of each partition, as a member with auto.offset.reset=earliest does."""
        offsets = {}
        for log in logs:
            start = max(group.positions.get(log, 0), log.start)
            offsets[log] = min(start + self.rng.randint(1, 4), log.end)
        self.user.note(f"{group.name} reads up to {offsets}")
        await self.user.commit_as_member(group, offsets)
        for log, offset in offsets.items():
            group.move(log, group.positions.get(log), offset)

    async def check(self) -> None:
        """Check M1 and M2."""
        if not self.topic.is_trashed:
            await self.check_topic(self.topic)
        for group in self.groups:
            await self.user.do(f"check {group.name}", partial(compare_offsets, "M2", group))

    async def check_topic(self, topic: Topic, invariant: str = "M1") -> None:
        """Wait until the topic has the model's records."""
        await self.user.do(f"read {topic.name}", partial(compare_records, invariant, topic))

    async def check_missed(self) -> None:
        """Check M3."""
        await self.user.do("list the groups that missed records", self._compare_missed)

    async def _compare_missed(self, client: Client) -> None:
        found = await former_offsets.missed(client, former_offsets.Missed(topic=self.topic.name))
        if found["notes"]:
            raise Retry(str(found["notes"]))
        listed = {
            (group["group"], row["partition"]): range(row["start_offset"], row["end_offset"])
            for group in found["groups"]
            for row in group["partitions"]
        }
        for group, log in product(self.groups, self.topic.logs):
            least, most = group.missed(log)
            named = listed.get((group.name, log.index), range(0))
            if not set(least) <= set(named) <= set(most):
                raise Differs(
                    f"M3: {group.name} has missed {least} of {log}, at most {most}, and is listed with {named}"
                )
        self.counts["missed ranges listed"] += len(listed)


async def compare_records(invariant: str, topic: Topic, client: Client) -> None:
    """Raise Differs unless the cluster serves the model's records."""
    for log, found in zip(topic.logs, await read_all(client, topic), strict=True):
        if found != log.visible():
            raise Differs(f"{invariant}: {log} serves {_described(found)} instead of {_described(log.visible())}")


async def compare_offsets(invariant: str, group: Group, client: Client) -> None:
    """Raise Differs unless the group has the model's committed offsets."""
    found = await committed(client, group)
    if found != group.visible():
        raise Differs(f"{invariant}: {group.name} stands at {found} instead of {group.visible()}")


def _described(values: dict[int, bytes]) -> str:
    if not values:
        return "no records"
    return f"{len(values)} records from {values[min(values)]!r} at {min(values)} to offset {max(values)}"
