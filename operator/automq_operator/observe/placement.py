"""What the scheduler goes by: another image or setting finds a pod no node that it would not find as it is."""

from typing import Final

from automq_operator import names
from automq_operator.kube import Object

_CONSTRAINTS: Final = ("nodeSelector", "affinity", "topologySpreadConstraints", "priorityClassName")


def is_placed_otherwise(template: Object, pod: Object) -> bool:
    """Whether a pod of this template might fit where this one does not. Also where admission has changed its constraints."""
    wanted, present = template["spec"], pod["spec"]
    return (
        any((wanted.get(key) or None) != (present.get(key) or None) for key in _CONSTRAINTS)
        or any(each not in (present.get("tolerations") or ()) for each in wanted.get("tolerations") or ())
        or _requests(wanted) != _requests(present)
    )


def _requests(spec: Object) -> list[Object]:
    """The API server fills in a pod's requests from its limits, and not a template's."""
    found = (each.get("resources") or {} for each in spec["containers"] if each["name"] == names.CONTAINER)
    return [(each.get("limits") or {}) | (each.get("requests") or {}) for each in found]


__all__ = ["is_placed_otherwise"]
