"""Connection options and output helpers shared by the `automq cluster` subcommands."""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

import click

from automq_broker.commands.common.admin_client import connect
from automq_broker.commands.common.admin_options import with_admin_client
from automq_broker.commands.common.output import console, echo, printable_json
from automq_broker.contract import admin
from automq_broker.contract.terminal import printable

if TYPE_CHECKING:
    from rich.table import Table

DEGRADED = 3
"""Exit code if a broker is missing, a WAL is being recovered, a partition is moving, or a deletion was held back."""


def client_options(run: Callable[..., None]) -> Callable[..., None]:
    """Add the admin API options and --json to a command, which receives `client` and `as_json`."""
    return with_admin_client(run, connect, "Data directory of `automq up`.")


def show(answer: admin.Answer, as_json: bool, *lines: Any) -> None:
    """Print the response as JSON, or else print the given lines and tables."""
    if as_json:
        click.echo(printable_json(answer.model_dump_json(indent=2)))
        return
    for line in lines:
        if isinstance(line, str):
            echo(line)
        else:
            console().print(line)


def table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> "Table":
    """Return a borderless table with the given columns and rows."""
    from rich.table import Table  # noqa: PLC0415 - commands start fast
    from rich.text import Text  # noqa: PLC0415

    made = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        made.add_column(column, overflow="fold")
    for row in rows:
        made.add_row(*(cell if isinstance(cell, Text) else printable(str(cell)) for cell in row))
    return made
