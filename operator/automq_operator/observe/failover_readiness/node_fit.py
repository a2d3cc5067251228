"""Decides whether Kubernetes' scheduler could put a pod on a node, by its labels, taints and free resources."""

from collections.abc import Iterable, Mapping
from decimal import Decimal

from automq_operator.kube import Object
from automq_operator.observe.fields import is_ready
from automq_operator.quantity import parse


def accepts(node: Object, pod_spec: Object) -> bool:
    """Whether the node is Ready and schedulable, and matches the pod's node selector and tolerations."""
    spec, metadata = node.get("spec", {}), node["metadata"]
    if not (pod_spec.get("nodeSelector") or {}).items() <= metadata.get("labels", {}).items():
        return False
    if not is_ready(node) or spec.get("unschedulable") or "deletionTimestamp" in metadata:
        return False
    taints = (each for each in spec.get("taints") or () if each.get("effect") != "PreferNoSchedule")
    return all(any(_tolerates(each, taint) for each in pod_spec.get("tolerations") or ()) for taint in taints)


def _tolerates(toleration: Object, taint: Object) -> bool:
    if any(toleration.get(field) and toleration[field] != taint.get(field) for field in ("key", "effect")):
        return False
    return toleration.get("operator") == "Exists" or (toleration.get("value") or "") == (taint.get("value") or "")


def matches(node: Object, terms: list[Object]) -> bool:
    """Whether the node matches one of a node affinity's nodeSelectorTerms. Without terms, every node does."""
    labels, fields = node["metadata"].get("labels", {}), {"metadata.name": node["metadata"]["name"]}
    return not terms or any(
        all(_is_met(each, labels) for each in term.get("matchExpressions") or ())
        and all(_is_met(each, fields) for each in term.get("matchFields") or ())
        for term in terms
    )


def _is_met(requirement: Object, labels: Mapping[str, str]) -> bool:
    value, values = labels.get(requirement["key"]), list(requirement.get("values") or ())
    match str(requirement["operator"]):
        case "In" | "NotIn" as operator:
            return (value in values) == (operator == "In")
        case "Exists" | "DoesNotExist" as operator:
            return (value is not None) == (operator == "Exists")
        case "Gt" | "Lt" as operator if value is not None and value.isdecimal():
            return int(value) > int(values[0]) if operator == "Gt" else int(value) < int(values[0])
        case _:
            return False


def requested(pods: Iterable[Object]) -> dict[str, Decimal]:
    """Return the CPU, memory and pod slots that these pods take on their node."""
    specs = [each["spec"] for each in pods if each.get("status", {}).get("phase") not in ("Succeeded", "Failed")]
    found = {name: sum((_request(each, name) for each in specs), Decimal()) for name in ("cpu", "memory")}
    return found | {"pods": Decimal(len(specs))}


def _request(pod_spec: Object, resource: str) -> Decimal:
    """Return a pod's effective request: that of its busiest phase, unless the pod has its own, plus its overhead."""

    def of(holder: Object) -> Decimal:
        return parse(((holder.get("resources") or {}).get("requests") or {}).get(resource, 0))

    sidecars = starting = Decimal()
    for each in pod_spec.get("initContainers") or ():
        starting = max(starting, sidecars + of(each))
        if each.get("restartPolicy") == "Always":
            sidecars += of(each)
    running = sum(map(of, pod_spec["containers"]), sidecars)
    return (of(pod_spec) or max(starting, running)) + parse((pod_spec.get("overhead") or {}).get(resource, 0))


def has_room(node: Object, taken: Mapping[str, Decimal], requests: Mapping[str, str]) -> bool:
    """Whether one more pod with these requests fits beside `taken`. A resource that the node does not report fits."""
    allocatable = node.get("status", {}).get("allocatable") or {}
    return all(
        name not in allocatable or taken[name] + parse(amount) <= parse(allocatable[name])
        for name, amount in {**requests, "pods": "1"}.items()
    )
