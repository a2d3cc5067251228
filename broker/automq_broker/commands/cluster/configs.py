"""`automq cluster configs`: shows and changes the dynamic configs of everything but topics.

It uses the console's client, because librdkafka cannot name a client metrics subscription.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import click

from automq_broker.commands.common.config_options import delete_option, set_option
from automq_broker.commands.common.kafka_client import Cluster, cluster_options, pairs
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.console.kafka.client import Client
from automq_broker.contract.config_rows import ConfigSource
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k32_describe_configs as k32
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.apis.k74_list_config_resources import ListConfigResourcesRequest

_SET, _DELETE = 0, 1
_SOURCES: Final[Mapping[int, str]] = {
    ConfigSource.DYNAMIC_BROKER: "broker",
    ConfigSource.DYNAMIC_DEFAULT_BROKER: "cluster",
    ConfigSource.STATIC_BROKER: "static",
    ConfigSource.CLIENT_METRICS: "subscription",
    ConfigSource.GROUP: "group",
}


class _Request(NamedTuple):
    """A config resource, and its changes. The cluster is the broker with an empty name."""

    kind: ResourceType
    name: str
    sets: Mapping[str, str]
    deletes: Sequence[str]


@click.command(epilog="\b\nExamples:\n  automq cluster configs --set log.retention.ms=86400000")
@click.option("--broker", type=click.IntRange(0), metavar="ID", help="The configs of one running broker.")
@click.option("--group", metavar="NAME", help="The configs of a group.")
@click.option(
    "--client-metrics",
    metavar="[NAME]",
    is_flag=False,
    flag_value="",
    help="The configs of a client metrics subscription. Without NAME, list the subscriptions.",
)
@set_option
@delete_option
@click.option("--all", "with_defaults", is_flag=True, help="Include defaults.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(
    cluster: Cluster,
    broker: int | None,
    group: str | None,
    client_metrics: str | None,
    sets: tuple[str, ...],
    deletes: tuple[str, ...],
    with_defaults: bool,
    as_json: bool,
) -> None:
    """Show or change cluster, broker and group configs."""
    options = {ResourceType.BROKER: broker, ResourceType.GROUP: group, ResourceType.CLIENT_METRICS: client_metrics}
    named = [(kind, str(name)) for kind, name in options.items() if name is not None]
    if len(named) > 1:
        raise click.UsageError("give only one of --broker, --group and --client-metrics")
    if with_defaults and not named:
        raise click.UsageError("--all needs --broker, because each broker has its own static settings")
    cluster = cluster.with_deadline()
    if client_metrics == "" and not sets and not deletes:
        names = run_call(cluster, _subscriptions, None)
        if as_json:
            print_json(names)
        else:
            echo(*names or ["No subscriptions."])
        return
    kind, name = named[0] if named else (ResourceType.BROKER, "")
    entries = run_call(cluster, _apply, _Request(kind, name, pairs(sets, "--set"), deletes))
    _show([each for each in entries if with_defaults or each.config_source in _SOURCES], as_json)


async def _subscriptions(client: Client, _: None) -> list[str]:
    response = await client.send_request(ListConfigResourcesRequest(resource_types=[ResourceType.CLIENT_METRICS]))
    return sorted(each.resource_name for each in checked(response).config_resources)


async def _apply(client: Client, request: _Request) -> list[Any]:
    """Make the changes, and return all entries. The same broker describes them, as another may not have the changes yet."""
    address = await _address(client, request)
    resource: dict[str, Any] = {"resource_type": request.kind, "resource_name": request.name}
    changes = [k44.AlterableConfig(name=key, config_operation=_SET, value=new) for key, new in request.sets.items()]
    changes += [k44.AlterableConfig(name=key, config_operation=_DELETE, value=None) for key in request.deletes]
    if changes:
        alter = k44.IncrementalAlterConfigsRequest(resources=[k44.AlterConfigsResource(**resource, configs=changes)])
        checked((await client.send_request(alter, address)).responses[0])
    describe = k32.DescribeConfigsRequest(resources=[k32.DescribeConfigsResource(**resource, configuration_keys=None)])
    return sorted(checked((await client.send_request(describe, address)).results[0]).configs, key=lambda row: row.name)


async def _address(client: Client, request: _Request) -> Address | None:
    """Return the address of the broker whose own configs are meant. For other resources, any broker will do."""
    if request.kind is not ResourceType.BROKER or not request.name:
        return None
    brokers = {str(each.node_id): (each.host, each.port) for each in (await client.metadata([])).brokers}
    if request.name not in brokers:
        raise Refused(f"broker {request.name} is not running; the running brokers are {', '.join(brokers)}")
    return brokers[request.name]


def _show(entries: Sequence[Any], as_json: bool) -> None:
    rows = [
        {"name": each.name, "value": each.value, "source": _SOURCES.get(each.config_source, "default")}
        for each in entries
    ]
    if as_json:
        print_json(rows)
    elif rows:
        cells = (
            (each.name, "<hidden>" if each.is_sensitive else each.value, row["source"])
            for each, row in zip(entries, rows, strict=True)
        )
        print_table("", ("name", "value", "from"), cells)
    else:
        echo("No configs are set.")
