"""Finds brokers of a release that is too old for this operator.

Such brokers omit facts that the planners rely on, and exit on settings that the operator writes. So their responses are
not used, and the operator changes nothing while one of them runs.
"""

from collections.abc import Collection, Mapping, Sequence

from automq_broker.contract import release

from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.observe.pods.brokers import node_id_of


class OldBrokerPods:
    """Remembers the pods whose broker is too old, so that the operator also waits while they do not respond."""

    def __init__(self) -> None:
        self._uids: set[str] = set()

    def update(self, pods: Sequence[Object], answers: Mapping[int, Metadata]) -> tuple[str, ...]:
        """Return the names of the pods whose last response came from a release that is too old."""
        old = [each["metadata"] for each in pods if self._is_old(each, answers)]
        self._uids = {each["uid"] for each in old}
        return tuple(sorted(each["name"] for each in old))

    def _is_old(self, pod: Object, answers: Mapping[int, Metadata]) -> bool:
        node_id = node_id_of(pod)
        if node_id is None or node_id not in answers:
            return pod["metadata"]["uid"] in self._uids
        return release.is_too_old(answers[node_id].cluster.release_number)


def why_waiting(pods: Collection[str]) -> str:
    """Return the message for these pods of old brokers."""
    return (
        f"the brokers are too old for this operator, so it runs no failover or rollout: {min(pods)} has a release before "
        f"{release.OLDEST_BESIDE}; roll the operator back, and upgrade the brokers with it first"
    )
