"""The options with which commands find and call the admin API."""

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.data_option import refuse_missing_data


def with_admin_client(
    run: Callable[..., None], make_client: Callable[..., object], data_help: str
) -> Callable[..., None]:
    """Add the admin API options and --json to a command, which receives `client` and `as_json`."""

    @click.option("--admin", "urls", metavar="URL", multiple=True, help="URL of a broker's admin API. Can be repeated.")
    @click.option(
        "--token-file", type=click.Path(path_type=Path), help="File with the admin token (see automq.admin.token.file)."
    )
    @click.option("--ca-file", type=click.Path(path_type=Path), help="CA certificates for HTTPS, in PEM format.")
    @click.option(
        "--data",
        type=click.Path(path_type=Path),
        default=Path("data"),
        show_default=True,
        help=data_help,
    )
    @click.option("--json", "as_json", is_flag=True, help="Print JSON.")
    @wraps(run)
    def with_client(
        *, urls: tuple[str, ...], token_file: Path | None, ca_file: Path | None, data: Path, **options: Any
    ) -> None:
        refuse_missing_data()
        run(client=make_client(urls=urls, token_file=token_file, ca_file=ca_file, data=data), **options)

    return with_client
