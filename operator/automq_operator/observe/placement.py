"""What the scheduler goes by: another image or setting finds a pod no node that it would not find as it is."""

from typing import Final

from automq_operator import names
from automq_operator.kube import Object

_CONSTRAINTS: Final = ("nodeSelector", "affinity", "topologySpreadConstraints")


def is_placed_otherwise(template: Object, pod: Object) -> bool:
    """Whether a pod of this template might fit where this one does not.

    Priority, tolerations and requests count only where the template names them: admission adds defaults to pods.
    """
    wanted, present = template["spec"], pod["spec"]
    return (
        any((wanted.get(key) or None) != (present.get(key) or None) for key in _CONSTRAINTS)
        or any(each not in (present.get("tolerations") or ()) for each in wanted.get("tolerations") or ())
        or wanted.get("priorityClassName") not in (None, present.get("priorityClassName"))
        or not _requests(wanted).items() <= _requests(present).items()
    )


def _requests(spec: Object) -> Object:
    """The API server fills in a pod's requests from its limits, and not a template's."""
    given: Object = next(
        (each.get("resources") or {} for each in spec["containers"] if each["name"] == names.CONTAINER), {}
    )
    return {**(given.get("limits") or {}), **(given.get("requests") or {})}


__all__ = ["is_placed_otherwise"]
