"""The options shared by all commands that load broker settings: --data, --bucket, --wal, --config and --set."""

import os
import re
from collections.abc import Callable, Mapping
from functools import wraps
from itertools import chain
from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.data_option import refuse_missing_data
from automq_broker.commands.common.output import echo
from automq_broker.settings import CONFIG_FILE_VARIABLE, ConfiguredValue, Settings, from_assignments, load_settings

# For each option: the setting that it sets, and the format of the value.
_SHORTHANDS: dict[str, tuple[str, str]] = {
    "data": ("automq.data.dir", "{}"),
    "port": ("listeners", "PLAINTEXT://127.0.0.1:{}"),
    "admin_port": ("admin.listener", "127.0.0.1:{}"),
    "bucket": ("s3.data.buckets", "{}"),
    "wal": ("s3.wal.path", "{}"),
    "accept_wal_loss": ("automq.accept.wal.loss", "{}"),
    "node": ("node.id", "{}"),
}

_BARE_BUCKET_NAME = re.compile(
    r"(-?\d+@)?(?P<path>(?P<arn>arn:aws[a-z-]*:s3:::)?(?P<name>[a-z0-9][a-z0-9.-]{1,61}[a-z0-9])(?P<rest>([/?].*)?))"
)
"""Matches an S3 bucket name or ARN without s3://, with an optional prefix or query."""
_PATH_SUFFIXES = (".dir", ".file", ".location", ".path", ".bucket", ".buckets")
"""The endings of the settings whose value is a path or a URI."""


def settings_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the settings options to a command, which receives `settings` instead. May raise Refused.

    A given --data must exist.
    """

    @wraps(command)
    def with_existing_data(**options: Any) -> Any:
        refuse_missing_data()
        return command(**options)

    return settings_options_for_new_data(with_existing_data)


def settings_options_for_new_data(command: Callable[..., Any]) -> Callable[..., Any]:
    """Like `settings_options`, for a command that creates the data directory if it is missing."""

    @click.option("--data", metavar="DIR", help="Directory for the local bucket and the WAL [automq.data.dir].")
    @click.option("--bucket", metavar="URI", help="An s3://, az:// or gs:// URI, or a directory [s3.data.buckets].")
    @click.option("--wal", metavar="URI", help="Location of the write-ahead log [s3.wal.path].")
    @click.option("--config", metavar="FILE", type=click.Path(path_type=Path), help="Java properties file.")
    @click.option(
        "--set", "assignments", metavar="KEY=VALUE", multiple=True, help="Override any setting. Can be repeated."
    )
    @wraps(command)
    def with_settings(*, config: Path | None, assignments: tuple[str, ...], **options: Any) -> Any:
        shorthands = {name: options.pop(name) for name in list(options) if name in _SHORTHANDS}
        settings = settings_from(config, shorthands, assignments)
        warn_about_bare_bucket_name(settings.bucket_uri)
        _warn_about_quotes_and_comments(settings)
        return command(settings=settings, **options)

    return with_settings


def warn_about_bare_bucket_name(uri: str) -> None:
    """Warn if a relative path was probably meant as an S3 bucket. Paths below an existing directory get no warning."""
    found = _BARE_BUCKET_NAME.fullmatch(uri.strip())
    if found is None or ("/" in found["rest"].partition("?")[0] and os.path.isdir(found["name"])):
        return
    path = found["path"].partition("?")[0]  # a query may hold credentials
    echo(
        f"Warning: the bucket {path} is a local directory in {Path.cwd()}, not an S3 bucket. "
        f"For S3 write s3://{path.removeprefix(found['arn'] or '')}; for a directory, ./{path} avoids this warning.",
        err=True,
    )


def _warn_about_quotes_and_comments(settings: Settings) -> None:
    """Warn if a path has quotes or a trailing comment, which a properties file does not remove.

    The value is not shown, because a URI may hold credentials.
    """
    configured = [*settings.given.settings.values(), *(each.values() for each in settings.given.per_listener.values())]
    for given in chain.from_iterable(configured):
        if not given.key.endswith(_PATH_SUFFIXES):
            continue
        where = f"Warning: {given.key} (from {given.origin})"
        if given.value.lstrip().startswith(('"', "'")):
            echo(f"{where} starts with a quote, which becomes part of the value. Remove the quotes.", err=True)
        if re.search(r"\s#", given.value):
            echo(f"{where} includes the text after #. A comment needs a line of its own.", err=True)


def settings_from(config: Path | None, shorthands: Mapping[str, Any], assignments: tuple[str, ...]) -> Settings:
    """Load settings from the file, the environment and the options.

    `shorthands` maps option names to values. May raise Refused.
    """
    given = []
    for name, value in shorthands.items():
        if value is None or value is False:
            continue
        key, pattern = _SHORTHANDS[name]
        text = "true" if value is True else str(value)
        given.append(ConfiguredValue(key=key, value=pattern.format(text), origin=f"--{name.replace('_', '-')}"))
    named = os.environ.get(CONFIG_FILE_VARIABLE)
    return load_settings(
        config_file=config or (Path(named) if named else None),
        environment=os.environ,
        flags=[*given, *from_assignments(assignments)],
    )
