"""Seeds in which a single broker loses its WAL again and again, and starts with `--accept-wal-loss`.

The bound for uncommitted offsets is so low that producers reach it. The plain workload's checks apply to the records that
are not lost. These invariants are added:

- G1: No record gets an offset that a client had seen before a loss.
- G2: No log ends further beyond the metadata than a gap would skip.
"""

import asyncio
from dataclasses import replace
from functools import partial
from random import Random
from unittest.mock import patch

from automq_broker.contract import offset_gaps as sizes
from automq_broker.engine.dependencies import Identity
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.control import nodes
from fakes.storage.memory_wal import Platter

from sim.checks.history import Violation
from sim.environment import process as processes
from sim.run import LIVENESS_S, Run
from sim.world import Host, World

_BOUND, _GAP = 40, 41


class _LosingHost(Host):
    """A host whose disk is empty after the next end of its process, if `is_doomed` is set."""

    is_doomed = False

    def _boot(self):
        if self.is_doomed:
            self.is_doomed, self._platter = False, Platter(len(self._platter))
        return super()._boot()


class WalLossRun(Run):
    """A run without groups, whose coordinators would lose offsets too."""

    def __init__(self, options, trace):
        work = replace(options.work, groups=0, batch_records_max=min(options.work.batch_records_max, 5))
        super().__init__(replace(options, work=work), trace, World)
        self._host = _LosingHost(self._world, 1)
        self._world.hosts = [self._host]
        self._lost_tails = 0

    async def outcome(self):
        """See Run."""
        with (
            patch.multiple(sizes, UNCOMMITTED_OFFSETS_MAX=_BOUND, GAP_OFFSETS=_GAP),
            patch.object(processes, "Identity", partial(Identity, accept_wal_loss=True)),
            patch.object(nodes, "_given_up", partial(self._given_up, nodes._given_up)),
        ):
            return await super().outcome()

    def _given_up(self, decide, state, streams):
        """Remove the lost records from the clients' history. No process serves before this decision is committed."""
        for stream in streams:
            key = stream.topic_id, stream.partition
            self._lost_tails += self._history.of(key).acked_end > stream.committed_end
            self._history.lose_tail(key, stream.committed_end, has_gap=True)
        return decide(state, streams)

    def _loses_objects(self):
        return False

    def _counts(self):
        return super()._counts() | {"lost tails": self._lost_tails}

    async def _wait_during_faults(self):
        rng, loop = Random(f"wal losses {self._options.seed}"), asyncio.get_running_loop()
        ends_at = loop.time() + self._options.minutes * 60
        while loop.time() < ends_at:
            await self._world.serving()
            await asyncio.sleep(rng.uniform(0.0, 8.0))
            self._trace.note("fault", "the WAL is lost")
            self._host.is_doomed = True
            self._host.kill()

    def _look_at_bounds(self, process):
        super()._look_at_bounds(process)
        state = process.control.state
        for stream_id, partition in process.running.engine.open_partitions.by_stream.items():
            if (stream := state.streams.get(stream_id)) is None or partition.is_internal:
                continue
            if (known := offset_gaps.known_end(state, stream)) + _GAP < partition.log.end_offset:
                raise Violation(f"G2: stream {stream_id} ends at {partition.log.end_offset}, known is {known}")

    async def _end(self):
        """Use every partition, also after a restart. Other seeds cover the garbage and the load phase."""
        self._scene.is_ending = False
        for _ in range(2):
            await self._use_everything(asyncio.get_running_loop().time() + LIVENESS_S)
            self._scene.is_healed = True
            await self._restart()
        self._check_volume()
