"""SCRAM user management through running brokers, with the same APIs as kafka-configs."""

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_of, explain, translating_errors
from automq_broker.kernel.errors import Refused
from automq_broker.security.credentials import CredentialSummary
from automq_broker.security.scram import MECHANISMS, Mechanism


def brokers_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --bootstrap-server and --command-config to a command.

    It receives `cluster`, which is None without --bootstrap-server.
    """

    @click.option(
        "--bootstrap-server",
        metavar="HOST:PORT",
        help="Use these running brokers instead of the bucket of a stopped cluster.",
    )
    @click.option(
        "--command-config",
        metavar="FILE",
        type=click.Path(path_type=Path),
        help="Client properties file for --bootstrap-server.",
    )
    @wraps(command)
    def with_brokers(*, bootstrap_server: str | None, command_config: Path | None, **options: Any) -> Any:
        if bootstrap_server is None and command_config is not None:
            raise click.UsageError("--command-config needs --bootstrap-server")
        cluster = None if bootstrap_server is None else cluster_of(bootstrap_server, command_config)
        return command(cluster=cluster, **options)

    return with_brokers


def add(cluster: Cluster, name: str, mechanism: Mechanism, iterations: int, password: str) -> None:
    """Create the user or change its password. Raises Refused."""
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    from confluent_kafka import admin as kafka  # noqa: PLC0415 - an optional extra

    info = kafka.ScramCredentialInfo(kafka.ScramMechanism(mechanism.number), iterations)
    _change(cluster, admin, kafka.UserScramCredentialUpsertion(name, info, password.encode()))


def delete(cluster: Cluster, name: str, mechanism: Mechanism) -> None:
    """Delete the user's credential. Raises Refused."""
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    from confluent_kafka import admin as kafka  # noqa: PLC0415

    _change(cluster, admin, kafka.UserScramCredentialDeletion(name, kafka.ScramMechanism(mechanism.number)))


def list_all(cluster: Cluster) -> list[CredentialSummary]:
    """Return all SCRAM credentials, sorted by user name. Raises Refused."""
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    from confluent_kafka.admin import AclOperation  # noqa: PLC0415

    with translating_errors(cluster):
        # librdkafka 2.16 crashes if this request is denied, so check the permission first.
        rights = admin.describe_cluster(
            include_authorized_operations=True, request_timeout=cluster.timeout_s()
        ).result()
        if AclOperation.DESCRIBE not in (rights.authorized_operations or ()):
            raise Refused(
                "listing users requires the Describe permission on the cluster (automq acl add --cluster "
                "--operation Describe)"
            )
        users = admin.describe_user_scram_credentials(request_timeout=cluster.timeout_s()).result()
    return sorted(
        CredentialSummary(
            name, next(each for each in MECHANISMS if each.number == int(info.mechanism.value)), info.iterations
        )
        for name, user in users.items()
        for info in user.scram_credential_infos
    )


def _change(cluster: Cluster, admin: Any, change_request: Any) -> None:
    from confluent_kafka import KafkaException  # noqa: PLC0415

    with translating_errors(cluster):
        for done in admin.alter_user_scram_credentials([change_request], request_timeout=cluster.timeout_s()).values():
            try:
                done.result()
            except KafkaException as error:
                raise Refused(explain(cluster, error.args[0])) from error
