"""The standby: one broker with its own bucket and faults, whose link copies the stories' topics and groups."""

from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from automq_broker.console.kafka.client import Client
from automq_broker.contract.admin import links as api
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.metadata import links
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.links import LinkedTopic, Reason, TopicState

from sim.checks.checker import Checker
from sim.checks.history import History, Violation
from sim.environment.process import Gone
from sim.faults import FaultSchedule
from sim.transactions.calls import STATE
from sim.undos.broker import PORT, StandbyBroker, host_name
from sim.undos.model import Group, Topic
from sim.undos.stage import compare_offsets, compare_records
from sim.undos.user import Differs, User
from sim.workload.admin import Admin
from sim.workload.clients import Scene
from sim.world import Host, World

T = TypeVar("T")

_LINK = "dr"
_NODE_ID = 10
"""No broker of the primary has it, so the trace and the addresses tell the clusters apart."""
_OTHER_SEEDS = 1_000_000_000
_CALL_TIMEOUT_S = 20.0
_AFTER_DELETION = (Reason.SOURCE_GONE, Reason.SOURCE_REPLACED)


class _Setup(Admin):
    async def run(self) -> None:
        """Create the internal topics, which would otherwise get 50 partitions each."""
        await self._create_groups_topic()
        await self._submit(CreateTopic(name=STATE.name, topic_id=STATE.topic_id, partitions=1, is_internal=True))


class Standby:
    """The second cluster and its administrator, who checks M5."""

    def __init__(self, primary: World, counts: Counter[str]) -> None:
        options = replace(primary.options, seed=primary.options.seed + _OTHER_SEEDS, cluster=None)
        checker = Checker(History())
        checker.broken.add_done_callback(lambda broken: primary.checker.fail(broken.result()))
        self.world = World(options, primary.settings, primary.trace, checker)
        self.world.make_process = StandbyBroker
        self.world.hosts = [Host(self.world, _NODE_ID)]
        self.faults = FaultSchedule(self.world)
        self.scene = Scene(self.world, checker.history)
        self._setup = _Setup(self.scene, "standby")
        self._user = User(self.scene, "standby", self._setup.note)
        self._source = ",".join(f"{host_name(each.node_id)}:{PORT}" for each in primary.hosts)
        self._counts = counts
        self._incomplete: set[Topic] = set()

    async def create_link(self) -> None:
        """Create the link. It leaves out the topics of erasures."""
        await self._setup.run()
        wanted = api.WantedLink(name=_LINK, bootstrap=self._source, topics=(".*-(orders|side).*",), groups=(".*",))
        await self._user.do("create the link", partial(self._create, api.LinksRequest(apply=(wanted,))))

    def heal(self) -> None:
        """End the faults."""
        self.faults.heal()
        self.scene.is_healed = True
        if (process := self.world.hosts[0].process) is not None:
            process.fate.dies_at = 0

    async def check_topic(self, topic: Topic) -> None:
        """Wait until the copy has the model's records. The copy of a deleted topic keeps them."""
        await self._user.do(f"read {topic.name}", partial(self._compare, topic))
        self._counts["copies compared"] += 1

    async def wait_caught_up(self, topic: Topic) -> None:
        """Wait until the standby has stored that the copy is complete. From then on, it must keep what the primary hides."""

        async def look(client: Client) -> None:
            await self._compare(topic, client)
            row = await self._row_of(topic)
            if row is None or len(row.caught_up_ms) < len(topic.logs) or not all(row.caught_up_ms):
                raise Differs(f"M5: the copy of {topic.name} does not count as caught up")

        await self._user.do(f"wait for {topic.name}", look)

    def expect_incomplete(self, topic: Topic) -> None:
        """Note that records are removed before the copy has them. After their undeletion, the status must report the copy."""
        self._incomplete.add(topic)

    async def check_group(self, group: Group) -> None:
        """Wait until the group has the model's offsets."""
        await self._user.do(f"check {group.name}", partial(compare_offsets, "M5", group))

    async def _create(self, request: api.LinksRequest, _: Client) -> None:
        answer = await self._act(request)
        if links.link_named((await self.world.serving()).control.state, _LINK) is None:
            raise Retry(repr(answer))

    async def _compare(self, topic: Topic, client: Client) -> None:
        """Compare the copy, after the runbooks' step if the link's status asks for it."""
        if await self._is_lost(topic) and not topic.is_trashed:
            if topic.has_removed:
                self.expect_incomplete(topic)
            answer = await self._act(api.ChangeLinkRequest(link=_LINK, action="recopy", topics=(topic.name,)))
            self._counts["copied again"] += answer.is_done
            raise Retry(f"{topic.name} is copied again: {answer!r}")
        await compare_records("M5", topic, client)

    async def _is_lost(self, topic: Topic) -> bool:
        """Whether the status says that the copy will not recover. Raises Violation unless the story explains that."""
        status = await self._call(lambda process: process.links.views.status(_LINK))
        row = await self._row_of(topic)
        if row is not None and row.state is TopicState.FAILED:
            if not topic.was_trashed or row.reason not in _AFTER_DELETION:
                raise Violation(f"M5: the copy of {topic.name} has failed as {row.reason}: {row.detail}")
            return True
        is_lacking = any((each.subject, each.reason) == (topic.name, "StartDiffers") for each in status.link.stalled)
        return is_lacking and topic in self._incomplete

    async def _row_of(self, topic: Topic) -> LinkedTopic | None:
        state = (await self.world.serving()).control.state
        return next((row for each, row in links.linked_topics(state, _LINK) if each.name == topic.name), None)

    async def _act(self, request: Any) -> Any:
        return await self._call(lambda process: process.links.act(request))

    async def _call(self, work: Callable[[StandbyBroker], Awaitable[T]]) -> T:
        process = await self.world.serving()
        try:
            return await process.call(partial(work, process), _CALL_TIMEOUT_S)
        except (Gone, TimeoutError, NotMine) as error:
            raise Retry(f"the standby does not answer: {error!r}") from error
