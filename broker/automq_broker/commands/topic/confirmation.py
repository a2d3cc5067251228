"""The question that commands ask before they delete records or offsets."""

import sys

import click

from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused


def confirm(action: str, yes: bool) -> None:
    """Ask for confirmation unless `yes` is set. Raises Refused if stdin is not a terminal, or click.Abort."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise Refused(f"this would {action}: confirm with --yes")
    click.confirm(f"This will {printable(action)}. Continue?", abort=True)
