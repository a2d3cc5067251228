"""Output helpers for commands: tables, JSON, progress bars, prompts, and formatting of sizes and times.

Whatever they print may contain names that clients chose, so they escape control characters and interpret no markup.
"""

import json
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, Protocol

import click

from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.times import utc_text

if TYPE_CHECKING:
    from rich.console import Console

_PIPED_WIDTH = 160
_WRAPPED_ROWS_MAX = 200
"""A longer table is not fitted to the terminal, because rich needs up to a millisecond for each row."""
_LINE_EVERY_S = 10.0
_UNITS = ("KiB", "MiB", "GiB", "TiB", "PiB")


class Bar(Protocol):
    """The interface of a command's progress bar.

    Amounts are bytes unless the bar was created with another unit.
    """

    def total(self, amount: float | None) -> None:
        """Set the total amount of work, or None if it is not known yet."""

    def advance(self, amount: float, doing: str = "") -> None:
        """Add `amount` to the completed work. `doing` replaces the bar's label."""


class _Silent:
    """A progress bar that prints nothing, for commands whose progress is hidden or whose stderr is not a terminal."""

    def total(self, amount: float | None) -> None:
        """Do nothing."""

    def advance(self, amount: float, doing: str = "") -> None:
        """Do nothing."""


@contextmanager
def progress(doing: str, *, is_shown: bool = True, unit_is_bytes: bool = True) -> Iterator[Bar]:
    """Show a progress bar with amount, speed and remaining time on stderr, if stderr is a terminal."""
    if not is_shown or not sys.stderr.isatty():
        yield _Silent()
        return
    from rich.console import Console  # noqa: PLC0415 - rich is 60 ms that `automq --help` need not pay
    from rich.progress import (  # noqa: PLC0415
        BarColumn,
        DownloadColumn,
        MofNCompleteColumn,
        Progress,
        TextColumn,
        TimeRemainingColumn,
        TransferSpeedColumn,
    )

    amounts = [DownloadColumn(binary_units=True), TransferSpeedColumn()] if unit_is_bytes else [MofNCompleteColumn()]
    columns = [TextColumn("{task.description}", markup=False), BarColumn(), *amounts, TimeRemainingColumn()]
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task(printable(doing), total=None)

        class Shown:
            def total(self, amount: float | None) -> None:
                bar.update(task, total=amount)

            def advance(self, amount: float, doing: str = "") -> None:
                bar.update(task, advance=amount, description=printable(doing) or None)

        yield Shown()


class _ProgressLines:
    """Prints the progress as occasional lines, for a log."""

    def __init__(self) -> None:
        self._total = self._done = 0.0
        self._printed_s = time.monotonic()

    def total(self, amount: float | None) -> None:
        """See `Bar.total`."""
        self._total = amount or 0

    def advance(self, amount: float, doing: str = "") -> None:
        """See `Bar.advance`."""
        self._done += amount
        if (now := time.monotonic()) >= self._printed_s + _LINE_EVERY_S:
            self._printed_s = now
            click.echo(f"{size_text(self._done)} of {size_text(self._total)} copied or checked", err=True)


@contextmanager
def copy_progress() -> Iterator[Bar]:
    """Show the progress of a copy on stderr: as a bar on a terminal, and otherwise as occasional lines."""
    with progress("copying") as bar:
        yield bar if sys.stderr.isatty() else _ProgressLines()


def echo(*lines: str, err: bool = False) -> None:
    """Print each argument as exactly one line, on stderr if `err` is set. Without arguments, print an empty line."""
    click.echo("\n".join(map(printable, lines)), err=err)


def print_table(title: str, columns: Sequence[str], rows: Iterable[Iterable[object]]) -> None:
    """Print a table. Columns whose name ends in a space are right-aligned, for numbers."""
    cells = [["" if cell is None else printable(str(cell)) for cell in row] for row in rows]
    if len(cells) > _WRAPPED_ROWS_MAX:
        _print_long_table(title, columns, cells)
        return
    from rich import box  # noqa: PLC0415
    from rich.table import Table  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    table = Table(
        title=Text(printable(title), style="table.title") if title else None,
        title_justify="left",
        box=box.SIMPLE_HEAD,
        show_edge=False,
        pad_edge=False,
    )
    for name in columns:
        table.add_column(name.rstrip(), justify="right" if name.endswith(" ") else "left", overflow="fold")
    for row in cells:
        table.add_row(*map(Text, row))
    console().print(table)
    click.echo()


def _print_long_table(title: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    from rich.cells import cell_len  # noqa: PLC0415

    def width_of(cell: str) -> int:
        return len(cell) if cell.isascii() else cell_len(cell)

    def line(row: Sequence[str]) -> str:
        padded = []
        for name, width, cell in zip(columns, widths, row, strict=False):
            space = " " * (width - width_of(cell))
            padded.append(space + cell if name.endswith(" ") else cell + space)
        return "   ".join(padded).rstrip()

    head = [name.rstrip() for name in columns]
    widths = [max(map(width_of, column)) for column in zip_longest(head, *rows, fillvalue="")]
    rule = ("─" if (sys.stdout.encoding or "utf-8").lower().startswith("utf") else "-") * (
        sum(widths) + 3 * (len(widths) - 1)
    )
    click.echo("\n".join([*filter(None, [printable(title)]), line(head), rule, *map(line, rows), ""]))


def console(*, is_error: bool = False) -> "Console":
    """Return a rich console as wide as the terminal, or wide enough to avoid wrapping if the output is piped."""
    from rich.console import Console  # noqa: PLC0415

    stream = sys.stderr if is_error else sys.stdout
    width = None if stream.isatty() else _PIPED_WIDTH
    return Console(stderr=is_error, width=width, highlight=False, markup=False, emoji=False)


def confirm(question: str) -> None:
    """Ask for confirmation on stderr, for a command with --yes. Raises click.Abort on "no", and Refused at end of input."""
    try:
        click.confirm(printable(question), abort=True, err=True)
    except click.Abort as end:
        if not isinstance(end.__context__, EOFError):
            raise
        click.echo(err=True)
        raise Refused("no confirmation was given, so nothing was changed: use --yes to skip the question") from end


def print_json(value: Any, *, is_line: bool = False) -> None:
    """Print JSON, indented or (with `is_line`) on a single line."""
    click.echo(printable_json(json.dumps(value, indent=None if is_line else 2, ensure_ascii=False)))


def printable_json(document: str) -> str:
    """Return the same JSON document without the control characters that JSON allows in strings, such as U+009B."""
    if document.replace("\n", "").isprintable():
        return document
    return "".join(each if each.isprintable() or each == "\n" else json.dumps(each)[1:-1] for each in document)


def counted(count: int, noun: str) -> str:
    """Format a count with its noun: `1 topic`, `2 topics`, `2 batches`."""
    return f"{count} {noun}" + ("" if count == 1 else "es" if noun.endswith("ch") else "s")


def size_text(size_bytes: float) -> str:
    """Format a byte count: `1536` becomes `1.5 KiB`."""
    if size_bytes < 1024:
        return f"{size_bytes:.0f} B"
    for unit in _UNITS:
        size_bytes /= 1024
        if size_bytes < 1024 or unit == _UNITS[-1]:
            break
    return f"{size_bytes:.1f} {unit}"


def time_text(time_ms: int) -> str:
    """Format epoch milliseconds as UTC. Returns `-` for a negative value, and the plain number if it is out of range."""
    if time_ms < 0:
        return "-"
    try:
        return utc_text(time_ms)
    except (OverflowError, ValueError, OSError):
        return f"{time_ms} ms"


def age_text(age_ms: float) -> str:
    """Format a duration with its two largest units: `93784000` becomes `1 d 2 h`."""
    rest = max(0, int(age_ms // 1000))
    parts: list[str] = []
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min"), (1, "s")):
        count, rest = divmod(rest, size)
        if count or (unit == "s" and not parts):
            parts.append(f"{count} {unit}")
    return " ".join(parts[:2])
