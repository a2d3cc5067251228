"""Keeps the loadBalancerClass of existing Services when the spec changes it, because Kubernetes forbids that change.

The operator does not delete a Service to change its class: that would cut off the Service's clients and release its
address. The Service keeps its class and gets all other changes, and the status names it.
"""

from automq_operator import kube
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.manifests.services import services
from automq_operator.observe.api.snapshot import Snapshot


def with_existing_classes(wanted: list[Manifest], snapshot: Snapshot) -> list[Manifest]:
    """Returns the manifests with the class that each existing load balancer has, which a webhook may have set."""
    classes = _classes(snapshot)
    return [_with_class(each, classes) if _is_load_balancer(each) else each for each in wanted]


def _with_class(service: Manifest, classes: dict[str, str | None]) -> Manifest:
    spec = dict(service["spec"])
    given = spec.pop("loadBalancerClass", None)
    chosen = classes.get(service["metadata"]["name"], given)
    return service | {"spec": spec | ({"loadBalancerClass": chosen} if chosen else {})}


def class_problem(snapshot: Snapshot, cluster: Cluster) -> str:
    """Returns which Services have another class than their listener names, as "Reason: message", or ""."""
    classes = _classes(snapshot)
    wanted = {each["metadata"]["name"]: each["spec"].get("loadBalancerClass") for each in services(cluster)}
    differing = [name for name, given in wanted.items() if given and classes.get(name, given) != given]
    if not differing:
        return ""
    first = differing[0]
    return (
        f"LoadBalancerClassChanged: Service {first} has loadBalancerClass {classes[first] or '(none)'} instead of "
        f"{wanted[first]}, and Kubernetes cannot change that. To replace its load balancer, which disconnects its "
        f"clients, run: kubectl -n {cluster.namespace} delete service {first} (Services to replace: {len(differing)})"
    )


def _classes(snapshot: Snapshot) -> dict[str, str | None]:
    live = snapshot.named(kube.SERVICE).items()
    return {name: each["spec"].get("loadBalancerClass") for name, each in live if _is_load_balancer(each)}


def _is_load_balancer(obj: Manifest) -> bool:
    return bool(obj["kind"] == "Service" and obj["spec"].get("type") == "LoadBalancer")
