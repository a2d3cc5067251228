"""`automq topic delete`: delete topics, and say until when they can be restored."""

from typing import Any

import click

from automq_broker.commands.common.kafka_client import (
    Cluster,
    cluster_options,
    explain,
    library,
    translating_errors,
)
from automq_broker.commands.common.output import echo
from automq_broker.commands.topic import trash
from automq_broker.commands.topic.confirmation import confirm
from automq_broker.contract.terminal import shell_command
from automq_broker.contract.trash import PROTECTION_CONFIG
from automq_broker.kernel.errors import Refused


@click.command(epilog="\b\nExamples:\n  automq topic delete orders --yes")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
def command(cluster: Cluster, names: tuple[str, ...], yes: bool) -> None:
    """Delete topics with all their records.

    If the trash is on, the command says until when `automq topic restore` can bring each topic back.
    """
    confirm(f"delete {', '.join(names)} with all records", yes)
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    before = trash.trash_or_none(cluster, admin)
    deleted, failed = [], []
    with translating_errors(cluster):
        for name, gone in admin.delete_topics(list(names)).items():
            error = gone.exception(cluster.timeout_s())
            if error is None:
                echo(f"deleted topic {name}")
                deleted.append(name)
            else:
                failed.append(f"{name}: {_why_not_deleted(cluster, admin, name, error.args[0])}")
    if deleted and before is not None:
        trash.report_deadlines(deleted, before, trash.trash_or_none(cluster, admin))
    if failed:
        raise Refused("; ".join(failed))


def _why_not_deleted(cluster: Cluster, admin: Any, name: str, error: Any) -> str:
    """Explain a failed deletion. librdkafka uses a version of DeleteTopics that does not carry the broker's message."""
    is_disabled = error.code() == library().KafkaError.TOPIC_DELETION_DISABLED
    if is_disabled and trash.is_config_true(cluster, admin, name, PROTECTION_CONFIG):
        return (
            "the topic is protected from deletion. To delete it, first run "
            f"`{shell_command('automq topic configs', name, options=['--set', f'{PROTECTION_CONFIG}=false'])}` ({error.name()})"
        )
    return explain(cluster, error)
