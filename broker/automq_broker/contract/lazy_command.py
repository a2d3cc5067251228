"""A subcommand of `automq` that can be listed without importing its module.

The broker's commands use it, and so can the entry points in the group "automq.commands".
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pkgutil import resolve_name
from typing import Any

import click


class LazyCommand(click.Command):
    """Stands for the click command at `path` ("module:attribute") in help pages, suggestions and shell completion.

    `summary` repeats the first sentence of the command's help. A test compares the two.
    """

    def __init__(self, name: str, path: str, summary: str) -> None:
        super().__init__(name, help=summary)
        self._path = path

    def load(self) -> click.Command:
        """Import and return the command."""
        is_imported = self._path.partition(":")[0] in sys.modules
        with nullcontext() if is_imported else _without_collections():
            command: click.Command = resolve_name(self._path)
        command.name = self.name
        return command

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        """Return a context of the imported command. click runs and completes the command that a context names."""
        return self.load().make_context(info_name, args, parent, **extra)


def loaded(command: click.Command) -> click.Command:
    """Return the command itself, or the one that it stands for."""
    return command.load() if isinstance(command, LazyCommand) else command


@contextmanager
def _without_collections() -> Iterator[None]:
    """Keep the garbage collector from searching the objects that an import creates, almost none of which are garbage."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if not gc.get_freeze_count():  # objects that the program has frozen stay frozen
            gc.freeze()
            gc.unfreeze()  # into the oldest generation
        if was_enabled:
            gc.enable()
