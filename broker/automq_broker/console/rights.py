"""Tells the web console's pages which operations a user lacks, so that they disable the buttons that would be refused."""

from typing import Any

from automq_broker.security.acls import Operation


def denied(authorized_operations: int) -> list[str]:
    """Return the names of the operations that a response's bit field (KIP-430) lacks, or none if it is unknown.

    It is negative if the broker did not compute it, and 0 for a user who may not describe the resource.
    """
    return [each.name for each in Operation if authorized_operations > 0 and not authorized_operations & 1 << each]


def denied_on_topic(metadata: Any) -> list[str]:
    """Return the operations that the user lacks on the topic in a response of `Client.topic` with rights.

    DELETE on the cluster also permits a topic's deletion, but brokers do not report it. It comes with ALL on the cluster,
    so it is assumed for a user with ALTER.
    """
    on_cluster = metadata.cluster_authorized_operations
    may_alter_cluster = on_cluster > 0 and on_cluster & 1 << Operation.ALTER
    return denied(metadata.topics[0].topic_authorized_operations | (1 << Operation.DELETE if may_alter_cluster else 0))
