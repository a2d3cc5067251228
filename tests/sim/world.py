"""The environment of a single simulated broker: its host, disk, clock and bucket, and the loop that restarts it."""

import asyncio
from collections.abc import Coroutine, Sequence
from functools import partial
from random import Random
from typing import Any

from automq_broker.kernel.errors import AutomqError
from automq_broker.metadata.state import State
from automq_broker.settings import Settings
from fakes.engine.engine_world import Fate
from fakes.storage.memory_bucket import Faults
from fakes.storage.memory_wal import Platter, WalFaults
from fakes.virtual_time import LoopClock

from sim.checks.checker import Checker
from sim.checks.history import Key
from sim.environment.bucket import SimBucket
from sim.environment.clock import HostClock
from sim.environment.disk import SimWal
from sim.environment.process import BrokerProcess, Gone
from sim.environment.tasks import SimulatorTasks
from sim.options import Options
from sim.trace import Trace


class Host:
    """One machine: a disk, a wall clock, and at most one broker process, which is restarted whenever it ends."""

    def __init__(self, world: "World", node_id: int) -> None:
        self.node_id = node_id
        self.clock = HostClock()
        self.disk_faults = WalFaults(latency_s=world.options.world.disk_latency_s)
        self.process: BrokerProcess | None = None
        self.lives = 0
        self._world = world
        self._rng = Random(f"host {node_id} {world.options.seed}")
        self._platter: bytearray = Platter(world.options.world.wal_bytes)
        self._is_down = False

    async def run(self) -> None:
        """Run a process, and restart it after a pause whenever it ends."""
        low, high = self._world.options.world.restart_delay_s
        while True:
            process = self._boot()
            self._world.trace.note("process", f"node {self.node_id} life {self.lives} starts")
            failure = await process.live()
            disk, seed = process.device, self._rng.getrandbits(32)
            self._platter = disk.power_cut(seed) if seed % 2 else disk.kill(seed)
            self.process = None
            self._world.trace.note("process", f"node {self.node_id} life {self.lives} ended: {failure!r}")
            self._world.checker.process_ended(self, process, failure)
            await asyncio.sleep(self._rng.uniform(low, high))

    @property
    def clock_drift_ms(self) -> int:
        """The offset of the wall clock."""
        return self.clock.offset_ms - LoopClock().offset_ms

    async def stop(self) -> None:
        """Stop the process gracefully, and kill it after the grace period."""
        process = self.process
        if process is None or not process.is_serving:
            return
        self._world.trace.note("fault", f"node {self.node_id} is asked to stop")
        try:
            await process.call(process.stop, self._world.options.world.stop_grace_s)
            self._world.trace.note("process", f"node {self.node_id} stopped in order")
        except (Gone, TimeoutError) as why:
            self._world.trace.note("process", f"node {self.node_id} did not stop in order: {why!r}")
        except AutomqError as failure:
            self._world.checker.process_ended(self, process, failure)
        process.die()

    def kill(self) -> None:
        """Kill the process immediately."""
        if self.process is not None:
            self.process.die()

    def _boot(self) -> BrokerProcess:
        self.lives += 1
        world = self._world
        fate = Fate()
        device = SimWal(platter=self._platter, faults=self.disk_faults, seed=self._rng.getrandbits(32))
        device.fate = fate
        device.on_write = lambda position, length, error: world.trace.note(
            "write", f"{position} {length} {error or ''}"
        )
        bucket = SimBucket(
            world.store,
            faults=world.bucket_faults,
            seed=self._rng.getrandbits(32),
            now_ms=partial(self.clock.modified_ms, world.options),
        )
        bucket.fate = fate
        bucket.on_change = lambda kind, key: world.trace.note("bucket", f"{kind} {key}")
        self.process = process = world.make_process(
            node_id=self.node_id,
            seed=f"process {self.node_id} {self.lives} {world.options.seed}",
            options=world.options,
            settings=world.settings,
            device=device,
            bucket=bucket,
            clock=self.clock,
        )
        bucket.on_delete = lambda keys: world.checker.deletes(process, keys)
        world.buckets.append(bucket)
        return process


class World:
    """The environment of the broker process. A workload replaces `make_process`."""

    make_process = BrokerProcess

    def __init__(self, options: Options, settings: Settings, trace: Trace, checker: Checker) -> None:
        self.options = options
        self.settings = settings
        self.trace = trace
        self.checker = checker
        self.store = options.new_store()
        self.bucket_faults = Faults(latency_s=options.world.bucket_latency_s)
        self.buckets: list[SimBucket] = []
        self.hosts: Sequence[Host] = [Host(self, 1)]
        self.start = SimulatorTasks(checker).start

    def works(self) -> list[Coroutine[Any, Any, None]]:
        """Return the background tasks that run beside the clients and faults."""
        return [host.run() for host in self.hosts]

    def bucket_faults_by_host(self) -> list[Faults]:
        """Return the fault settings of every host's bucket connection."""
        return [self.bucket_faults]

    def is_current(self, process: BrokerProcess, key: Key) -> bool:
        """Whether this process has the newest state of the partition."""
        return True

    def agreed_on(self) -> State | None:
        """Return the committed metadata, if a running process has it."""
        process = self.hosts[0].process
        return process.control.state if process is not None and process.is_serving else None

    async def leader(self, key: Key) -> BrokerProcess:
        """Return the process that a client would contact for this partition, waiting for one if necessary."""
        return await self.serving()

    async def serving(self) -> BrokerProcess:
        """Return a serving process, waiting for one if necessary."""
        while True:
            for host in self.hosts:
                if host.process is not None and host.process.is_serving and not host.process.is_dead:
                    return host.process
            await asyncio.sleep(0.05)

    @property
    def faults_injected(self) -> int:
        """Return the number of injected disk and bucket faults and process deaths."""
        return sum(sum(bucket.errors.values()) for bucket in self.buckets) + sum(host.lives - 1 for host in self.hosts)
