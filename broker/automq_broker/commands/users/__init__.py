"""`automq users`: manage SCRAM users.

It also works offline, to create the first user before any client can authenticate.
"""

import secrets
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from automq_broker.commands.common.bucket_access import run_offline
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.common.settings_options import settings_options, settings_options_for_new_data
from automq_broker.commands.common.wal_location import with_bucket_of_up
from automq_broker.commands.users import online
from automq_broker.commands.users.online import brokers_option
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.text import decode_text, read_text
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.security import scram
from automq_broker.security.credentials import (
    Credentials,
    CredentialSummary,
    Deletion,
    Upsertion,
    plan_alterations,
    salt_of,
)
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.commands.common.kafka_client import Cluster
    from automq_broker.controller.node import MetadataNode

_MECHANISMS = {each.name: each for each in scram.MECHANISMS}
_mechanism = click.option(
    "--mechanism",
    type=click.Choice(list(_MECHANISMS), case_sensitive=False),
    default=scram.SCRAM_SHA_512.name,
    show_default=True,
    help="SCRAM mechanism of the credential.",
)


@click.group(
    epilog="""\b
Examples:
  automq users add admin
  automq users add admin --bucket 's3://my-bucket?region=eu-central-1' --password-file /run/secrets/admin
  automq users add alice --bootstrap-server localhost:9093 --command-config admin.properties
"""
)
def command() -> None:
    """Create, list and delete SCRAM users.

    A SCRAM listener admits no client until a user exists, so create the first user before the brokers first start.
    While brokers are running, use --bootstrap-server.
    """


@command.command(
    epilog="""\b
Examples:
  automq users add admin
  automq users add admin --password-file /run/secrets/admin --mechanism SCRAM-SHA-256
"""
)
@click.argument("name")
@_mechanism
@click.option(
    "--password-file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File with the password. Default: prompt for it, or read it from standard input.",
)
@click.option(
    "--iterations",
    type=click.IntRange(scram.ITERATIONS_MIN, scram.ITERATIONS_MAX),
    default=scram.ITERATIONS_MIN,
    show_default=True,
    help="SCRAM iteration count. More iterations make password guessing slower.",
)
@brokers_option
@settings_options_for_new_data
def add(
    settings: Settings,
    cluster: "Cluster | None",
    name: str,
    mechanism: str,
    password_file: Path | None,
    iterations: int,
) -> None:
    """Create a user, or change its password.

    The password itself is not stored.
    """
    _check_is_no_principal(name)
    chosen, password = _MECHANISMS[mechanism], _password(password_file)
    if cluster is None:
        salt = salt_of(secrets.token_bytes(32))
        salted = scram.salted(chosen, password, salt, iterations)
        change_request = Upsertion(
            user=name, mechanism=chosen.number, iterations=iterations, salt=salt, salted_password=salted
        )
        run_offline(_change(settings, change_request))
    else:
        online.add(cluster, name, chosen, iterations, password)
    echo(f"user {name} can log in by {chosen.name}")


@command.command(
    epilog="""\b
Examples:
  automq users delete bob
"""
)
@click.argument("name")
@_mechanism
@brokers_option
@settings_options
def delete(settings: Settings, cluster: "Cluster | None", name: str, mechanism: str) -> None:
    """Delete a user's SCRAM credential."""
    if cluster is None:
        run_offline(_change(settings, Deletion(user=name, mechanism=_MECHANISMS[mechanism].number)))
    else:
        online.delete(cluster, name, _MECHANISMS[mechanism])
    echo(f"user {name} can no longer log in by {mechanism}")


@command.command(
    "list",
    epilog="""\b
Examples:
  automq users list --data /var/lib/automq
""",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@brokers_option
@settings_options
def list_all(settings: Settings, cluster: "Cluster | None", as_json: bool) -> None:
    """List all users. Also works while brokers are running."""
    found = run_offline(_users(settings)) if cluster is None else online.list_all(cluster)
    if as_json:
        print_json(
            [{"user": each.user, "mechanism": each.mechanism.name, "iterations": each.iterations} for each in found]
        )
        return
    rows = ((each.user, each.mechanism.name, each.iterations) for each in found)
    print_table(f"users ({len(found)})", ("user", "mechanism", "iterations "), rows)


def _check_is_no_principal(name: str) -> None:
    """Reject a name such as User:alice. Its principal would be User:User:alice, which the intended ACLs do not match."""
    kind, _, bare = name.partition(":")
    if kind.lower() == "user" and bare:
        command_line = shell_command("automq users add", bare)
        raise Refused(f"{name} is how ACLs and super.users name a user; give the name alone: {command_line}")


def _password(path: Path | None) -> str:
    """Read the password from a file, a prompt or a pipe, without the trailing line break."""
    if path is None and sys.stdin.isatty():
        text = str(click.prompt("Password", hide_input=True, confirmation_prompt=True))
    else:
        name = str(path or "standard input")
        try:
            text = read_text(path) if path else decode_text(sys.stdin.buffer.readline(), name)
        except OSError as error:
            raise Refused(f"cannot read the password in {name}: {error.strerror}") from error
    password = text.rstrip("\r\n")
    if not password:
        raise Refused("the password is empty")
    return password


async def _change(settings: Settings, change_request: Upsertion | Deletion) -> None:
    from automq_broker.adapters.missing_bucket import refuse_absent_directory  # noqa: PLC0415
    from automq_broker.assembly.offline_metadata import metadata_without_brokers  # noqa: PLC0415 - commands start fast

    meant = with_bucket_of_up(settings)
    if meant.bucket_uri != settings.bucket_uri:
        refuse_absent_directory(meant.bucket_uri)
    async with metadata_without_brokers(meant) as metadata:
        await _submit(metadata, change_request)


async def _submit(metadata: "MetadataNode", change_request: Upsertion | Deletion) -> None:
    from automq_broker.metadata.keyspaces import SCRAM_CREDENTIALS  # noqa: PLC0415

    change = plan_alterations(SCRAM_CREDENTIALS.read(metadata.state), [change_request], secrets.token_bytes(32))
    for fault in change.refused.values():
        raise Refused(str(fault))
    try:
        await metadata.submit(SCRAM_CREDENTIALS.command(change.upserts, change.deletes))
    except ClientFault as fault:
        raise Refused(str(fault)) from fault


async def _users(settings: Settings) -> list[CredentialSummary]:
    from random import Random  # noqa: PLC0415

    from automq_broker.commands.common.bucket_access import opened_bucket  # noqa: PLC0415
    from automq_broker.metadata.keyspaces import SCRAM_CREDENTIALS  # noqa: PLC0415
    from automq_broker.offline.metadata import read_cluster  # noqa: PLC0415

    async with opened_bucket(settings) as bucket:
        _, state = await read_cluster(bucket, Random())
    return Credentials(SCRAM_CREDENTIALS.read(state), b"").all()
