"""One story: two mistakes and their undos in either order, with a check and other users' work after each step."""

import asyncio
from collections import Counter
from functools import partial

from automq_broker.console import trash
from automq_broker.console.values import TopicRequest

from sim.checks.history import Violation
from sim.undos.erasure import Eraser
from sim.undos.mistakes import DeleteTopic, Mistake, draw_pair
from sim.undos.stage import Stage
from sim.undos.standby import Standby
from sim.undos.user import User
from sim.workload.clients import Client, Scene

_PAUSE_S_MAX = 5.0


class Story(Client):
    """`run` goes on after the heal, until the story has ended."""

    def __init__(self, scene: Scene, name: str, standby: Standby | None, counts: Counter[str]) -> None:
        super().__init__(scene, name)
        self.has_ended = False
        self._user = User(scene, name, self.note)
        self._stage = Stage(name, self._user, self.rng, counts)
        self._standby = standby
        self._eraser = Eraser(name, self._stage) if self.rng.random() < 0.5 else None
        self._steps_until_erasure = self.rng.randint(1, 3)

    async def run(self) -> None:
        """Make the mistakes, undo them and release the hold."""
        await asyncio.sleep(self.rng.uniform(0.0, _PAUSE_S_MAX))
        await self._stage.prepare()
        if self._eraser is not None:
            await self._eraser.prepare()
        mistakes = draw_pair(self._stage, self.rng)
        for mistake in mistakes:
            await self._make(mistake)
        left = [each for each in self.rng.sample(mistakes, 2) if not await self._undo(each)]
        for mistake in left:
            self._stage.counts["undos repeated"] += 1
            if not await self._undo(mistake):
                raise Violation(f"M4: {type(mistake).__name__} is not undone after the other undo")
        release = partial(trash.release, request=TopicRequest(topic=self._stage.topic.name))
        await self._user.do("release the hold", release)
        self._stage.counts["pairs"] += 1
        self.has_ended = True

    async def check_end(self) -> None:
        """Check everything, in both clusters."""
        stage = self._stage
        await stage.check()
        for topic in stage.topics[1:]:
            await stage.check_topic(topic)
        await stage.check_missed()
        if self._standby is not None:
            for topic in stage.topics:
                await self._standby.check_topic(topic)
            for group in stage.groups:
                await self._standby.check_group(group)

    async def _make(self, mistake: Mistake) -> None:
        if self._standby is not None and mistake.removes_records:
            if isinstance(mistake, DeleteTopic):
                await self._standby.check_topic(self._stage.topic)
            elif self.rng.random() < 0.8:
                await self._standby.wait_caught_up(self._stage.topic)
            else:
                self._standby.expect_incomplete(self._stage.topic)
        self._announce("makes", mistake)
        await mistake.make()
        await self._after_step()

    async def _undo(self, mistake: Mistake) -> bool:
        self._announce("undoes", mistake)
        is_complete = await mistake.undo()
        await self._after_step()
        return is_complete

    def _announce(self, verb: str, mistake: Mistake) -> None:
        self.scene.world.trace.note("fault", f"{self.name} {verb} {type(mistake).__name__}")
        self._stage.counts["steps under faults"] += not self.scene.is_healed

    async def _after_step(self) -> None:
        stage = self._stage
        await stage.check()
        if self._standby is not None and self.rng.random() < 0.5:
            await self._standby.check_topic(stage.topic)
        self._steps_until_erasure -= 1
        if self._eraser is not None and self._steps_until_erasure == 0:
            await self._eraser.erase()
        if not stage.topic.is_trashed:
            await self._use_topic()
        await asyncio.sleep(self.rng.uniform(0.0, _PAUSE_S_MAX))

    async def _use_topic(self) -> None:
        stage = self._stage
        if not stage.topic.has_low_retention and self.rng.random() < 0.5:
            await self._user.produce(self.rng.choice(stage.topic.logs), self.rng.randint(1, 10))
        for group in stage.groups:
            if self.rng.random() < 0.3:
                await stage.consume(group, stage.topic.logs)
