"""Brokers whose bucket fails while the resource names another address for it: the store has moved.

They stay ready, as in any outage, and cannot be drained, so no rollout gets to them: `decide.unready` does. The same holds for
those that serve another cluster at the former address.
"""

from collections.abc import Iterable
from typing import Final

from automq_operator import names
from automq_operator.observe.look import Look
from automq_operator.observe.pods import node_id_of
from automq_operator.shapes import config
from automq_operator.shapes.cluster import Cluster

_ADDRESSES: Final = ("s3.data.buckets=", "s3.wal.path=")


def at_other_address(look: Look, cluster: Cluster) -> dict[int, str]:
    """Uid by node id of the brokers' pods that look for a bucket elsewhere than the resource says."""
    wanted = _addresses(config.common(cluster))
    texts = {each["metadata"]["name"]: (each.get("data") or {}).get(names.COMMON_KEY) for each in look.objects}
    others = {name for name, text in texts.items() if text is not None and _addresses(text) != wanted}
    return {
        node_id: pod["metadata"]["uid"]
        for pod in look.pods
        if (node_id := node_id_of(pod)) is not None and others.intersection(config.mounted(pod["spec"]))
    }


def _addresses(text: str) -> list[str]:
    return [line for line in text.splitlines() if line.startswith(_ADDRESSES)]


class Stranded:
    """Since when each has been failing without a break. Kept in the process: another operator waits anew."""

    def __init__(self) -> None:
        self._since: dict[str, float] = {}

    def since(self, failing: Iterable[str], now: float) -> dict[str, float]:
        """By uid, for the pods that fail now."""
        self._since = {uid: self._since.get(uid, now) for uid in failing}
        return self._since


__all__ = ["Stranded", "at_other_address"]
