"""Finds brokers that advertise an outdated address.

A broker reads its addresses at startup, from config lines that are not part of the pod template. They differ between
brokers, and can change with a Service as well as with the resource.
"""

from typing import Final

from automq_broker.contract import admin
from automq_broker.contract.environment import variable_name

from automq_operator import names
from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.pods.brokers import node_id_of

_VARIABLE: Final = variable_name(config.ADVERTISED)


def with_old_address(snapshot: Snapshot, metadata: Metadata | None) -> frozenset[int]:
    """Return the brokers that would register a different address after a restart, judged by their files and not by the
    spec.
    """
    files = {
        each["metadata"]["name"]: each.get("data") or {} for each in snapshot.objects if each["kind"] == "ConfigMap"
    }
    known = {each.node_id: each for each in metadata.brokers} if metadata else {}
    found = set()
    for pod in snapshot.pods:
        node_id = node_id_of(pod)
        if node_id is None or node_id not in known or _has_own_addresses(pod):
            continue
        texts = (files.get(name, {}).get(names.config_file(node_id), "") for name in config.mounted(pod["spec"]))
        if any(_differs(text, known[node_id]) for text in texts):
            found.add(node_id)
    return frozenset(found)


def _has_own_addresses(pod: Object) -> bool:
    """Whether the pod sets advertised.listeners in an environment variable, which overrides the file."""
    return any(each.get("name") == _VARIABLE for box in pod["spec"]["containers"] for each in box.get("env") or ())


def _differs(text: str, broker: admin.Broker) -> bool:
    given = config.addresses_in(text)
    reported = {each.listener: config.host_and_port(each.host, each.port) for each in broker.endpoints}
    return any(given[name] != reported[name] for name in given.keys() & reported.keys())
