"""Runs the processes that accompany the brokers of `automq up`, and restarts one that exits: relays and the table worker.

They are not part of the reconcile loop, because they hold no records and the brokers work without them.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from automq_operator.platforms.local.layout import Layout
from automq_operator.platforms.local.processes import AUTOMQ, QUICK_END_S, LockedProcess, find, spawn

_FIRST_DELAY_S: Final = 1.0
_DELAY_MAX_S: Final = 30.0
_RELAY_STOP_S: Final = 6.0
"""A relay needs up to five seconds to stop."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Companion:
    """An `automq` command that runs beside the brokers."""

    title: str
    arguments: Sequence[str]
    environment: Mapping[str, str] | None = None
    lock: Path
    log: Path
    stop_s: float
    """Seconds after which a stopping process is killed."""
    is_wanted: bool
    """Whether this run starts it. A process that an earlier run left behind is stopped in either case."""


def relays(layout: Layout) -> list[Companion]:
    """Return the relay of each broker."""
    return [
        Companion(
            title=f"relay {node_id}",
            arguments=("relay", "--config", str(layout.properties_file(node_id))),
            environment=layout.environment(node_id),
            lock=layout.broker(node_id) / "relay.lock",
            log=layout.broker(node_id) / "relay.log",
            stop_s=_RELAY_STOP_S,
            is_wanted=layout.has_relays and node_id in layout.ports,
        )
        for node_id in (*layout.ports, *layout.left_out)
    ]


class Companions:
    """Starts, restarts and stops a group of companions during one `automq up` run."""

    def __init__(self, companions: Iterable[Companion]) -> None:
        self._companions = tuple(companions)
        self._processes = {each.lock: find(each.lock, each.log) for each in self._companions}
        """The latest process of each companion. At first these are those of an earlier run, which may be alive."""

    async def run(self, say: Callable[[str], None]) -> None:
        """Stop the processes of an earlier run, which may have other settings, and keep this run's alive until cancelled."""
        await self.stop()
        async with asyncio.TaskGroup() as group:
            for each in self._companions:
                if each.is_wanted:
                    group.create_task(self._keep_running(each, say), name=each.title)

    async def stop(self, forced: asyncio.Event | None = None) -> None:
        """Stop all processes and wait until they have exited. Setting `forced` kills them at once."""
        running = [(process, each.stop_s) for each in self._companions if (process := self._processes[each.lock])]
        await asyncio.gather(*(_stop(process, stop_s, forced or asyncio.Event()) for process, stop_s in running))

    async def _keep_running(self, companion: Companion, say: Callable[[str], None]) -> None:
        delay_s = _FIRST_DELAY_S
        while True:
            try:
                process = self._processes[companion.lock] = await spawn(
                    [*AUTOMQ, *companion.arguments],
                    lock=companion.lock,
                    log=companion.log,
                    about={},
                    environment=companion.environment,
                )
            except OSError as error:
                cause = f"cannot start: {error}"
            else:
                await process.wait()
                cause = process.how_it_ended()
                if process.ended_at - process.mark.started_at >= QUICK_END_S:
                    delay_s = _FIRST_DELAY_S
            say(f"{companion.title}: {cause}; it restarts in {delay_s:.0f} s")
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, _DELAY_MAX_S)


async def _stop(process: LockedProcess, stop_s: float, forced: asyncio.Event) -> None:
    process.stop()
    with suppress(TimeoutError):
        async with asyncio.timeout(stop_s):
            while process.is_alive() and not forced.is_set():
                await asyncio.sleep(0.05)
    await process.kill()
