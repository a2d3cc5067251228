"""Finds the options of all commands."""

import click
from automq_broker.contract.lazy_command import loaded


def options_below(command):
    command = loaded(command)
    yield from command.params
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from options_below(command.get_command(context, name))
