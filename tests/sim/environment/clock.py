"""The wall clock of a simulated machine, and the clock that a process builds on it."""

from random import Random

from automq_broker.controller.clock import ClusterClock
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.ports import Bucket, Clock
from fakes.virtual_time import LoopClock, SteppedClock
from sim.options import BucketClock, Options


class HostClock(LoopClock):
    """A machine's clock, with the small errors that clients share. Only `local`, which brokers read, has large steps."""

    def __init__(self) -> None:
        super().__init__()
        self._stepped = SteppedClock(self)

    @property
    def local(self) -> SteppedClock:
        """See Clock.local."""
        return self._stepped

    def modified_ms(self, options: Options) -> int:
        """Return the modification time of an object that this machine stores now."""
        if options.bucket_clock is None:
            return 0
        return (LoopClock() if options.bucket_clock is BucketClock.OWN else self.local).now_ms()


def process_clock(host: Clock, options: Options) -> Clock:
    """Return the clock of a new process. Without clock steps, that is the machine's."""
    return host if options.bucket_clock is None else ClusterClock(host.local)


async def load_clock(clock: Clock, bucket: Bucket, options: Options, rng: Random) -> None:
    """See `ClusterClock.load`."""
    if isinstance(clock, ClusterClock):
        await clock.load(bucket, rng, has_clock=options.bucket_clock is BucketClock.OWN)


async def run_clock(clock: Clock, supervisor: Supervisor) -> None:
    """Keep the clock running, once the engine has started."""
    if isinstance(clock, ClusterClock):
        await clock.synchronize()
        supervisor.start("clock", clock.run())
