"""Keeps the operator's latest report of failover readiness in memory, for the web console."""

from typing import Any

from automq_broker.contract.admin.failover_readiness import (
    REPORT_KEPT_S,
    FailoverReadinessNoted,
    FailoverReadinessRequest,
)
from automq_broker.ports import Clock


class FailoverReport:
    """The latest report of which brokers could fail over unattended.

    It expires, so that the console does not show brokers as ready after their operator has stopped.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._latest: FailoverReadinessRequest | None = None
        self._received_at = 0.0

    def note(self, report: FailoverReadinessRequest) -> FailoverReadinessNoted:
        """Replace the report."""
        self._latest, self._received_at = report, self._clock.monotonic()
        return FailoverReadinessNoted(kept_seconds=REPORT_KEPT_S)

    def current(self) -> dict[str, Any] | None:
        """Return the report's fields and its `age_s`, or None if there is no report or it has expired."""
        age_s = self._clock.monotonic() - self._received_at
        if self._latest is None or age_s >= REPORT_KEPT_S:
            return None
        return {**self._latest.model_dump(), "age_s": age_s}
