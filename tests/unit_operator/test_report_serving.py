"""The one-word reason why a broker does not serve, as `kubectl get` shows it."""

import pytest
from automq_operator.decide.model import Plan
from automq_operator.persisted_state import Memory, RecoveryKey
from automq_operator.report.serving import why_not
from automq_operator.world import Adopter, AdopterState, Instance, InstanceState, World


@pytest.mark.parametrize(
    ("detail", "reason"),
    [("OOMKilled, exit code 137", "OOMKilled"), ("its volume is still attached to its node", "BrokersDown")],
)
def test_the_first_word_of_a_sentence_is_no_reason(detail, reason):
    ended = Instance(node_id=0, uid="u", host="n1", state=InstanceState.ENDED, since=0, detail=detail)
    world = World(slots=(), instances=(ended,))
    assert why_not(world, Plan(memory=Memory()), [0], 0) == (reason, f"broker 0: it exited: {detail}")


@pytest.mark.parametrize(
    ("fault", "reason"),
    [({"cannot_start": "ErrImagePull: not found"}, "ErrImagePull"), ({"initializing_since": 0}, "PodInitializing")],
)
def test_a_stuck_adopter_is_named_and_not_the_pod_that_waits_behind_it(fault, reason):
    key = RecoveryKey(node_id=0, broker_epoch=1, volume="wal-0")
    adopter = Adopter(
        key=key, uid="a", granted_epoch=2, beside=2, host="n2", state=AdopterState.PENDING, since=0, **fault
    )
    unplaced = ((0, "Unschedulable: the volume is in use"), (1, "Unschedulable: no room"))
    world, planned = World(slots=(), adopters=(adopter,), unschedulable=unplaced), Plan(memory=Memory())
    reported, message = why_not(world, planned, [0], 0)
    assert reported == reason
    assert "its adopter" in message
    assert why_not(world, planned, [1], 0)[0] == "Unschedulable"
