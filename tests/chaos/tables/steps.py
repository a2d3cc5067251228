"""Observes the steps of a table's writer from outside, so that a fault can be timed to one of them."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path


class Step(StrEnum):
    """What a writer is seen to do. Upkeep also uploads and commits, when it joins files or expires snapshots."""

    UPLOAD = "upload"
    MANIFEST = "manifest"
    COMMIT = "commit"
    DELETION = "deletion"


def step_of_new_file(name: str) -> Step | None:
    """Return the step that creates a file of this name."""
    steps = {".parquet": Step.UPLOAD, ".avro": Step.MANIFEST, ".metadata.json": Step.COMMIT}
    return next((step for suffix, step in steps.items() if name.endswith(suffix)), None)


class Trigger:
    """Calls `action` once, in the observer's thread, at the first `step` after `skipped` others of its kind."""

    def __init__(self, step: Step, skipped: int, action: Callable[[], None]) -> None:
        self.fired = threading.Event()
        self._step = step
        self._skipped = skipped
        self._action = action
        self._lock = threading.Lock()

    def observe(self, step: Step | None) -> None:
        with self._lock:
            if step is self._step:
                if self._skipped == 0:
                    self._action()
                    self.fired.set()
                self._skipped -= 1


@contextmanager
def watching(directory: Path, trigger: Trigger) -> Iterator[None]:
    """Tell the trigger about the files that appear below a directory or leave it, within a few milliseconds."""
    is_over = threading.Event()

    def names() -> set[str]:
        return {name for _, _, files in os.walk(directory) for name in files}

    def watch() -> None:
        before = names()
        while not is_over.wait(0.002):
            now = names()
            for name in now - before:
                trigger.observe(step_of_new_file(name))
            # Each commit removes an old metadata file. Only upkeep removes the others.
            if any(name.endswith((".parquet", ".avro")) for name in before - now):
                trigger.observe(Step.DELETION)
            before = now

    thread = threading.Thread(target=watch, name="watcher")
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
