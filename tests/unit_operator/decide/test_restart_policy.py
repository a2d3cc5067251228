"""The restart policy: the health of a revision, and the write that each step gets."""

from dataclasses import replace

import pytest
from automq_operator.decide.model import Plan
from automq_operator.decide.rollout.revision_health import START_TIMEOUT_S, RevisionHealth, revision_health
from automq_operator.decide.rollout.stateful_sets import with_pod_actions
from automq_operator.persisted_state import Memory
from automq_operator.steps import DeletePod, SetOnDelete, SetPartition, StartBroker
from automq_operator.world import Instance, InstanceState, Pod, Slot, StatefulSet, World

NOW = 10_000.0
START = Plan(steps=(StartBroker(node_id=0, reason="it does not run"),))
STATEFUL_SET = StatefulSet(
    name="orders",
    first_node_id=0,
    replicas=2,
    revision="new",
    current_revision="orders-old",
    update_revision="orders-new",
    partition=100_000,
    is_on_delete=False,
    is_observed=True,
    missing=frozenset(),
)
UNSCHEDULED = Pod(
    node_id=0,
    uid="pod-0",
    revision="old",
    controller_revision="orders-old",
    created_at=NOW - 100,
    is_scheduled=False,
    is_ready=False,
    is_terminating=False,
    is_finished=False,
    is_failing=False,
    may_new_template_fit=False,
)


def instance(node_id: int, revision: str, **fields) -> Instance:
    state = InstanceState.RUNNING
    return Instance(node_id=node_id, uid=f"pod-{node_id}", host="a", state=state, since=0, revision=revision, **fields)


def world(**fields) -> World:
    defaults = {"stateful_sets": (STATEFUL_SET,), "pods": (UNSCHEDULED,)}
    return World(slots=(Slot(node_id=0), Slot(node_id=1)), revision="new", **defaults | fields)


@pytest.mark.parametrize(
    ("instances", "health"),
    [
        ([instance(0, "old", reachable_since=0)], RevisionHealth.UNTRIED),
        ([instance(0, "new", unready_since=NOW - START_TIMEOUT_S + 1)], RevisionHealth.STARTING),
        ([instance(0, "new", unready_since=NOW - START_TIMEOUT_S)], RevisionHealth.FAILED),
        ([instance(0, "new", cannot_start="ImagePullBackOff")], RevisionHealth.FAILED),
        ([instance(0, "new", quick_ends=3), instance(1, "new", reachable_since=0)], RevisionHealth.HEALTHY),
    ],
)
def test_a_revision_is_judged_by_its_best_broker(instances: list[Instance], health: RevisionHealth) -> None:
    assert revision_health(world(instances=tuple(instances)), "new", NOW) is health


@pytest.mark.parametrize(
    ("fields", "action"),
    [
        ({}, SetPartition(stateful_set="orders", partition=0)),
        ({"instances": (instance(1, "old"),)}, SetOnDelete(stateful_set="orders")),
        ({"stateful_sets": (replace(STATEFUL_SET, partition=None, is_on_delete=True),)}, DeletePod(uid="pod-0")),
    ],
    ids=["highest outdated pod", "below a running outdated pod", "already OnDelete"],
)
def test_the_plan_names_the_write_that_replaces_an_unscheduled_pod(fields: dict, action: object) -> None:
    (step,) = with_pod_actions(world(**fields), START, NOW).steps
    assert step.action == action


def test_a_start_that_the_stateful_set_makes_by_itself_is_not_planned() -> None:
    creating = world(pods=(), stateful_sets=(replace(STATEFUL_SET, missing=frozenset({0})),))
    assert with_pod_actions(creating, START, NOW) == Plan()


def test_a_start_that_a_gate_delays_is_a_deferral_and_no_step() -> None:
    planned = with_pod_actions(world(memory=Memory(postponed_revision="new")), START, NOW)
    (deferral,) = planned.deferrals
    assert (planned.steps, deferral.subject, deferral.gate) == ((), "broker 0", "not placed")
    assert "maintenance window" in deferral.reason


def test_a_platform_without_stateful_sets_gets_the_step_as_it_is() -> None:
    assert with_pod_actions(world(pods=(), stateful_sets=None), START, NOW) == START
