"""The state of a cluster's TLSRoutes: which host names are still in use, and whether the Gateways accept the routes."""

from collections.abc import Iterator
from dataclasses import replace

from automq_operator import kube, names
from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.manifests.routes import routes
from automq_operator.observe.api.snapshot import Snapshot


def with_route_hosts_in_use(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> Cluster:
    """Adds the host names that brokers' routes must keep: a broker advertises its former name until it is restarted.

    SAFETY: a broker's answer can keep a name in a route, but never add one. While no broker answers, all names are kept.
    """
    live, kept = snapshot.named(kube.TLS_ROUTE), {}
    for listener in cluster.spec.listeners if live else ():
        for node_id in cluster.node_ids():
            name = names.broker_service(cluster.name, listener.name, node_id)
            if name in live:
                used = None if metadata is None else set(_hosts(snapshot, metadata, listener.name.upper(), node_id))
                hosts = live[name]["spec"].get("hostnames") or ()
                kept[name] = tuple(each for each in hosts if used is None or each in used)
    return replace(cluster, route_hosts_in_use=kept)


def _hosts(snapshot: Snapshot, metadata: Metadata, listener: str, node_id: int) -> Iterator[str]:
    """Yields the host that a broker advertises now, and the hosts in the configuration files that it may restart with."""
    for broker in (each for each in metadata.brokers if each.node_id == node_id):
        yield from (each.host for each in broker.endpoints if each.listener == listener)
    for config_map in snapshot.named(kube.CONFIG_MAP).values():
        file = (config_map.get("data") or {}).get(names.config_file(node_id), "")
        yield config.addresses_in(file).get(listener, "").rpartition(":")[0]


def route_problem(snapshot: Snapshot, cluster: Cluster) -> str:
    """Returns why routes carry no traffic, as "Reason: message", or "" if every Gateway has accepted every route."""
    listeners = [each.name for each in cluster.spec.listeners if each.type == "TLSRoute"]
    if listeners and not cluster.route_api_version:
        return (
            f"GatewayApiMissing: listener {', '.join(listeners)} needs the TLSRoute CRD, which is not installed. Install "
            "the Gateway API 1.5 or newer, or the experimental channel of an older version"
        )
    live = snapshot.named(kube.TLS_ROUTE)
    problems = [found for each in routes(cluster) if (found := _problem(each, live.get(each["metadata"]["name"])))]
    if not problems:
        return ""
    first = min(problems, key=lambda each: each.startswith("RoutePending"))
    return first + (f" (and {len(problems) - 1} more routes)" if len(problems) > 1 else "")


def _problem(wanted: Manifest, live: Object | None) -> str:
    name, namespace = wanted["metadata"]["name"], wanted["metadata"]["namespace"]
    if live is None:
        return f"RoutePending: TLSRoute {name} does not exist yet. If that lasts, the condition Degraded says why"
    for parent in wanted["spec"]["parentRefs"]:
        gateway = f"Gateway {parent.get('namespace', namespace)}/{parent['name']}"
        conditions = _conditions(live, parent)
        for each in (conditions.get("Accepted"), conditions.get("ResolvedRefs")):
            if each is not None and each["status"] == "False":
                why = ": ".join(filter(None, (each.get("reason"), each.get("message"))))
                return f"RouteNotAccepted: {gateway} reports {each['type']}=False for TLSRoute {name}: {why}"
        if conditions.get("Accepted", {}).get("status") != "True":
            return (
                f"RoutePending: {gateway} has not accepted TLSRoute {name} yet. If that lasts, check that the Gateway "
                "exists and that its controller supports TLSRoutes"
            )
    return ""


def _conditions(route: Object, parent: Manifest) -> dict[str, Object]:
    """Returns the conditions, by type, that a parent has reported for the route's current generation."""
    namespace, generation = route["metadata"]["namespace"], route["metadata"].get("generation")

    def key(reference: Object) -> tuple[object, ...]:
        return reference.get("namespace", namespace), *map(reference.get, ("name", "sectionName"))

    reports = (
        each for each in (route.get("status") or {}).get("parents") or () if key(each["parentRef"]) == key(parent)
    )
    found = (each for report in reports for each in report.get("conditions") or ())
    return {each["type"]: each for each in found if each.get("observedGeneration", generation) == generation}
