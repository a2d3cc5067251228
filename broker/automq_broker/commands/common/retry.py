"""Retries that let a command's Kafka requests survive a partition move or a failover.

librdkafka does not wait for a partition that is between two leaders. A request that it has addressed to a dead broker
also keeps waiting for that broker, even after another one has taken over.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from automq_broker.commands.common.kafka_client import (
    RETRY_S,
    TIMEOUT_S,
    Cluster,
    is_no_response,
    lacks_leader,
    library,
    translating_errors,
)
from automq_broker.commands.common.output import echo
from automq_broker.kernel.errors import Refused

T = TypeVar("T")

_ATTEMPT_S = 3.0
_PAUSE_S = 0.5
_TRANSIENT_ERRORS = (
    "NOT_COORDINATOR",
    "COORDINATOR_NOT_AVAILABLE",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "FENCED_LEADER_EPOCH",
    "UNKNOWN_LEADER_EPOCH",
    "_PARTIAL",
    "_DESTROY_BROKER",
)
"""Transient errors, listed by name because older client libraries lack some of the codes."""


def with_retries(
    cluster: Cluster, admin: Any, attempt: Callable[[float], T], is_final: Callable[[T], bool] = lambda _: True
) -> T:
    """Retry `attempt(timeout_s)` until its result is final, or return the last result.

    All calls under one deadline share the time for retries. After that, a call makes a single attempt. Only for
    idempotent requests. Raises Refused.
    """
    retry_until = time.monotonic() + RETRY_S - cluster.elapsed_s()
    with translating_errors(cluster):
        while time.monotonic() < retry_until:
            with _ignoring_transient_errors():
                if is_final(answer := attempt(_ATTEMPT_S)):
                    return answer
            time.sleep(_PAUSE_S)
            with _ignoring_transient_errors():
                admin.list_topics(timeout=_ATTEMPT_S)  # refresh the cached leaders
        # The broker may only be slow. Half of the time is kept for the caller, which may get the rest elsewhere.
        return attempt(cluster.timeout_s(2 * TIMEOUT_S) / 2)


@contextlib.contextmanager
def _ignoring_transient_errors() -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        pass
    except library().KafkaException as error:
        if not is_transient(error.args[0]):
            raise


def retry_indefinitely(attempt: Callable[[], T], gives_up: Callable[[], bool]) -> T:
    """Retry `attempt` through transient errors until `gives_up()` is true. For commands that run until they are stopped."""
    has_warned = False
    while True:
        try:
            return attempt()
        except Refused as refused:
            if gives_up() or not _is_transient_cause(refused.__cause__):
                raise
            if not has_warned:
                has_warned = True
                echo(f"still waiting: {refused}", err=True)
        time.sleep(_PAUSE_S)


def _is_transient_cause(cause: BaseException | None) -> bool:
    if isinstance(cause, library().KafkaException):
        return is_transient(cause.args[0])
    return isinstance(cause, TimeoutError)


def is_transient(error: Any) -> bool:
    """Whether a client error is transient, as those caused by a partition move or a failover are."""
    return lacks_leader(error) or is_no_response(error.code()) or error.name() in _TRANSIENT_ERRORS
