"""The options of the commands that change configs."""

import click

set_option = click.option("--set", "sets", multiple=True, metavar="KEY=VALUE", help="Set a config. Can be repeated.")
delete_option = click.option(
    "--delete", "deletes", multiple=True, metavar="KEY", help="Reset a config to its default. Can be repeated."
)
