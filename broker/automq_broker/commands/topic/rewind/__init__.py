"""`automq topic rewind`."""

import click

command = click.Command("rewind")
