"""Runs a relay process beside each broker of `automq up`, and restarts a relay that exits.

Relays are not part of the reconcile loop: they hold no records, and clients connect directly while one is down.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from automq_operator.platforms.local.layout import Layout
from automq_operator.platforms.local.processes import AUTOMQ, QUICK_END_S, LockedProcess, find, spawn

_FIRST_DELAY_S: Final = 1.0
_DELAY_MAX_S: Final = 30.0
_STOP_S: Final = 6.0
"""Seconds after which a stopping relay is killed. It needs up to five."""


class Relays:
    """The relay processes of one `automq up` run."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        folders = {node_id: layout.broker(node_id) for node_id in (*layout.ports, *layout.left_out)}
        found = {node_id: find(each / "relay.lock", each / "relay.log") for node_id, each in folders.items()}
        self._processes = {node_id: each for node_id, each in found.items() if each is not None}
        """The latest process of each relay. At first these are those of an earlier run, which may be alive."""

    async def run(self, say: Callable[[str], None]) -> None:
        """Stop the relays of an earlier run, which may have other settings, and keep this run's alive until cancelled."""
        await self.stop()
        async with asyncio.TaskGroup() as group:
            for node_id in self._layout.ports if self._layout.has_relays else ():
                group.create_task(self._keep_running(node_id, say), name=f"relay {node_id}")

    async def stop(self) -> None:
        """Stop all relays and wait until they have exited."""
        await asyncio.gather(*map(_stop, self._processes.values()))

    async def _keep_running(self, node_id: int, say: Callable[[str], None]) -> None:
        folder, delay_s = self._layout.broker(node_id), _FIRST_DELAY_S
        while True:
            try:
                process = self._processes[node_id] = await spawn(
                    [*AUTOMQ, "relay", "--config", str(self._layout.properties_file(node_id))],
                    lock=folder / "relay.lock",
                    log=folder / "relay.log",
                    about={},
                    environment=self._layout.environment(node_id),
                )
            except OSError as error:
                cause = f"cannot start: {error}"
            else:
                await process.wait()
                cause = process.how_it_ended()
                if process.ended_at - process.mark.started_at >= QUICK_END_S:
                    delay_s = _FIRST_DELAY_S
            say(f"relay {node_id}: {cause}; it restarts in {delay_s:.0f} s")
            await asyncio.sleep(delay_s)
            delay_s = min(2 * delay_s, _DELAY_MAX_S)


async def _stop(process: LockedProcess) -> None:
    process.stop()
    with suppress(TimeoutError):
        async with asyncio.timeout(_STOP_S):
            await process.wait()
    await process.kill()
