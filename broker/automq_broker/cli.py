"""The `automq` command: finds subcommands and turns every outcome into an exit code and at most one error line.

A subcommand is imported only when it is run. Other distributions add subcommands through entry points in the group
"automq.commands", which are functions that return click commands.
"""

import contextlib
import errno
import gc
import logging
import os
import sys
import threading
import traceback
from collections.abc import Sequence
from functools import cache

import click

from automq_broker import commands as own
from automq_broker.adapters.process.nonblocking_output import install_nonblocking_output, wait_for_last_errors
from automq_broker.commands.common.kafka_client import NEVER_DESTROYED
from automq_broker.commands.common.suggestions import similar_command, usage_hint
from automq_broker.contract import release
from automq_broker.contract.lazy_command import LazyCommand
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import AutomqError, Bug

OK, REFUSED, USAGE, BUG, INTERRUPTED, PIPE_CLOSED = 0, 1, 2, 70, 130, 141

ENTRY_POINTS = "automq.commands"
_FILESYSTEM_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES)
"""Filesystem errors that are reported as ordinary failures, never as bugs."""
_SERVING = ("serve", "up", "relay")
"""Commands whose output is a log, so a stalled reader must not block them. The output of other commands is their result."""


class Commands(click.Group):
    """A click group that looks for the commands of other distributions only if its own commands do not suffice."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return all subcommand names, sorted."""
        return sorted({*self.commands, *_others()})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a subcommand, or None if it does not exist."""
        return self.commands.get(cmd_name) or _others().get(cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the subcommands with whole summaries, which click would cut off at the terminal's width."""
        found = ((name, self.get_command(ctx, name)) for name in self.list_commands(ctx))
        rows = [(name, each.get_short_help_str(sys.maxsize)) for name, each in found if each and not each.hidden]
        with formatter.section("Commands"):
            formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a subcommand. On failure, suggest a similar name, also for the names of Kafka's scripts."""
        is_unknown = not ctx.resilient_parsing and self.get_command(ctx, args[0]) is None
        if is_unknown and (meant := similar_command(args[0], self.list_commands(ctx))):
            ctx.fail(f"No such command {args[0]!r}. Did you mean {meant!r}?")
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> object:
        """Run the subcommand. Exit with PIPE_CLOSED on a broken pipe, for which click would use status 1."""
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            sys.exit(PIPE_CLOSED)


def commands() -> list[click.Command]:
    """Return the broker's own subcommands. pyproject.toml names this function as an entry point."""
    return [
        LazyCommand(name, f"{own.__name__}.{name.replace('-', '_')}:command", summary)
        for name, summary in own.SUMMARIES.items()
    ]


@cache
def _others() -> dict[str, click.Command]:
    from importlib.metadata import entry_points  # noqa: PLC0415 - commands start fast

    found: dict[str, click.Command] = {}
    for point in entry_points(group=ENTRY_POINTS):
        if point.module != __name__:
            found.update((command.name or point.name, command) for command in point.load()())
    return found


@click.command(
    cls=Commands,
    commands=commands(),
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="""\b
Examples:
  automq serve                 run a broker on 127.0.0.1:9092, with data in ./data
  automq config                show each setting with its value and source
  automq COMMAND --help        show the help of one command
""",
)
@click.version_option(release.NUMBER, prog_name="automq")
def automq() -> None:
    """Run and manage a Kafka-compatible broker that stores its data in S3."""
    if click.get_current_context().invoked_subcommand in _SERVING:
        install_nonblocking_output()


def run(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code. Expected failures print one line to stderr, not a traceback."""
    try:
        code = automq.main(args=list(arguments), prog_name="automq", standalone_mode=False)
    except BaseException as end:  # noqa: BLE001 - top level: every exception maps to an exit code
        return exit_code(end)
    return code if isinstance(code, int) else OK  # click returns the code of its own Exit exception


def exit_code(end: BaseException) -> int:
    """Print the message for an exception, if it has one, and return the process's exit code."""
    code = BUG
    match end:
        case SystemExit() if isinstance(end.__context__, BrokenPipeError):  # rich turns a broken pipe into exit code 1
            code = _stop_writing()
        case SystemExit():
            code = end.code if isinstance(end.code, int) else _refuse(str(end.code)) if end.code else OK
        case click.exceptions.Exit():
            code = end.exit_code
        case click.UsageError():
            end.show()
            if hint := usage_hint(end):
                click.echo(hint, err=True)
            code = USAGE
        case click.ClickException():
            _refuse(end.format_message())
            code = end.exit_code
        case BrokenPipeError():
            code = _stop_writing()
        case OSError() if end.errno in _FILESYSTEM_ERRORS:
            code = _refuse(f"{end.filename}: {end.strerror}" if end.filename else str(end.strerror))
        case click.Abort() | KeyboardInterrupt():
            code = INTERRUPTED
        case ModuleNotFoundError(name=str(name)) if not name.startswith("automq_"):  # installed without an extra
            code = _refuse(f"{name} is not installed: run pip install '.[broker,clients,operator]' in the checkout")
        case AutomqError() if not isinstance(end, Bug):
            code = _refuse(str(end) or type(end).__name__)
        case _:
            traceback.print_exception(end)
    return code


def _refuse(message: str) -> int:
    print(f"automq: {printable(' '.join(message.splitlines()))}", file=sys.stderr)
    return REFUSED


def _stop_writing() -> int:
    """Handle a reader that has exited, as `head` does: discard further output, so that the final flush is silent too."""
    _discard(sys.stdout.fileno())
    return PIPE_CLOSED


def _discard(descriptor: int) -> None:
    os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)


def leave(code: int) -> None:
    """Flush all output and exit with `code`.

    Normal interpreter shutdown is skipped in three cases. After obstore has run, shutdown can abort in obstore's
    runtime threads. The destructor of a librdkafka client can block forever after a broker has died. While another
    thread is alive, shutdown waits for it, and a hung disk can block a thread forever.
    """
    logging.shutdown()
    for stream in filter(None, (sys.stdout, sys.stderr)):  # None after the shell's >&-
        try:
            stream.flush()
        except ValueError:  # closed
            continue
        except OSError:  # a write has already failed; Python would retry it and change the exit code
            _discard(stream.fileno())
    if code in (REFUSED, USAGE, BUG):
        with contextlib.suppress(KeyboardInterrupt):
            wait_for_last_errors()
    if "obstore" in sys.modules or NEVER_DESTROYED or threading.active_count() > 1:
        os._exit(code)
    gc.freeze()  # COST: the shutdown would search all modules for garbage several times
    sys.exit(code)
