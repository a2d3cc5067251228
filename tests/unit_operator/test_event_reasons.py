"""The names that users filter and alert on, and the Events that a failover, a halted rollout and a failed step post."""

import re
from typing import get_args

import pytest
from automq_operator import broker_api, kube, names
from automq_operator.decide.model import Deferral, FailoverPolicy, Plan, Policy
from automq_operator.decide.plan import plan
from automq_operator.event_reasons import EventReason, Severity
from automq_operator.gates import Gate
from automq_operator.persisted_state import Stage
from automq_operator.report.conditions import conditions
from automq_operator.report.log_lines import Changes
from automq_operator.steps import SetConfigs, StartBroker, Step, StepFailure
from fakes.kubernetes.fake_cluster import FakeCluster
from unit_operator.kubernetes.failover.support import node_of, running, until_recovered

POLICY = Policy(failover=FailoverPolicy(restart_grace_s=0))
ERRORS = (kube.KubeError, broker_api.NoAnswerError, broker_api.RefusedError)
PUBLIC_NAMES = {
    "gates": (
        set(Gate),
        """no proof; silence; unreachable; node not ready;
        controller cut off; zone unreachable; restart grace; brake; survivors busy;
        volume; untried form; not wanted; zone without survivor; adopter without a machine; log out of reach; missed;
        log at stake; cannot start; backoff; init container; not ready; not placed; not well; failed form; retention;
        volume deleted; growing; form; moving; old form; bounds; simulation; pause; saturated; held;
        platform; brokers; volumes; volumes kept; busy; limit; paused; window""",
    ),
    "stages": (
        set(Stage),
        """suspect; restart grace; proven dead; fenced, rescue granted; adopter waits for the volume; draining;
        streams closed; adopter done; replacement starts; done""",
    ),
    "steps": (
        {each.TYPE.name for each in get_args(Step)},
        """GrantRescue; ReleaseVolume; CreateAdopter; DeleteAdopter; ConfirmDrained; StartBroker; DrainBroker;
        UncordonBroker; StopBroker; RetireBroker; SetConfigs; RaiseFeatures; ScaleTo; ApplyObject; DeleteObject;
        DeleteVolume; LetGo; ForceDetach""",
    ),
    "errors": (
        {each.reason for base in ERRORS for each in (base, *base.__subclasses__())},
        "Kube; NotFound; Conflict; Forbidden; Invalid; Unavailable; NoAnswer; Refused; NotUnderstood; NotServed",
    ),
    "Warning Events": (
        {each for each in EventReason if each.severity is Severity.WARNING},
        """BrokerUnresponsive; BrokerExited; FencingPending; FailoverStarted; FailoverPaused; WALUnavailable;
        ZoneUnreachable; NodeOutOfService; BrokerNotReady; BrokerUnschedulable; PodCannotStart; RolloutHalted;
        ScalingLimited; BrokersSaturated; VolumeDeleted; VolumeKept; WALRetained; StepFailed;
        ReconciliationFailed""",
    ),
    "Normal Events": (
        {each for each in EventReason if each.severity is Severity.NORMAL},
        """BrokerResponsive; FailoverProgressing; FailoverWaiting; FailoverCompleted; BrokerFenced; ReleasingVolume;
        AdopterCreated; AdopterDeleted; WALRecovered; StartingBroker; DrainingBroker; DrainWaiting;
        StoppingBroker; BrokerUncordoned; BrokerRetired; PodInitializing; RolloutWaiting; ConfigChanged;
        FeaturesUpgraded; Scaling; ScalingWaiting; ObjectApplied; ObjectDeleted; WaitingForResources;
        DeletingVolume; DeletionWaiting; FinalizerRemoved; BrokerPaused; ReconciliationPaused""",
    ),
}
"""The current names of each kind, and the released ones. Names may be added, but never changed or removed."""


@pytest.mark.parametrize("kind", PUBLIC_NAMES)
def test_released_names_stay(kind):
    current, released = PUBLIC_NAMES[kind]
    assert set(re.split(r";\s+", released)) - current == set()


@pytest.mark.parametrize(
    ("subject", "gate", "expected"),
    [
        ("rollout", "not well", {"RolloutHalted": "BrokerNotWell"}),
        ("rollout", "failed form", {"RolloutHalted": "BrokerNotWell"}),
        ("rollout", "retention", {"RolloutHalted": "RetentionNotApplied"}),
        ("rollout", "growing", {"RolloutHalted": "VolumesGrow"}),
        ("rollout", "window", {"RolloutHalted": "OutsideWindow"}),
        ("rollout", "paused", {"RolloutHalted": "BrokerPaused"}),
        ("rollout", "volume deleted", {"RolloutHalted": "VolumeDeleted"}),
        ("rollout", "busy", {}),
        ("scaling", "bounds", {"ScalingLimited": "AutoscalerBounds"}),
        ("scaling", "limit", {"ScalingLimited": "Limit"}),
        ("scaling", "simulation", {"ScalingLimited": "Simulation"}),
        ("scaling", "busy", {"ScalingLimited": "Busy"}),
        ("scaling", "window", {}),
        ("broker 1", "zone without survivor", {"WALUnavailable": "NoSurvivor"}),
        ("broker 1", "adopter without a machine", {"WALUnavailable": "Unschedulable"}),
        ("broker 1", "log out of reach", {"WALUnavailable": "OutOfReach"}),
        ("broker 1", "log at stake", {"VolumeDeleted": "LogAtStake"}),
        ("broker 1", "no proof", {"FencingPending": "NoProof"}),
        ("broker 1", "limit", {}),
        ("broker 1", "paused", {}),
        ("broker 1", "busy", {}),
        ("end", "volumes kept", {"WALRetained": "NotKnownToBeClean"}),
        ("configs", "old form", {"ConfigNotApplied": "AfterRollout"}),
    ],
)
def test_a_gate_sets_its_released_condition(subject, gate, expected):
    planned = Plan(deferrals=(Deferral(subject=subject, gate=Gate(gate), reason="why"),))
    assert dict(true_conditions(planned, {}).items() - true_conditions(Plan(), {}).items()) == expected


def true_conditions(planned, failures):
    fake = FakeCluster.of(3)
    return {each.type: each.reason for each in conditions(fake.world(), planned, failures, fake.now) if each.is_true}


def test_the_reason_of_a_refused_config_does_not_depend_on_the_message():
    step = SetConfigs(upserts=(("a", "1"),), deletes=(), reason="it differs")
    failures = {step: StepFailure("NotUnderstood", "a: unknown setting")}
    assert true_conditions(Plan(steps=(step,)), failures)["ConfigNotApplied"] == "NotUnderstood"


def reconcile(fake, changes):
    planned = plan(fake.world(), fake.now, POLICY)
    lines = changes.of(fake.world(), planned, {})
    fake.memory = planned.memory
    for step in planned.steps:
        fake.carry_out(step)
    fake.pass_time()
    return [line.event for line in lines]


@pytest.mark.parametrize("is_restarting", [False, True], ids=["one operator", "a new operator for each reconcile"])
def test_a_failover_starts_and_completes_once(is_restarting):
    fake, changes = FakeCluster.of(3), Changes()
    fake.kill(2)
    events = [each for _ in range(60) for each in reconcile(fake, Changes() if is_restarting else changes)]
    ends = ["FailoverStarted", "FailoverCompleted"]
    assert [each for each in events if each in ends] == ends


def test_an_unresponsive_broker_starts_no_failover_without_proof():
    fake, changes = FakeCluster.of(3), Changes()
    fake.freeze(2)
    assert [each for _ in range(20) for each in reconcile(fake, changes)] == ["BrokerUnresponsive"]


def warnings(world):
    return [each["reason"] for each in world.api.of("Event") if "regarding" in each and each["type"] == "Warning"]


def test_a_rollout_posts_a_warning_only_when_it_halts():
    world, reconciler = running(brokers={"replicas": 2})
    world.change(image="automq/broker:good")
    world.settle(reconciler)
    assert {world.pod(each)["spec"]["containers"][0]["image"] for each in (0, 1)} == {"automq/broker:good"}
    assert warnings(world) == []
    world.controllers.missing_images.add("automq/broker:typo")
    world.change(image="automq/broker:typo")
    world.run(reconciler, 12)
    assert warnings(world).count("RolloutHalted") == 1


def test_the_event_of_a_step_depends_on_its_outcome_and_not_on_its_words():
    world, step = FakeCluster.of(3).world(), StartBroker(node_id=1, reason="it needs no proof")
    (done,) = Changes().of(world, Plan(steps=(step,)), {})
    (failed,) = Changes().of(world, Plan(steps=(step,)), {step: StepFailure("Forbidden", "denied")})
    assert (done.event, failed.event) == ("StartingBroker", "StepFailed")


def test_a_conflict_posts_a_warning_only_if_the_next_attempt_fails_too():
    world, step, changes = FakeCluster.of(3).world(), StartBroker(node_id=1, reason="it is down"), Changes()
    conflict = {step: StepFailure(kube.ConflictError.reason, "it has changed since it was read")}
    lines = [changes.of(world, Plan(steps=(step,)), each) for each in (conflict, {}, conflict, conflict)]
    assert [line.event for (line,) in lines] == [None, "StartingBroker", None, "StepFailed"]


def test_kubernetes_gets_the_reason_the_type_and_the_stage_label():
    world, reconciler = running()
    world.controllers.kill_node(lost := node_of(world, 1))
    world.controllers.taint(lost, names.OUT_OF_SERVICE)
    until_recovered(world, reconciler)
    world.run(reconciler, 2)
    events = [each for each in world.api.of("Event") if "regarding" in each]
    types = {each["reason"]: each["type"] for each in events}
    assert (types["FailoverStarted"], types["FailoverCompleted"]) == ("Warning", "Normal")
    assert any(each["note"].startswith("broker 1: starting the adopter: ") for each in events)
