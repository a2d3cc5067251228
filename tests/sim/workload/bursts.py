"""Burst workload: an idle period, then a burst faster than uploads during disk or bucket faults, then recovery.

Produce requests may wait as long as there is a cause. Once the cause is gone, they must resume within `GOES_ON_S`,
regardless of the earlier load. A broker that needs longer has adapted wrongly to the idle period, the burst or the
outage.
"""

import asyncio
from collections.abc import Callable
from random import Random

from automq_broker.wire import records
from fakes.storage.memory_bucket import Faults
from sim.checks.history import Key, Sent, Violation
from sim.environment.idle import idle
from sim.environment.process import BrokerProcess
from sim.workload.clients import Scene
from sim.workload.producers import Producer

GOES_ON_S = 12.0
"""Twice the longest bucket retry delay, plus some time for the work itself."""

_ROOM_S = 5.0
"""The longest that an append may wait while half of the WAL is free, whatever the bucket does."""

_LOOK_S = 0.5
_BATCHES = 48
"""The approximate number of batches that fill the WAL."""

_AT_ONCE_MAX = 4
"""Chosen so that a group commit takes several disk writes."""

_KILLS, _SLOW_DISKS = 0.4, 0.4
"""The fraction of bursts that this applies to."""

_QUIET_S = (0.0, 15.0, 60.0, 300.0)


def _slow(bucket: Faults) -> None:
    bucket.slow, bucket.slow_s = 1.0, (0.5, 4.0)


def _throttled(bucket: Faults) -> None:
    bucket.unavailable = 0.8


def _away(bucket: Faults) -> None:
    bucket.outage = True


WEATHER: dict[str, Callable[[Faults], None]] = {
    "fine": lambda _: None,
    "slow": _slow,
    "throttled": _throttled,
    "away": _away,
}


class Flooder(Producer):
    """A producer that sends batches without pauses. `waits_since` is when the pending batches were first sent."""

    waits_since: float | None = None

    async def flood(self, size_bytes: int) -> None:
        """Produce until `size_bytes` are acknowledged."""
        loop = asyncio.get_running_loop()
        while size_bytes > 0:
            key = self.rng.choice(self.scene.live_keys())
            self.waits_since = loop.time()
            some = [self._batch(key) for _ in range(self.rng.randint(1, _AT_ONCE_MAX))]
            while not await self.deliver(key, some):
                some = [self._batch(key)]
            self.waits_since = None
            size_bytes -= sum(len(batch.data) for batch in some)

    def _batch(self, key: Key) -> Sent:
        """Return a batch with one record so large that a few of them fill the WAL."""
        self._made += 1
        size = self.scene.world.options.world.ring_bytes // _BATCHES
        value = f"{self.name} {self._made} ".encode() + bytes(self.rng.randint(size // 2, size))
        record = records.Record(0, self.scene.world.hosts[0].clock.now_ms(), None, value, ())
        data = records.encode_batch([record])
        return Sent(key=key, data=data, crc=records.read_batch_header(data).crc, count=1)


class Bursts:
    """Runs the bursts. `heal` clears the bucket's faults."""

    def __init__(self, scene: Scene, heal: Callable[[], None]) -> None:
        self._scene = scene
        self._heal = heal
        self._rng = Random(f"tides {scene.world.options.seed}")
        self._well_since: float | None = None
        self._flooders: list[Flooder] = []
        self._room_since: dict[BrokerProcess, float] = {}

    async def run(self, count: int) -> None:
        """Run `count` bursts in sequence. Raises Violation if produce requests stall without a cause."""
        for number in range(count):
            await idle(self._rng.choice(_QUIET_S))
            await self._flood(number)

    async def _flood(self, number: int) -> None:
        world = self._scene.world
        self._flooders = [Flooder(self._scene, f"f{number}-{each}", -1) for each in range(self._rng.randint(1, 6))]
        size_bytes = int(world.options.world.ring_bytes * self._rng.uniform(0.6, 2.0)) // len(self._flooders)
        world.trace.note("fault", f"a flood by {len(self._flooders)} of {size_bytes} bytes each")
        self._begin_trouble()
        async with asyncio.TaskGroup() as tasks:
            watch = tasks.create_task(self._watch())
            flood = [tasks.create_task(flooder.flood(size_bytes)) for flooder in self._flooders]
            await asyncio.sleep(self._rng.uniform(0.0, 20.0))
            if world.options.cluster is None and self._rng.random() < _KILLS:
                world.trace.note("fault", "killed in the flood")
                world.hosts[0].kill()
            await asyncio.sleep(self._rng.uniform(2.0, 20.0))
            self._heal()
            self._well_since = self._well_since or asyncio.get_running_loop().time()
            world.trace.note("fault", "all is well")
            await asyncio.wait(flood)
            watch.cancel()

    def _begin_trouble(self) -> None:
        world = self._scene.world
        name, is_disk_slow = self._rng.choice(list(WEATHER)), self._rng.random() < _SLOW_DISKS
        world.trace.note("fault", f"the bucket is {name}{', disks are slow' if is_disk_slow else ''}")
        is_well = name == "fine" and not is_disk_slow
        self._well_since = asyncio.get_running_loop().time() if is_well else None
        for bucket in world.bucket_faults_by_host():
            WEATHER[name](bucket)
        if is_disk_slow:
            for host in world.hosts:
                host.disk_faults.write_slow, host.disk_faults.slow_s = 1.0, 0.5

    async def _watch(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(_LOOK_S)
            self._look_at_rings(loop.time())
            if self._well_since is None:
                continue
            if not any(host.process is not None and host.process.is_serving for host in self._scene.world.hosts):
                self._well_since = loop.time()
            for flooder in self._flooders:
                waited_s = loop.time() - max(self._well_since, flooder.waits_since or loop.time())
                if waited_s > GOES_ON_S:
                    raise Violation(f"I16: produce stands still for {waited_s:.1f} s while nothing is in its way")

    def _look_at_rings(self, now: float) -> None:
        for host in self._scene.world.hosts:
            process = host.process
            if process is None or not process.is_serving:
                continue
            running = process.running
            if (
                not running.engine.admission.waiting
                or running.engine.writer.free_bytes * 2 < running.engine.admission.capacity_bytes
            ):
                self._room_since.pop(process, None)
            elif now - self._room_since.setdefault(process, now) > _ROOM_S:
                raise Violation(f"I16: {running.engine.admission.waiting} batches wait for room in a ring that has it")
