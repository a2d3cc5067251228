"""Tracks the progress of a rotation of the inter-broker secret and certificate, and the admin API token.

The Secret first gets a new secret beside the previous one, and then loses the previous one. Kubelets bring a changed
Secret to their pods at different times, so each step waits until every broker reports that it has seen the one before.
Brokers report only their inter-broker secrets, so a new token always comes with a new secret: a kubelet swaps all files
of a Secret at once.

For the same reason, the brokers' certificate is replaced in these steps. Its next CA is trusted from the first, it is
used from the second, and a third ends the trust in the previous CA. A certificate that is old starts a rotation.
"""

from automq_operator import names
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.secrets.certificates import value
from automq_operator.observe.secrets.internal_certificate import authorities, has_successor, is_old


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
    return has_previous(snapshot) or is_requested(snapshot) or len(authorities(snapshot.secret)) > 1


def is_requested(snapshot: Snapshot) -> bool:
    """Whether an annotation or a waiting certificate asks for the first step."""
    return bool(requests(snapshot)) or has_successor(snapshot.secret)


def needs_successor(snapshot: Snapshot, now: float) -> bool:
    """Whether the certificate is old, and no rotation replaces it yet."""
    return is_old(snapshot.secret, now) and not is_rotating(snapshot)


def why_due(snapshot: Snapshot) -> str:
    """Return the reason for the next rotation step; "" if none is due or brokers are still waited for."""
    if not is_rotating(snapshot) or why_waiting(snapshot):
        return ""
    if has_previous(snapshot):
        return "every broker has the new secrets"
    return "a rotation was requested" if is_requested(snapshot) else "every broker uses the new certificate"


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
