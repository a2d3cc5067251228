"""Questions to a cluster that outlast a move or a takeover.

The client library does not wait for a partition between two leaders, and a question that it has addressed to a dead broker
waits for that very broker, although another one has the answer by then.
"""

import contextlib
import time
from collections.abc import Callable
from typing import Any, TypeVar

from automq_broker.commands.kafka_client import TIMEOUT_S, Cluster, answers, is_silence, lacks_leader, library

T = TypeVar("T")

_ATTEMPT_S = 3.0
_PAUSE_S = 0.5
_PASSING = (
    "NOT_COORDINATOR",
    "COORDINATOR_NOT_AVAILABLE",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "_PARTIAL",
    "_DESTROY_BROKER",
)
"""By name, since older client libraries do not know them all."""


def patiently(
    cluster: Cluster, admin: Any, ask: Callable[[float], T], is_final: Callable[[T], bool] = lambda _: True
) -> T:
    """The first final answer of `ask(timeout_s)`, or else its last. Only for what may be done twice. Raises Refused."""
    deadline = time.monotonic() + TIMEOUT_S
    with answers(cluster):
        while time.monotonic() < deadline:
            try:
                with contextlib.suppress(TimeoutError):
                    if is_final(answer := ask(_ATTEMPT_S)):
                        return answer
            except library().KafkaException as error:
                if not may_pass(error.args[0]):
                    raise
            time.sleep(_PAUSE_S)
            admin.list_topics(timeout=TIMEOUT_S)  # it would go on with the leaders that it remembers
        return ask(TIMEOUT_S)  # the broker may be merely slow


def may_pass(error: Any) -> bool:
    """Whether an error of the client library is one that a move or a takeover causes."""
    return lacks_leader(error) or is_silence(error.code()) or error.name() in _PASSING


__all__ = ["may_pass", "patiently"]
