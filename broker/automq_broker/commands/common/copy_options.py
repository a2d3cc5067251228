"""Checks the options that `automq backup` and `automq restore` share: --from, --to and --point."""

import click

from automq_broker.contract.private_files import make_private_directory
from automq_broker.kernel.errors import Refused


def check_point(_context: click.Context, _option: click.Parameter, value: str | None) -> str | None:
    """Accept a point's number or `latest`, as the callback of a click option."""
    if value not in (None, "latest") and not (value.isascii() and value.isdecimal() and int(value)):
        raise click.BadParameter("give a point's number, or latest")
    return value


def place(uri: str) -> str:
    """Return a bucket URI without its options, which may differ between two runs."""
    from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri  # noqa: PLC0415 - commands start fast

    location = parse_bucket_uri(uri)
    if isinstance(location, DirectoryLocation):
        return str(location.path.resolve())
    return uri.partition("?")[0].rpartition("@")[2].strip().rstrip("/")


def check_directory(option: str, uri: str, *, is_created: bool = False) -> None:
    """Refuse a local directory that does not exist. A missing parent is not created: it may be an unmounted volume."""
    from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri  # noqa: PLC0415

    if isinstance(location := parse_bucket_uri(uri), DirectoryLocation) and not location.path.is_dir():
        if not is_created or not location.path.parent.is_dir() or location.path.is_file():
            raise Refused(f"{option}: there is no directory {location.path}")
        make_private_directory(location.path)
