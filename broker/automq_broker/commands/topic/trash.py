"""`automq topic trash`, `restore`, `purge` and `release`. They use the user's Kafka login (`contract.trash_resource`)."""

import base64
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from uuid import UUID

import click

from automq_broker.commands.common.kafka_client import (
    Cluster,
    cluster_options,
    lacks_leader,
    library,
    translating_errors,
)
from automq_broker.commands.common.output import print_json, print_table, size_text
from automq_broker.commands.common.retry import with_retries
from automq_broker.commands.common.special_resources import act_on_resource
from automq_broker.commands.topic.confirmation import confirm
from automq_broker.commands.topic.hold import expiry_of
from automq_broker.commands.topic.removed import amount_text, deadline_text, removed_records, second_text
from automq_broker.contract import hold_resource, removed_resource, trash_resource
from automq_broker.contract.admin.trash import PurgeRequest, RestoreRequest, Trash, TrashedTopic
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.trash import HOLD_CONFIG, RETENTION_CONFIG
from automq_broker.kernel.errors import Refused

_OFF = "the trash is off: see docs/operate/restore-a-topic.md"


def _topic_id(text: str) -> UUID:
    """Parse a topic id, written as a UUID or in the base64 form that Kafka's tools print."""
    try:
        return UUID(bytes=base64.urlsafe_b64decode(f"{text}==")) if len(text) == 22 else UUID(text)
    except ValueError:
        raise click.BadParameter(f"{text!r} is not a topic id; `automq topic trash` shows the ids") from None


_id_option = click.option(
    "--id", "topic_id", metavar="ID", type=_topic_id, help="The topic's id. Needed if several topics had this name."
)
_yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.command("trash", epilog="\b\nExamples:\n  automq topic trash orders --json")
@click.argument("name", default="", metavar="[NAME]")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_trash(cluster: Cluster, name: str, as_json: bool) -> None:
    """List deleted topics that can be restored.

    The list has the topics that you may describe, or those that had the name NAME.
    """
    cluster = cluster.with_deadline()
    trash = read_trash(cluster, cluster.admin(), name)
    if as_json:
        print_json([each.model_dump(mode="json") for each in trash.topics])
        return
    if trash.topics:
        _print_topics(trash.topics)
    else:
        click.echo(f"no topic {name!r} is in the trash" if name else "the trash is empty")
    if not trash.retention_ms and not name:
        click.echo(_OFF, err=True)


@click.command(
    epilog="""\b
Examples:
  automq topic restore orders
  automq topic restore orders --as orders-restored
  automq topic restore orders --swap --yes
"""
)
@click.argument("name")
@_id_option
@click.option("--as", "new_name", metavar="NAME", help="Restore under another name, with a new topic id.")
@click.option("--swap", is_flag=True, help="If another topic has the name, move that topic to the trash.")
@_yes_option
@cluster_options
def restore(cluster: Cluster, name: str, topic_id: UUID | None, new_name: str | None, swap: bool, yes: bool) -> None:
    """Restore a deleted topic from the trash.

    Its records do not expire until you run `automq topic release`.
    """
    if new_name is not None and not 1 <= len(new_name) <= 249:
        raise click.BadParameter("a topic's name has 1 to 249 characters", param_hint="--as")
    target = new_name or name
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    topic = _chosen(cluster, admin, name, topic_id)
    if target == name and topic.is_name_taken and not swap:
        raise Refused(
            f"another topic has the name {name}: restore with --as NEW_NAME, or with --swap, which moves that topic "
            "to the trash"
        )
    if swap:
        confirm(f"move the present topic {target}, if there is one, to the trash", yes)
    cluster = cluster.with_deadline()
    request = RestoreRequest(topic_id=topic.topic_id, name=new_name, swap=swap)
    _act(cluster, admin, name, trash_resource.RESTORE, request.model_dump_json())
    click.echo(f"restored topic {name}" + (f" as {target}" if target != name else ""))
    click.echo(trash_resource.client_advice(name, target))
    click.echo(f"Its records do not expire until you run: {shell_command('automq topic release', target)}")


@click.command(epilog="\b\nExamples:\n  automq topic purge orders --yes")
@click.argument("name")
@_id_option
@click.option("--all", "is_all", is_flag=True, help="Purge every topic that had this name.")
@click.option("--removed", is_flag=True, help="Purge the removed records of an existing topic instead.")
@_yes_option
@cluster_options
def purge(cluster: Cluster, name: str, topic_id: UUID | None, is_all: bool, removed: bool, yes: bool) -> None:
    """Remove a topic from the trash. This cannot be undone.

    With --removed, a lowered retention or a new cleanup policy also applies in full from now on.
    """
    if is_all + removed + (topic_id is not None) > 1:
        raise click.UsageError("use only one of --id, --all and --removed")
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    if removed:
        amount = amount_text(removed_records(cluster, admin, name))
        confirm(f"purge what was removed from {name}, {amount}, which cannot be undone", yes)
        act_on_resource(cluster.with_deadline(), admin, removed_resource.PREFIX + name, removed_resource.PURGE)
        click.echo(f"purged the removed records of topic {name}")
        return
    topics = _named(cluster, admin, name) if is_all else [_chosen(cluster, admin, name, topic_id)]
    what = name if len(topics) == 1 else f"{len(topics)} topics named {name}"
    confirm(f"purge {what} with all records, which cannot be undone", yes)
    if not yes:  # a topic keeps its id when it is restored and deleted again
        now = {(each.topic_id, each.deleted_ms) for each in _named(cluster.with_deadline(), admin, name)}
        if any((each.topic_id, each.deleted_ms) not in now for each in topics):
            raise Refused(f"topic {name} was restored or purged meanwhile, so nothing was purged")
    for topic in topics:
        request = PurgeRequest(topic_id=topic.topic_id)
        _act(cluster.with_deadline(), admin, name, trash_resource.PURGE, request.model_dump_json())
        click.echo(f"purged topic {name} ({topic.topic_id})")


@click.command(epilog="\b\nExamples:\n  automq topic release orders --yes")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@_yes_option
@cluster_options
def release(cluster: Cluster, names: tuple[str, ...], yes: bool) -> None:
    """Release the hold that a restore or an undo has set.

    Retention and compaction run again. The command first shows what they delete.
    """
    admin = cluster.with_deadline().admin()
    for name in names:
        _release(cluster.with_deadline(), admin, name, yes=yes)


def _release(cluster: Cluster, admin: Any, name: str, *, yes: bool) -> None:
    if (expiry := expiry_of(cluster, admin, name)) is not None:
        click.echo(hold_resource.release_effect(expiry), err=True)
    confirm(f"let retention and compaction delete the expired records of {name}", yes)
    cluster = cluster.with_deadline()
    was_held = is_config_true(cluster, admin, name, HOLD_CONFIG)
    _act(cluster, admin, name, trash_resource.RELEASE, "")
    outcome = f"released the hold of topic {name}" if was_held else f"topic {name} has no hold"
    click.echo(f"{outcome}: retention and compaction apply")


def is_config_true(cluster: Cluster, admin: Any, name: str, config: str) -> bool:
    """Whether a topic's config is true. Returns False if the broker refuses to describe the topic."""
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, name)]).values()
        entry = None if found.exception(cluster.timeout_s()) else found.result().get(config)
    return entry is not None and (entry.value or "").strip().lower() == "true"


def read_trash(cluster: Cluster, admin: Any, name: str = "") -> Trash:
    """Return the topics in the trash that had this name, or all, in the order of their deletion. Raises Refused."""
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, trash_resource.PREFIX + name)]).values()
        _refuse_without_trash(found.exception(cluster.timeout_s()))
        entries = found.result()
    parsed = (trash_resource.parse_entry(key, entry.value) for key, entry in entries.items())
    topics = sorted(filter(None, parsed), key=lambda topic: topic.deleted_ms)
    return Trash(topics=tuple(topics), retention_ms=int(entries[RETENTION_CONFIG].value))


def trash_or_none(cluster: Cluster, admin: Any) -> Trash | None:
    """Return the trash, or None if it cannot be read, as in Apache Kafka."""
    try:
        return read_trash(cluster, admin)
    except Refused:
        return None


@contextmanager
def advising_restore(cluster: Cluster, admin: Any, names: Collection[str]) -> Iterator[None]:
    """Add to a refusal that a topic with one of these names is in the trash, because the user may mean that one."""
    try:
        yield
    except Refused as refused:
        trash = trash_or_none(cluster.with_deadline(), admin) if names else None
        for topic in trash.topics if trash else ():
            if topic.name in names:
                restoring = shell_command("automq topic restore", topic.name)
                raise Refused(f"{refused}. The trash has a topic {topic.name}: first run `{restoring}`") from refused
        raise


def report_deadlines(deleted: Collection[str], before: Trash, after: Trash | None) -> None:
    """Say on stderr until when each of the topics that were just deleted can be restored."""
    if after is None:
        return
    earlier = {each.topic_id for each in before.topics}
    deadlines = {each.name: each.purge_ms for each in after.topics if each.topic_id not in earlier}
    for name in deleted:
        if name in deadlines:
            restoring = shell_command("automq topic restore", name)
            click.echo(f"`{restoring}` restores it until {deadline_text(deadlines[name])}", err=True)
        elif after.retention_ms:
            click.echo(f"topic {name} is not listed in the trash, so you cannot restore it", err=True)


def _named(cluster: Cluster, admin: Any, name: str) -> Sequence[TrashedTopic]:
    """Return the topics in the trash that had this name. Raises Refused if there is none."""
    topics = [each for each in read_trash(cluster, admin, name).topics if each.name == name]
    if not topics:
        raise Refused(f"no topic {name!r} is in the trash; `automq topic trash` shows those that can be restored")
    return topics


def _chosen(cluster: Cluster, admin: Any, name: str, topic_id: UUID | None) -> TrashedTopic:
    """Return the one topic in the trash that the name and the id mean. Raises Refused if there is none, or several."""
    topics = [each for each in _named(cluster, admin, name) if topic_id in (None, each.topic_id)]
    if not topics:
        raise Refused(f"no topic {name!r} in the trash has the id {topic_id}; `automq topic trash` shows the ids")
    if len(topics) > 1:
        _print_topics(topics)
        raise Refused(f"{len(topics)} topics in the trash had the name {name}: choose one with --id")
    return topics[0]


def _act(cluster: Cluster, admin: Any, name: str, action: str, value: str) -> None:
    """Send an action. It is repeated for a limited time while the topic is closing, or the broker does not respond."""
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # noqa: PLC0415

    entry = ConfigEntry(action, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, trash_resource.PREFIX + name, incremental_configs=[entry])

    def attempt(_: float) -> str | None:
        """Return why the broker cannot act yet, or None on success."""
        (done,) = admin.incremental_alter_configs([resource]).values()
        error = done.exception(cluster.timeout_s())
        if action == trash_resource.RELEASE:  # the other actions have read the trash before
            _refuse_without_trash(error)
        if error is not None and lacks_leader(error.args[0]):
            return str(error.args[0].str())
        done.result()
        return None

    if why := with_retries(cluster, admin, attempt, lambda why: why is None):
        raise Refused(why)


def _refuse_without_trash(error: Any) -> None:
    """Raise Refused if a broker took the trash's resource for a topic with an invalid name."""
    if error is not None and error.args[0].code() == library().KafkaError.TOPIC_EXCEPTION:
        raise Refused("the broker has no trash: it is not an AutoMQ broker")


def _print_topics(topics: Sequence[TrashedTopic]) -> None:
    rows = (
        (
            each.name,
            each.topic_id,
            each.partitions,
            size_text(each.size_bytes),
            second_text(each.deleted_ms),
            deadline_text(each.purge_ms),
            "name is taken" if each.is_name_taken else "" if each.is_settled else "closing",
        )
        for each in topics
    )
    print_table("", ("topic", "id", "partitions ", "size ", "deleted", "restorable until", "note"), rows)
