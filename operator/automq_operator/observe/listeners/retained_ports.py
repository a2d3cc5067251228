"""Keeps a listener's old port open while brokers still listen on it. Their rollout may wait for a window, or halt."""

from typing import NamedTuple

from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.listeners.exposure import served


class _Route(NamedTuple):
    """A Kafka listener's name and port, with the type of the Kubernetes Services that expose it."""

    type: str
    listener: str
    port: int


def with_former_ports(wanted: list[Manifest], snapshot: Snapshot, cluster: Cluster) -> list[Manifest]:
    """Return the manifests with the old ports added.

    SAFETY: a port is kept only where it is already open. A listener may have got authentication and a load balancer in
    one change.
    """
    former = _former(snapshot, cluster)
    if not former:
        return wanted
    found = []
    for each in wanted:
        changed = {}
        if each["kind"] == "Service":
            changed = {"ports": _service_ports(each["spec"], former)}
        elif each["kind"] == "NetworkPolicy" and "ingress" in each["spec"]:
            changed = {"ingress": _ingress(each["spec"]["ingress"], former)}
        found.append(each | {"spec": each["spec"] | changed} if changed else each)
    return found


def _former(snapshot: Snapshot, cluster: Cluster) -> list[_Route]:
    wanted = {each.name: each.port for each in cluster.spec.listeners}
    routes = {
        _Route(each["spec"].get("type", "ClusterIP"), listener, port["port"])
        for each in snapshot.objects
        if each["kind"] == "Service"
        for port in each["spec"].get("ports") or ()
        if (listener := port.get("name", "").partition("-")[0]) in wanted
        and (port["port"] != wanted[listener] or _is_shared(each, port))
        and port.get("targetPort") in (port["port"], listener)
    }
    old = {(listener, port) for listener, port in served(snapshot) if port != wanted.get(listener)}
    behind = {listener for listener, _ in old}
    return sorted(
        each
        for each in routes
        if (each.listener in behind if each.type == "NodePort" else (each.listener, each.port) in old)
    )


def _is_shared(service: Manifest, port: Manifest) -> bool:
    """Whether this is a NodePort Service's single entry, which targets the port by name and so covers every number in use."""
    return service["spec"].get("type") == "NodePort" and port.get("targetPort") == port.get("name")


def _service_ports(spec: Manifest, former: list[_Route]) -> list[Manifest]:
    """Return the Service's ports with the old numbers. A named target port reaches brokers of both revisions.

    A load balancer keeps numeric targets, so that it does not register them again. A NodePort Service keeps its single
    entry, since a second would get another node port.
    """
    kind = spec.get("type", "ClusterIP")
    ports = {each["name"]: dict(each) for each in spec["ports"]}
    for _, listener, number in (each for each in former if each.type == kind and each.listener in ports):
        if kind != "LoadBalancer":
            ports[listener]["targetPort"] = listener
        if kind == "NodePort":
            ports[listener]["port"] = number
        elif all(each["port"] != number for each in ports.values()):
            name, target = f"{listener}-{number}", number if kind == "LoadBalancer" else listener
            ports[name] = ports[listener] | {"name": name, "port": number, "targetPort": target}
    return list(ports.values())


def is_former(port: Manifest) -> bool:
    """Whether this Service port is named like a listener's old port."""
    return str(port.get("name", "")).partition("-")[2] == str(port["port"])


def _ingress(rules: list[Manifest], former: list[_Route]) -> list[Manifest]:
    clients, *others = rules
    numbers = {each.port for each in former} - {each["port"] for each in clients["ports"]}
    kept = [{"port": each, "protocol": "TCP"} for each in sorted(numbers)]
    return [clients | {"ports": [*clients["ports"], *kept]}, *others]
