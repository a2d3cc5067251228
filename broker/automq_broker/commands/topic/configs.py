"""`automq topic configs`: show and change the configs of a topic."""

import time
from collections.abc import Iterable, Mapping
from typing import Any

import click

from automq_broker.commands.common.config_options import delete_option, set_option
from automq_broker.commands.common.kafka_client import (
    Cluster,
    cluster_options,
    pairs,
    translating_errors,
)
from automq_broker.commands.common.output import print_json, print_table
from automq_broker.commands.topic.durability import durability_of, show_durability
from automq_broker.contract import durability_report
from automq_broker.contract.admin import TopicDurability
from automq_broker.contract.durability import MIN_INSYNC_CONFIG, TOPIC_CONFIG
from automq_broker.kernel.errors import Refused

_POLL_S = 0.25

Configs = dict[str, tuple[str | None, bool]]
"""By name: the value, and whether it is a default."""


@click.command(
    epilog="""\b
Examples:
  automq topic configs orders
  automq topic configs orders --set retention.ms=3600000 --delete cleanup.policy
  automq topic configs payments --set automq.durability=regional --wait 60
"""
)
@click.argument("name")
@set_option
@delete_option
@click.option(
    "--wait",
    "wait_s",
    metavar="SECONDS",
    type=click.IntRange(0, 86_400),
    help="Wait until all partitions have the topic's durability. Exit with status 1 if that takes longer.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(
    cluster: Cluster, name: str, sets: tuple[str, ...], deletes: tuple[str, ...], wait_s: int | None, as_json: bool
) -> None:
    """Show or change a topic's configs.

    Applies --set and --delete, then shows all configs.

    A change of automq.durability moves or reopens the topic's partitions. The topic is regional only once the read-only
    automq.durability.effective says so.
    """
    wanted = pairs(sets, "--set")
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    if wanted or deletes:
        _change(cluster, admin, name, wanted, deletes)
    found = configs_of(cluster, admin, name)
    durability = durability_report.from_entries(values_of(found))
    if wait_s is not None:
        deadline = time.monotonic() + wait_s
        while True:
            durability = durability_of(cluster.with_deadline(), admin, name, values_of(found))
            if not (why := _why_not_settled(found, durability, wanted, deletes)):
                break
            if time.monotonic() >= deadline:
                raise Refused(f"topic {name} does not have its durability after {wait_s} s: {why}")
            time.sleep(_POLL_S)
            found = configs_of(cluster.with_deadline(), admin, name)
    if as_json:
        print_json([{"name": key, "value": value, "is_default": default} for key, (value, default) in found.items()])
    else:
        rows = ((key, value, "default" if default else "set") for key, (value, default) in found.items())
        print_table(f"Configs of topic {name}", ("name", "value", "from"), rows)
        show_durability(name, durability)


def _why_not_settled(
    found: Configs, durability: TopicDurability | None, sets: Mapping[str, str], deletes: Iterable[str]
) -> str:
    """Return why the described topic does not have the durability that it was given yet, or ""."""
    for name in (TOPIC_CONFIG, MIN_INSYNC_CONFIG):
        own, is_default = found.get(name, (None, True))
        is_stale = (is_default or own != sets[name].strip()) if name in sets else (name in deletes and not is_default)
        if is_stale:
            return "the broker that responds has not seen the change"
    if durability is None or durability_report.is_settled(durability):
        return ""
    return f"{durability_report.meaning(durability)}; `automq cluster moves` shows what the moves wait for"


def values_of(found: Configs) -> dict[str, str | None]:
    """Return the values by name."""
    return {key: value for key, (value, _) in found.items()}


def _change(cluster: Cluster, admin: Any, name: str, sets: Mapping[str, str], deletes: Iterable[str]) -> None:
    from confluent_kafka.admin import (  # noqa: PLC0415 - an optional extra
        AlterConfigOpType,
        ConfigEntry,
        ConfigResource,
        ResourceType,
    )

    changes = [
        *(ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in sets.items()),
        *(ConfigEntry(key, None, incremental_operation=AlterConfigOpType.DELETE) for key in deletes),
    ]
    with translating_errors(cluster):
        resource = ConfigResource(ResourceType.TOPIC, name, incremental_configs=changes)
        (changed,) = admin.incremental_alter_configs([resource]).values()
        changed.result(cluster.timeout_s())


def configs_of(cluster: Cluster, admin: Any, name: str) -> Configs:
    """Return all configs of a topic, sorted by name."""
    from confluent_kafka.admin import ConfigResource, ConfigSource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, name)]).values()
        entries = found.result(cluster.timeout_s())
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    return {key: (entries[key].value, entries[key].source != own) for key in sorted(entries)}
