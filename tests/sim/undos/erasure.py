"""An erasure in the middle of a story. It is meant for one topic, whose records were deleted and purged."""

import asyncio
from functools import partial
from uuid import UUID

from automq_broker.console import topic_configs
from automq_broker.console.kafka.client import Client
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.contract.removed_resource import PREFIX, PURGE
from automq_broker.kernel.errors import NotMine, Retry

from sim.checks.history import Violation
from sim.environment.process import Gone
from sim.undos.model import Topic
from sim.undos.stage import Stage

_POLL_S = 0.5
_CALL_TIMEOUT_S = 5.0
_TABLE = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "1"}
"""Only an erasure compacts such a topic in a short run."""
_ALL_TABLES = ".*-table"


class Eraser:
    """Erases the topic `secrets`. No erasure of any story selects a `table`, whose replaced values must therefore stay."""

    def __init__(self, name: str, stage: Stage) -> None:
        self._stage = stage
        self._user = stage.user
        self._secrets = Topic(f"{name}-secrets", 1)
        self._table = Topic(f"{name}-table", 1)

    async def prepare(self) -> None:
        """Create and fill both topics."""
        await self._user.create(self._secrets)
        await self._user.create(self._table, _TABLE)
        for topic in (self._secrets, self._table):
            await self._user.produce(topic.logs[0], 10)

    async def erase(self) -> None:
        """Check M6 for the table, and M7. The story's next checks find what else the erasure has destroyed."""
        (log,) = self._secrets.logs
        await self._user.delete_records(log, log.end)
        purge = partial(topic_configs.alter, topic=PREFIX + self._secrets.name, values={PURGE: ""})
        await self._user.do("purge the secrets", purge)
        request = self._request()
        result = await self._user.do("erase", partial(self._follow, request))
        self._user.note(f"has erased {request!r}: {result!r}")
        self._stage.counts["erasures"] += 1
        if self._user.scene.world.options.bucket_clock is None:  # a step of the clock rightly makes a pass due
            await self._stage.check_topic(self._table, "M6")
        self._check_named(request, result)
        if not result.problems:
            self._check_bucket()

    def _request(self) -> EraseRequest:
        rng, topic = self._stage.rng, self._stage.topic.name
        selection = rng.choice(
            (
                {"topics": (self._secrets.name,)},
                {"topics": (self._secrets.name, topic)},
                {"exclude_topics": (_ALL_TABLES,)},
                {"exclude_topics": (_ALL_TABLES, topic)},
            )
        )
        return EraseRequest(erasure=UUID(int=rng.getrandbits(128)), **selection)

    async def _follow(self, request: EraseRequest, _: Client) -> Erasure:
        """Ask the controller until the erasure has finished, as `automq cluster erase --wait` does."""
        serving = (host.process for host in self._user.scene.world.hosts if host.process and host.process.is_serving)
        controller = next((each for each in serving if each.control.is_active_controller), None)
        if controller is None:
            raise Retry("there is no controller")
        try:
            result = await controller.call(partial(controller.erasure.request, request), _CALL_TIMEOUT_S)
        except (Gone, TimeoutError, NotMine) as error:
            raise Retry(f"the controller does not answer: {error!r}") from error
        if not result.is_finished:
            await asyncio.sleep(_POLL_S)
            raise Retry(f"the erasure is {result.step}")
        return result

    def _check_named(self, request: EraseRequest, result: Erasure) -> None:
        """Check that the result has a problem if the story's topic is selected and has removed records, and else omits it."""
        topic = self._stage.topic
        is_selected = topic.name in request.topics if request.topics else topic.name not in request.exclude_topics
        has_removed = not topic.is_trashed and topic.has_removed
        is_named = topic.name in result.unpurged_topics
        is_due = is_selected and has_removed
        if (is_named and not is_due) or (is_due and not result.problems):
            raise Violation(f"M6: {request!r} names {result.unpurged_topics} as not purged")

    def _check_bucket(self) -> None:
        store, values = self._user.scene.world.store, self._secrets.logs[0].values.values()
        for key in store.keys(""):
            if any(value in store.data(key) for value in values):
                raise Violation(f"M7: {key} has records of {self._secrets.name} after an erasure without problems")
        self._stage.counts["erasures without problems"] += 1
