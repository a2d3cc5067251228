"""Hints for mistyped command lines, including those written for Kafka's own scripts."""

from collections.abc import Mapping, Sequence
from difflib import get_close_matches

import click

_COMMANDS = {
    "start": "serve",
    "server-start": "serve",
    "console-producer": "produce",
    "console-consumer": "consume",
    "consumer-groups": "group",
    "delete-records": "topic",
    "reassign-partitions": "topic",
    "client-metrics": "cluster",
}
_OPTIONS = {
    "--override": "--set",
    "--broker-list": "--bootstrap-server",
    "--producer.config": "--command-config",
    "--consumer.config": "--command-config",
}


def similar_command(name: str, known: Sequence[str]) -> str | None:
    """Return the command that was probably meant, such as `topic` for `topics` or `kafka-topics.sh`."""
    name = name.removeprefix("kafka-").removesuffix(".sh")
    return next(iter(get_close_matches(_COMMANDS.get(name, name), known, n=1, cutoff=0.75)), None)


def usage_hint(error: click.UsageError) -> str | None:
    """Return a hint to show below a usage error, or None."""
    if error.ctx is None:
        return None
    command, path = error.ctx.command, error.ctx.command_path
    options = {name: each.metavar for each in command.params for name in each.opts}
    if isinstance(error, click.NoSuchOption):
        if hint := _kafka_option_hint(error.option_name, error.ctx, options):
            return hint
        # A broker's error message names this option of `serve`
        if error.option_name == "--accept-wal-loss" and "--brokers" in options:
            return (
                f"For one run, and each broker N whose log is lost for good: {path} --set N:automq.accept.wal.loss=true"
            )
        action = error.option_name.removeprefix("--")
        if isinstance(command, click.Group) and action in command.list_commands(error.ctx):
            return f"{action} is a command here: {path} {action}"
    elif options.get("--config") == "FILE" and "unexpected extra argument" in error.message:
        return f"A properties file is given with --config: {path} --config FILE"
    return None


def _kafka_option_hint(name: str, context: click.Context, options: Mapping[str, str | None]) -> str | None:
    """Return what replaces an option of Kafka's scripts in this command, or None."""
    path = context.command_path
    if (ours := _OPTIONS.get(name, "")) in options:
        return f"Kafka's {name} is {ours} here: {path} {ours} {options[ours]}"
    is_topic_command = context.parent is not None and context.parent.info_name == "topic"
    if name == "--topic" and ("topic" in options or (is_topic_command and options.keys() & {"name", "names"})):
        return f"The topic is an argument here: {path} TOPIC"
    return None
