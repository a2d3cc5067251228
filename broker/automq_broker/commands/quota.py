"""`automq quota`: lists, sets and removes client quotas, with the console's calls. librdkafka has no API for them."""

from collections.abc import Callable, Mapping
from functools import wraps
from typing import Any, Final

import click
from pydantic import ValidationError

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, pairs
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.common.rates import bytes_per_s
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console import users
from automq_broker.console.values import Json
from automq_broker.kernel.errors import Refused
from automq_broker.security.addresses import peer_address
from automq_broker.security.quotas import CLIENT_ID, IP, KINDS, USER, Quota

_Entity = Mapping[Any, str | None]
"""Names by entity type. None stands for the default of that type."""

_NAMES: Final = click.Choice([each.value for each in Quota])


def _entity_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that name an entity to a command, which receives `entity` instead."""

    @click.option("--user", metavar="NAME", help="A user, without User:.")
    @click.option("--client-id", metavar="ID", help="A client id, alone or with a user.")
    @click.option("--ip", metavar="ADDRESS", help="An IP address.")
    @click.option(
        "--default", "defaults", multiple=True, type=click.Choice(KINDS), help="The default for all of this type."
    )
    @wraps(command)
    def with_entity(
        *, user: str | None, client_id: str | None, ip: str | None, defaults: tuple[str, ...], **options: Any
    ) -> Any:
        named = {USER: user, CLIENT_ID: client_id, IP: ip and (peer_address(ip) or ip)}
        if both := [kind for kind in defaults if named[kind] is not None]:
            raise click.UsageError(f"--{both[0]} cannot be combined with --default {both[0]}")
        entity = {kind: name for kind, name in named.items() if name is not None or kind in defaults}
        return command(entity=entity, **options)

    return with_entity


@click.group(
    epilog="""\b
Examples:
  automq quota set --user shop producer_byte_rate=10485760
  automq quota list
  automq quota remove --user shop
"""
)
def command() -> None:
    """List, set and remove client quotas."""


@command.command("list", epilog="\b\nExamples:\n  automq quota list")
@_entity_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_quotas(cluster: Cluster, entity: _Entity, as_json: bool) -> None:
    """List quotas, which apply per broker."""
    _show([row for row in _stored(cluster) if entity.items() <= row["entity"].items()], as_json)


@command.command("set", epilog="\b\nExamples:\n  automq quota set --default user producer_byte_rate=10Mi")
@click.argument("values", nargs=-1, required=True, metavar="QUOTA=VALUE...")
@_entity_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def set_quotas(cluster: Cluster, entity: _Entity, values: tuple[str, ...], as_json: bool) -> None:
    """Set quotas, and keep the others.

    QUOTA is producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate. An IP address has only
    connection_creation_rate.
    """
    quotas = {
        _NAMES(name): _value(name, text)
        for name, text in pairs(tuple(",".join(values).split(",")), "the quota").items()
    }
    if mistake := run_call(cluster.with_deadline(), users.entity_mistake, _required(entity)):
        raise click.UsageError(mistake)
    _change(cluster, entity, quotas)
    _show([{"entity": entity, "quotas": quotas}], as_json, "Set")


@command.command(epilog="\b\nExamples:\n  automq quota remove --user shop")
@click.argument("names", nargs=-1, type=_NAMES, metavar="[QUOTA]...")
@_entity_options
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def remove(cluster: Cluster, entity: _Entity, names: tuple[str, ...], as_json: bool) -> None:
    """Remove the named quotas, or all of that user, client or address."""
    _required(entity)
    own: Json = next((row["quotas"] for row in _stored(cluster) if row["entity"] == entity), {})
    if not (quotas := {name: value for name, value in own.items() if not names or name in names}):
        raise Refused("no such quota is set; `automq quota list` shows all")
    _change(cluster, entity, dict.fromkeys(quotas))
    _show([{"entity": entity, "quotas": quotas}], as_json, "Removed")


def _value(name: str, text: str) -> float:
    return bytes_per_s(text) if name.endswith("_byte_rate") else float(click.FLOAT(text))


def _required(entity: _Entity) -> _Entity:
    if not entity:
        raise click.UsageError("give --user, --client-id, --ip or --default")
    return entity


def _stored(cluster: Cluster) -> list[Json]:
    rows = run_call(cluster.with_deadline(), lambda client, _: users.list_quotas(client), None)
    return sorted(rows, key=lambda row: _cells(row["entity"]))


def _change(cluster: Cluster, entity: _Entity, quotas: Mapping[str, float | None]) -> None:
    try:
        request = users.SetQuotas(entity=dict(entity), quotas=dict(quotas))
    except ValidationError as error:
        raise click.UsageError(f"invalid name: {error.errors()[0]['msg']}") from error
    run_call(cluster.with_deadline(), users.set_quotas, request)


def _cells(entity: _Entity) -> list[str]:
    return [entity[kind] or "(default)" if kind in entity else "" for kind in KINDS]


def _show(rows: list[Json], as_json: bool, title: str = "") -> None:
    if as_json:
        print_json(rows)
    elif rows:
        cells = (
            (*_cells(row["entity"]), name, int(value) if value.is_integer() else value)
            for row in rows
            for name, value in sorted(row["quotas"].items())
        )
        print_table(title, (*KINDS, "quota", "value "), cells)
    else:
        echo("No quotas.")
