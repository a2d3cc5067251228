"""Why a broker does not serve, in the one word that `kubectl get` shows."""

import pytest
from automq_operator.decide.values import Plan
from automq_operator.memory import Memory
from automq_operator.report.serving import why_not
from automq_operator.world import Instance, InstanceState, World


@pytest.mark.parametrize(
    ("detail", "reason"),
    [("OOMKilled, exit code 137", "OOMKilled"), ("its volume is still attached to its node", "BrokersDown")],
)
def test_the_first_word_of_a_sentence_is_no_reason(detail, reason):
    ended = Instance(node_id=0, uid="u", host="n1", state=InstanceState.ENDED, since=0, detail=detail)
    world = World(slots=(), instances=(ended,))
    assert why_not(world, Plan(memory=Memory()), [0], 0) == (reason, f"broker 0: it ended: {detail}")
