"""Creates the admin API client for a cluster's running broker pods."""

from collections.abc import Callable, Mapping, Sequence

from automq_operator import names
from automq_operator.act.context import Brokers
from automq_operator.broker_api import Address, Trust
from automq_operator.kube import Object
from automq_operator.observe.api.internal_secret import token_of, trusted_in
from automq_operator.observe.fields import is_ready, node_name
from automq_operator.observe.pods import brokers as pods
from automq_operator.world import InstanceState

Connect = Callable[[Mapping[int, Address], str], Brokers]
"""Creates an admin API client from the brokers' addresses by node id and the admin token."""


def brokers_of(
    found: Sequence[Object], secret: Object | None, connect: Connect, nodes: Sequence[Object] | None = None
) -> tuple[Brokers, tuple[int, ...]]:
    """Return an admin API client for the running brokers among these pods, and their node ids in the order to try them."""
    addresses, trusted = {}, trusted_in(secret)
    for pod in _worth_querying(found, nodes):
        node_id, address = pods.node_id_of(pod), pod.get("status", {}).get("podIP")
        instance = pods.instance(pod, node_id, None) if node_id is not None else None
        if node_id is not None and address and instance is not None and instance.state is InstanceState.RUNNING:
            addresses[node_id] = Address(str(address), names.ADMIN_PORT, Trust.of(pod, trusted))
    return connect(addresses, token_of(secret)), tuple(addresses)


def _worth_querying(found: Sequence[Object], nodes: Sequence[Object] | None) -> list[Object]:
    """Return the broker pods on ready nodes, or all broker pods if there are none. A request to a dead node takes its full
    timeout.

    Ready pods come first, because readiness is the only sign of a frozen broker, or of a dead node that the operator
    may not read.
    """
    brokers = [each for each in found if pods.node_id_of(each) is not None]
    hosts = set(map(node_name, brokers))
    ready = {name for each in nodes or () if (name := each["metadata"]["name"]) in hosts and is_ready(each)}
    reachable = [each for each in brokers if each["spec"].get("nodeName") in ready]
    return sorted(reachable or brokers, key=lambda each: (not is_ready(each), pods.node_id_of(each)))
