"""Finds the topic names that an AutoMQLink may select before the brokers have accepted it.

Brokers refuse to create a topic that one of their links selects. Until they know the link, an AutoMQTopic could create
an empty topic in place of the copy.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from automq_operator import kube
from automq_operator.kube import ForbiddenError, Object
from automq_operator.observe.api.snapshot import SharedCaches

_LITERAL_START: Final = re.compile(r"(?:[A-Za-z0-9_-](?![*?{]))*")


async def pending_links(shared: SharedCaches, namespace: str, cluster: str) -> dict[str, tuple[str, ...]]:
    """Return the cluster's pending AutoMQLinks by name, each with the prefixes of the names that it may select.

    An installation may lack the CRD, or the permission to read it. Raises KubeError.
    """
    found: list[Object] = []
    with suppress(ForbiddenError):
        if await shared.has_kind(kube.LINK):
            found, _ = await shared.views.entities(kube.LINK, namespace, cluster)
    return {
        each["metadata"]["name"]: tuple(map(_prefix, each["spec"]["topics"]["include"]))
        for each in found
        if each["metadata"]["namespace"] == namespace
        and (each.get("status") or {}).get("appliedGeneration") != each["metadata"].get("generation")
    }


def link_that_may_select(topic: str, pending: Mapping[str, tuple[str, ...]]) -> str:
    """Return the name of a pending link that may select the topic, or ""."""
    return next((name for name, prefixes in pending.items() if topic.startswith(prefixes)), "")


def _prefix(pattern: str) -> str:
    """Return a text with which every match of an RE2 pattern begins.

    The operator does not evaluate the patterns: `re` has another syntax, and can take exponential time.
    """
    start = _LITERAL_START.match(pattern)
    return start[0] if start and "|" not in pattern else ""
