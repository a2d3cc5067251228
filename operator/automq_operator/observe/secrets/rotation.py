"""Tracks the progress of a rotation of the inter-broker secret and the admin API token.

The Secret first gets a new secret beside the previous one, and then loses the previous one. Kubelets bring a changed
Secret to their pods at different times, so each step waits until every broker reports that it has seen the one before.
Brokers report only their inter-broker secrets, so a new token always comes with a new secret: a kubelet swaps all files
of a Secret at once.
"""

from automq_operator import names
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.secrets.certificates import value


def has_previous(snapshot: Snapshot) -> bool:
    """Whether the Secret holds two secrets."""
    return snapshot.secret is not None and bool(value(snapshot.secret, names.PREVIOUS_SECRET_KEY))


def requests(snapshot: Snapshot) -> dict[str, bytes]:
    """Values of annotations that were not carried out yet, by the key under which the Secret notes each."""
    if snapshot.secret is None:
        return {}
    annotations = {names.ROTATION_KEY: names.ROTATE_SECRET, names.TOKEN_ROTATION_KEY: names.ROTATE_TOKEN}
    requested = {key: snapshot.annotation(name).encode() for key, name in annotations.items()}
    return {key: each for key, each in requested.items() if each not in (b"", value(snapshot.secret, key))}


def is_rotating(snapshot: Snapshot) -> bool:
    """Whether a rotation was requested or is under way."""
    return has_previous(snapshot) or bool(requests(snapshot))


def why_due(snapshot: Snapshot) -> str:
    """Return the reason for the next rotation step; "" if none is due or brokers are still waited for."""
    if not is_rotating(snapshot) or why_waiting(snapshot):
        return ""
    return "every broker has the new secrets" if has_previous(snapshot) else "a rotation was requested"


def why_waiting(snapshot: Snapshot) -> str:
    """Return what blocks the next step, as "Reason: message"; "" if nothing does."""
    if not is_rotating(snapshot):
        return ""
    if not snapshot.secrets_accepted:
        return "NoAnswer: no broker runs"
    expected = 2 if has_previous(snapshot) else 1
    behind = {pod: count for pod, count in sorted(snapshot.secrets_accepted.items()) if count != expected}
    if silent := [pod for pod, count in behind.items() if count is None]:
        return f"NoAnswer: these pods do not report which secrets they have: {', '.join(silent)}"
    return f"Propagating: the changed Secret has not reached these pods yet: {', '.join(behind)}" if behind else ""
