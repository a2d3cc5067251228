"""Waits for a set of tasks, and cancels the rest when one fails."""

import asyncio
from collections.abc import Sequence


async def gather_or_cancel(tasks: Sequence["asyncio.Task[object]"]) -> None:
    """Wait for all tasks. On the first error, cancel the others and raise it.

    A TaskGroup is not used because it can raise a task's error in place of the cancellation at shutdown.
    """
    if not tasks:
        return
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    try:
        for task in tasks:
            if not task.cancelled():
                task.result()
    finally:
        del tasks, task  # COST: the error refers to this frame, so the tasks would keep their buffers in a cycle
