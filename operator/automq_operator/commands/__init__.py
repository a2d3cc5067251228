"""The subcommands that the operator's package adds to `automq`, through the entry point group "automq.commands"."""

import click
from automq_broker.contract.lazy_command import LazyCommand


def commands() -> list[click.Command]:
    """Return the subcommands. pyproject.toml names this function as an entry point."""
    return [LazyCommand("up", f"{__name__}.up:command", "Run a multi-broker cluster on this machine.")]
