"""Determines from a PV's node affinity in which zones the volume can be attached."""

from automq_operator.kube import Object


def node_selector_terms(volume: Object) -> list[Object]:
    """Return the terms of a PV's node affinity. A node must match one of them."""
    required = (volume.get("spec", {}).get("nodeAffinity") or {}).get("required") or {}
    return list(required.get("nodeSelectorTerms") or ())


def zones_of(volume: Object) -> tuple[str, ...]:
    """Return the zones that a PV's node affinity names, sorted; none if the PV is unknown or has no such restriction.

    A driver gives a regional disk one term for each zone, or one term with several. Azure's adds the zone "" for nodes
    outside of zones.
    """
    return tuple(sorted({zone for term in node_selector_terms(volume) for zone in _zones_in(term)} - {""}))


def _zones_in(term: Object) -> list[str]:
    """Return the zones of a term's first zone label. Further labels are other names for the same zones."""
    for each in term.get("matchExpressions") or ():
        if str(each["key"]).endswith("/zone") and each.get("operator") == "In":
            return [str(zone) for zone in each.get("values") or ()]
    return []


def is_unrestricted(volume: Object) -> bool:
    """Whether the PV is known, and every node of its region can attach it."""
    terms = node_selector_terms(volume)
    rules = (each for term in terms for kind in ("matchExpressions", "matchFields") for each in term.get(kind) or ())
    return bool(volume) and all(str(each["key"]).endswith("/region") for each in rules)


def is_regional(volume: Object) -> bool:
    """Whether the PV can be attached in more than one zone."""
    return len(zones_of(volume)) > 1 or is_unrestricted(volume)
