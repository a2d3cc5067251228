"""The report of failover readiness that a broker keeps for the console."""

from types import SimpleNamespace

from automq_broker.admin.failover_report import FailoverReport
from automq_broker.contract.admin.failover_readiness import FailoverReadinessRequest


def test_a_report_expires_unless_it_is_repeated() -> None:
    clock = SimpleNamespace(now=5.0, monotonic=lambda: clock.now)
    report, request = FailoverReport(clock), FailoverReadinessRequest(ready=[1], gaps=[])
    assert report.current() is None
    kept_s = report.note(request).kept_seconds
    clock.now += kept_s - 1
    assert report.current() == {"ready": [1], "gaps": [], "age_s": kept_s - 1}
    clock.now += 1
    assert report.current() is None
    report.note(request)
    assert report.current()["age_s"] == 0
