"""`automq console`: serve the web console locally for a remote cluster."""

from pathlib import Path

import click

from automq_broker.commands.common.kafka_client import DEFAULT_BOOTSTRAP, cluster_of, command_config_option

_FILE = click.Path(exists=True, dir_okay=False)


@click.command(
    epilog="""\b
Examples:
  automq console --bootstrap-server kafka.example.com:9093 --command-config client.properties
  automq console --bootstrap-server broker-0:9092 --admin http://broker-0:9644 --token-file admin.token
"""
)
@click.option(
    "--bootstrap-server",
    "--bootstrap",
    metavar="HOST:PORT",
    default=DEFAULT_BOOTSTRAP,
    show_default=True,
    help="Comma-separated broker addresses.",
)
@command_config_option
@click.option(
    "--admin",
    "urls",
    metavar="URL",
    multiple=True,
    help="URL of a broker's admin API, needed to show load and decisions. Can be repeated.",
)
@click.option(
    "--token-file", type=click.Path(path_type=Path), help="File with the admin token (see automq.admin.token.file)."
)
@click.option("--ca-file", type=click.Path(path_type=Path), help="CA certificates for HTTPS, in PEM format.")
@click.option(
    "--schema-registry",
    metavar="URL",
    help="URL of a schema registry, to list its subjects and show records as JSON. Default: schema.registry.url in "
    "--command-config.",
)
@click.option(
    "--schema-registry-credentials-file",
    type=_FILE,
    help="File with user:password, or Bearer TOKEN, for the schema registry.",
)
@click.option("--schema-registry-ca-file", type=_FILE, help="CA certificates of the schema registry, in PEM format.")
@click.option(
    "--port", type=click.IntRange(0, 65535), default=0, help="Port to listen on at 127.0.0.1. Default: any free port."
)
def command(
    bootstrap_server: str,
    command_config: Path | None,
    urls: tuple[str, ...],
    token_file: Path | None,
    ca_file: Path | None,
    schema_registry: str | None,
    schema_registry_credentials_file: str | None,
    schema_registry_ca_file: str | None,
    port: int,
) -> None:
    """Serve the web console locally for a remote cluster.

    The console has the permissions of the user in --command-config. The printed URL contains an access key, which keeps
    other users of this machine out.
    """
    from automq_broker.commands.common.admin_client import connect  # noqa: PLC0415 - commands start fast
    from automq_broker.commands.common.schema_registry import registry_of  # noqa: PLC0415
    from automq_broker.commands.console.server import serve  # noqa: PLC0415

    registry = registry_of(schema_registry, schema_registry_credentials_file, schema_registry_ca_file, command_config)
    admin = connect(urls=urls, token_file=token_file, ca_file=ca_file, data=Path("data")) if urls else None
    serve(cluster_of(bootstrap_server, command_config), admin, registry, port)
