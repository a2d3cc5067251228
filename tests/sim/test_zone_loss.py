"""A zone with the controller is lost while the WALs are in the bucket. The simulator checks every acknowledged record."""

import logging

import pytest

from sim.cluster.zone_loss import Scenario, ZoneLossRun
from sim.environment.loop import run_seeded
from sim.run import Outcome
from sim.trace import Trace

pytestmark = pytest.mark.thorough


def run(scenario: Scenario, caplog: pytest.LogCaptureFixture, seed: int = 1) -> None:
    async def outcome() -> Outcome:
        return await ZoneLossRun(scenario, seed, Trace(None)).outcome()

    caplog.set_level(logging.CRITICAL)
    ended = run_seeded(outcome, seed)
    assert ended.violation is None, "\n".join([str(ended.violation), *ended.recent])
    assert scenario.active_at_end == scenario.brokers, "the zone's brokers return by themselves"


@pytest.mark.parametrize("is_frozen", [False, True], ids=["cut off, reaching the bucket", "frozen"])
def test_a_third_of_the_brokers_is_taken_over_within_65_seconds(is_frozen, caplog):
    run(scenario := Scenario(brokers=3, in_zone=1, is_frozen=is_frozen, outage_s=65.0), caplog)
    assert scenario.writable_after_s is not None
    assert min(scenario.granted_after_s) >= 30


def test_half_of_the_brokers_are_taken_over_only_after_the_brake_although_they_keep_the_controller(caplog):
    run(scenario := Scenario(brokers=4, in_zone=2, is_frozen=False, outage_s=75.0), caplog)
    assert scenario.writable_after_s is not None
    assert min(scenario.granted_after_s) >= 45
    assert scenario.late_acks > 0


def test_a_stall_below_the_threshold_causes_no_takeover(caplog):
    run(scenario := Scenario(brokers=3, in_zone=1, is_frozen=True, outage_s=35.0), caplog)
    assert scenario.granted_after_s == []
