"""Tells whether a changed pod template could let an unschedulable pod find a node, by comparing their constraints.

A new image or setting does not help a pod to find a node.
"""

import json
from typing import Final

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests import relay
from automq_operator.manifests.config import digest
from automq_operator.observe.pods.brokers import revision_of

_CONSTRAINTS: Final = ("nodeSelector", "affinity", "topologySpreadConstraints")
_MERGED_AS: Final = {"matchLabelKeys": "In", "mismatchLabelKeys": "NotIn"}


def may_find_node(stateful_set: Object, pod: Object) -> bool:
    """Whether the StatefulSet's new template might fit a node where this pod of an older template does not.

    A pod does not show whether a selector came from admission or from the old template, so the templates are compared
    first.
    """
    template = stateful_set["spec"]["template"]
    return _noted(stateful_set) != _note(revision_of(pod), template) and is_placed_otherwise(template, pod)


def former_placement(stateful_set: Object, wanted: str) -> str:
    """Return the annotation for `may_find_node`: a digest of the scheduling constraints of the last fully rolled-out
    template.

    Pods are recreated from that template. Kubernetes keeps it in a ControllerRevision, which the operator may not read.
    """
    template, status = stateful_set["spec"]["template"], stateful_set.get("status", {})
    is_observed = status.get("observedGeneration") == stateful_set["metadata"].get("generation")
    is_completed = is_observed and status.get("currentRevision") == status.get("updateRevision")
    if revision_of(template) != wanted and is_completed:
        return _note(revision_of(template), template)
    return _noted(stateful_set)


def _noted(stateful_set: Object) -> str:
    return str(stateful_set["metadata"].get("annotations", {}).get(names.FORMER_PLACEMENT, ""))


def _note(revision: str, template: Object) -> str:
    spec = template["spec"]
    parts = [spec.get(key) or None for key in (*_CONSTRAINTS, "tolerations", "priorityClassName")]
    return f"{revision}/{digest(json.dumps([*parts, _requests(spec)], sort_keys=True))}"


def is_placed_otherwise(template: Object, pod: Object) -> bool:
    """Whether a pod of this template might fit where this one does not.

    Priority, tolerations and requests count only where the template names them: admission adds defaults to pods.
    """
    wanted, present = template["spec"], pod["spec"]
    return (
        any(_unmerged(wanted.get(key) or None) != _unmerged(present.get(key) or None) for key in _CONSTRAINTS)
        or any(each not in (present.get("tolerations") or ()) for each in wanted.get("tolerations") or ())
        or wanted.get("priorityClassName") not in (None, present.get("priorityClassName"))
        or not _requests(wanted).items() <= _requests(present).items()
        or (relay.is_in(present) and not relay.is_in(wanted))
    )


def _unmerged(value: object) -> object:
    """Without the expressions that the API server adds to a pod's selectors for their label keys, and not to a template's."""
    if isinstance(value, list):
        return [_unmerged(each) for each in value]
    if not isinstance(value, dict):
        return value
    if not isinstance(selector := value.get("labelSelector"), dict):
        return {key: _unmerged(each) for key, each in value.items()}
    merged = {(key, operator) for field, operator in _MERGED_AS.items() for key in value.get(field) or ()}
    own = [each for each in selector.get("matchExpressions") or () if (each["key"], each["operator"]) not in merged]
    return value | {"labelSelector": selector | {"matchExpressions": own}}


def _requests(spec: Object) -> Object:
    """Return the requests of the broker's container, and those of the relay's under keys that start with "relay/"."""
    of_relay = _requests_of(spec, names.RELAY) if relay.is_in(spec) else {}
    return _requests_of(spec, names.CONTAINER) | {f"{names.RELAY}/{key}": each for key, each in of_relay.items()}


def _requests_of(spec: Object, container: str) -> Object:
    """Return a container's requests, with limits as defaults. The API server does that for pods, but not for templates."""
    given: Object = next((each.get("resources") or {} for each in spec["containers"] if each["name"] == container), {})
    return {**(given.get("limits") or {}), **(given.get("requests") or {})}
