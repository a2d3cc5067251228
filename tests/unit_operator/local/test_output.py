"""The progress output of `automq up`: each event appears once, and a new failure repeats nothing of an earlier one."""

from contextlib import nullcontext
from dataclasses import replace

import pytest
from automq_operator.decide.model import FailoverPolicy, Plan, Policy
from automq_operator.decide.plan import plan
from automq_operator.report.log_lines import Changes
from automq_operator.report.screen import PlainReport, ScreenReport, _rate
from automq_operator.steps import StartBroker, Step, StepFailure
from automq_operator.world import InstanceState, Status
from fakes.kubernetes.fake_cluster import FakeCluster

_POLICY = Policy(failover=FailoverPolicy(restart_grace_s=0))


def lines_of(fake: FakeCluster, changes: Changes, turns: int) -> list[str]:
    reported = []
    for _ in range(turns):
        planned = plan(fake.world(), fake.now, _POLICY)
        reported += [line.text for line in changes.of(fake.world(), planned, {})]
        fake.memory = planned.memory
        for step in planned.steps:
            fake.carry_out(step)
        fake.pass_time()
    return reported


def test_all_brokers_serving_is_reported_each_time_it_becomes_true(capsys: pytest.CaptureFixture[str]) -> None:
    fake, report = FakeCluster.of(3), PlainReport()
    report.decided(fake.world(), Plan())
    report.decided(fake.world(), Plan())
    fake.kill(2)
    report.decided(fake.world(), Plan())
    assert capsys.readouterr().out.count("3 of 3 brokers serve") == 1
    fake.boot(2)
    fake.settle(2)
    report.decided(fake.world(), Plan())
    assert capsys.readouterr().out.count("3 of 3 brokers serve") == 1


def test_suspicion_after_a_recovery_is_reported_once_and_not_as_recovered() -> None:
    fake, changes = FakeCluster.of(3), Changes()
    fake.kill(2)
    assert sum("broker 2: recovered in" in line for line in lines_of(fake, changes, 60)) == 1
    fake.freeze(2)
    reported = lines_of(fake, changes, 20)
    (reason,) = [
        line.removeprefix("broker 2: unresponsive: ") for line in reported if line.startswith("broker 2: unresponsive")
    ]
    assert sum(reason in line for line in reported) == 1, reported
    assert not any("recovered" in line for line in reported)


def test_a_replacement_that_dies_before_it_serves_is_not_called_recovered(monkeypatch: pytest.MonkeyPatch) -> None:
    fake, changes = FakeCluster.of(3), Changes()
    with monkeypatch.context() as patch:
        patch.setattr(FakeCluster, "settle", lambda *_: None)
        fake.kill(2)
        reported = lines_of(fake, changes, 30)
        fake.brokers[2] = replace(fake.brokers[2], partitions_open=1)
        fake.kill(2)
        reported += lines_of(fake, changes, 1)
    assert not any("broker 2: recovered" in line for line in reported), reported
    assert sum("broker 2: recovered in" in line for line in lines_of(fake, changes, 120)) == 1


def test_a_replacement_that_starts_says_what_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    fake, reasons = FakeCluster.of(3), set()
    monkeypatch.setattr(FakeCluster, "settle", lambda *_: None)  # the replacement never gets ready
    fake.kill(2)
    for _ in range(60):
        lines_of(fake, Changes(), 1)
        reasons |= {each.reason for each in fake.memory.recoveries}
    assert "waiting until the new broker is ready" in reasons


def test_lingering_adopter_is_removed_once_and_not_reported_as_blocking() -> None:
    fake, changes = FakeCluster.of(3), Changes()
    fake.kill(2)
    while not fake.adopters:
        lines_of(fake, changes, 1)
    fake.brokers[2] = replace(fake.brokers[2], status=Status.STOPPED, partitions_open=0, takeover=None)
    reported = []
    for _ in range(3):  # the adopter's process is slow to exit
        reported += [line.text for line in changes.of(fake.world(), plan(fake.world(), fake.now, _POLICY), {})]
    assert reported == [
        "broker 2: takeover complete: nothing depends on its WAL; it starts as soon as its adopter has exited",
        "remove the adopter of broker 2: it is no longer needed: the broker is STOPPED",
    ]


@pytest.mark.parametrize(
    "seen", [{"state": InstanceState.ENDED}, {"state": InstanceState.SILENT}, {"unready_since": 1.0}], ids=str
)
def test_broker_active_only_in_the_metadata_is_not_reported_as_serving(
    seen: dict[str, object], capsys: pytest.CaptureFixture[str]
) -> None:
    fake = FakeCluster.of(3)
    fake.instances[2] = replace(fake.instances[2], **seen)
    PlainReport().decided(fake.world(), Plan())
    assert capsys.readouterr().out == ""


def test_one_late_response_does_not_repeat_the_all_serving_line(capsys: pytest.CaptureFixture[str]) -> None:
    fake, report = FakeCluster.of(3), PlainReport()
    for unready_since in (None, 1.0, None):
        fake.instances[2] = replace(fake.instances[2], unready_since=unready_since)
        report.decided(fake.world(), Plan())
    assert capsys.readouterr().out.count("3 of 3 brokers serve") == 1


def test_failing_step_is_reported_once_per_cause_and_when_it_succeeds(
    capsys: pytest.CaptureFixture[str],
) -> None:
    world, report = FakeCluster.of(3).world(), PlainReport()
    for second, cause in enumerate(("disk full", "disk full", "disk full", "read-only", "read-only", "", "disk full")):
        step = StartBroker(node_id=2, reason=f"away for {second} s")
        failures: dict[Step, StepFailure] = {step: StepFailure("StepFailed", cause)} if cause else {}
        report.decided(world, Plan(steps=(step,)))
        report.reconciled(world, Plan(steps=(step,)), failures)
    assert [line.partition(" ")[2] for line in capsys.readouterr().out.splitlines() if "start" in line] == [
        "start broker 2: away for 0 s",
        "start broker 2 -- not done: disk full",
        "start broker 2 -- not done: read-only",
        "start broker 2 -- done now",
        "start broker 2: away for 6 s",
        "start broker 2 -- not done: disk full",
    ]


@pytest.mark.parametrize("is_terminal", [False, True])
def test_addresses_appear_only_when_all_brokers_are_ready(
    is_terminal: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    def output(unready_since: float | None) -> str:
        fake, addresses = FakeCluster.of(3), ["Kafka 127.0.0.1:1"]
        fake.instances[2] = replace(fake.instances[2], unready_since=unready_since)
        with ScreenReport("Data", addresses, dict) if is_terminal else nullcontext(PlainReport(addresses)) as report:
            report.decided(fake.world(), Plan())
            report.decided(fake.world(), Plan())
        return capsys.readouterr().out

    for text, count in ((output(1.0), 0), (output(None), 1)):
        assert (text.count("Kafka 127.0.0.1:1"), text.count("3 of 3 brokers serve")) == (count, count)


@pytest.mark.parametrize(("increase", "seconds", "is_known"), [(0, 2, True), (0, 0, False), (-500, 2, False)])
def test_a_rate_is_unknown_at_the_first_reading_and_after_a_restart(
    increase: int, seconds: int, is_known: bool
) -> None:
    assert (_rate(increase, seconds) != "-") is is_known
