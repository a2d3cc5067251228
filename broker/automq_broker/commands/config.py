"""`automq config`: show each setting with its value, source and description."""

import dataclasses
import json
from fnmatch import fnmatchcase

import click

from automq_broker.commands.common.data_option import refuse_missing_data
from automq_broker.commands.common.settings_options import settings_options_for_new_data
from automq_broker.contract.config_rows import ConfigRow, ConfigSource
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused
from automq_broker.settings import Settings, variable_name


@click.command(
    epilog="""\b
Examples:
  automq config                        all settings
  automq config 's3.wal.*'             some of them
  automq config --changed --config server.properties
  automq config --json | jq '.[] | select(.source != "DEFAULT")'
"""
)
@click.argument("patterns", nargs=-1, metavar="[NAME]...")
@click.option("--port", type=click.IntRange(0, 65535), help="Kafka port, as for `automq serve`.")
@click.option("--admin-port", type=click.IntRange(0, 65535), help="Admin port, as for `automq serve`.")
@click.option("--changed", is_flag=True, help="Show only settings that are set explicitly.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option("--no-check", is_flag=True, help="Do not check URIs and files, for settings of another host.")
@settings_options_for_new_data
def command(settings: Settings, patterns: tuple[str, ...], changed: bool, as_json: bool, no_check: bool) -> None:
    """Show the broker's settings and their sources.

    Shows the values that `automq serve` would use with the same options. NAME can contain the wildcards * and ?.

    It refuses the settings that `automq serve` refuses, including invalid URIs and unusable certificates or secrets. It
    opens no port, WAL or bucket; `automq bucket check` tests a bucket.
    """
    if not no_check:
        _check(settings)
    rows = [row for row in settings.describe() if _is_wanted(row, patterns, changed)]
    if as_json:
        click.echo(json.dumps([_as_json(row) for row in rows], indent=2))
        return
    for row in rows:
        click.echo(_paragraph(row))
    for key in settings.ignored:
        click.echo(f"{key.key} has no effect: {key.reason} (from {key.origin})")


def _check(settings: Settings) -> None:
    from automq_broker.assembly.validation import check_security, check_storage, refuse_up_directory  # noqa: PLC0415

    check_storage(settings)
    check_security(settings)
    refuse_missing_data()
    try:
        refuse_up_directory(settings)
    except Refused as refusal:  # only a warning: the settings are valid, and users list them beside ./data
        click.echo(f"Warning: `automq serve` would not start here: {refusal}", err=True)


def _is_wanted(row: ConfigRow, patterns: tuple[str, ...], changed: bool) -> bool:
    if changed and row.source is ConfigSource.DEFAULT:
        return False
    return not patterns or any(fnmatchcase(row.name, pattern) for pattern in patterns)


def _paragraph(row: ConfigRow) -> str:
    unit = f" {row.unit}" if row.unit else ""
    update = "at a restart" if row.is_read_only else "at any time"
    is_hidden = row.is_sensitive and row.source is not ConfigSource.DEFAULT
    value = "<hidden>" if is_hidden else printable(_or_unset(row.value))
    return (
        f"{click.style(row.name, bold=True)} = {value}{unit if value[:1].isdigit() else ''}   ({row.origin})\n"
        f"    default {_or_unset(row.default)}; allowed: {row.allowed}{f' ({row.unit})' if row.unit else ''}; "
        f"changes {update}; {variable_name(row.name)}\n"
        f"    {row.doc}"
    )


def _or_unset(value: str | None) -> str:
    return "unset" if value is None else value or '""'


def _as_json(row: ConfigRow) -> dict[str, object]:
    fields = dataclasses.asdict(row)
    fields.update(type=row.type.name, source=row.source.name)
    fields["synonyms"] = [{**synonym, "source": synonym["source"].name} for synonym in fields["synonyms"]]
    return fields
