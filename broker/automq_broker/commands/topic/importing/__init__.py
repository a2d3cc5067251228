"""`automq topic import`."""

import click

command = click.Command("import")
