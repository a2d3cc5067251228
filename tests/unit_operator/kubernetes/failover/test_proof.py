"""Proof of death from the cloud provider: the same answer twice is proof, and the node then releases the volume."""

import pytest
from automq_operator import kube
from automq_operator.observe.nodes.cloud_instances import APART_S, InstanceDeathProofs, MachineState, ProviderError
from automq_operator.world import Proof
from fakes.kubernetes.random_faults import KilledError
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual
from unit_operator.kubernetes.failover.support import (
    EC2,
    is_recovered,
    node_of,
    running_with_ec2,
    until_recovered,
)


class Answers:
    """A cloud provider that returns the given states in order."""

    def __init__(self, *states: MachineState | None) -> None:
        self.left = list(states)

    async def state(self, machine: str, region: str | None, volume: str) -> MachineState:
        state = self.left.pop(0)
        if state is None:
            raise ProviderError("no answer")
        return state


STOPPED, ALIVE = MachineState.STOPPED, MachineState.ALIVE


@pytest.mark.parametrize(
    ("states", "is_proof"),
    [
        ((STOPPED, STOPPED, STOPPED), True),
        ((ALIVE, ALIVE, STOPPED), False),
        ((STOPPED, ALIVE, STOPPED), False),
        ((STOPPED, None, STOPPED), False),
        ((ALIVE, ALIVE, ALIVE), False),
        ((None, None, None), False),
    ],
)
def test_only_an_answer_that_comes_again_ten_seconds_later_is_proof(
    states: tuple[MachineState | None, ...], is_proof: bool
) -> None:
    async def scenario() -> dict[str, Proof]:
        verdicts, found = InstanceDeathProofs(Answers(*states)), {}
        for at in (0.0, APART_S / 2, APART_S):
            found = await verdicts.proofs({"n1": ("i-1", "")}, frozenset({"n1"}), None, at)
            assert found == {} or at == APART_S
        return found

    assert (run_virtual(scenario()) == {"n1": Proof.MACHINE_STOPPED}) is is_proof


@pytest.mark.thorough
def test_wal_on_a_stopped_machine_is_taken_over_without_manual_action() -> None:
    world, reconciler = running_with_ec2()
    lost = node_of(world, 1)
    world.controllers.kill_node(lost)
    world.run(reconciler, 60)
    assert is_recovered(world)
    assert world.harmed == []
    (recovery,) = world.status["recoveries"]
    assert "adopter waits for the volume" in [each["name"] for each in recovery["stages"]]


@pytest.mark.thorough
def test_running_machine_is_left_alone_however_long_its_node_is_unresponsive() -> None:
    world, reconciler = running_with_ec2()
    uid = world.pod(1)["metadata"]["uid"]
    world.controllers.freeze_node(node_of(world, 1))
    world.run(reconciler, 100)
    assert world.condition("FencingPending")["status"] == "True"
    assert world.pod(1)["metadata"]["uid"] == uid
    assert (world.harmed, world.adopters()) == ([], [])


@pytest.mark.thorough
def test_a_provider_that_refuses_to_answer_proves_nothing() -> None:
    world, reconciler = running_with_ec2()
    world.is_provider_up = False
    world.controllers.kill_node(node_of(world, 1))
    world.run(reconciler, 60)
    pending = world.condition("FencingPending")
    assert pending["status"] == "True"
    assert "its node is not ready; UnauthorizedOperation" in pending["message"]
    world.is_provider_up = True
    until_recovered(world, reconciler)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_alive", [False, True])
def test_deleted_node_is_proof_only_if_the_provider_confirms_it(is_alive: bool) -> None:
    world, reconciler = running_with_ec2()
    lost = node_of(world, 1)
    (world.controllers.freeze_node if is_alive else world.controllers.kill_node)(lost)
    world.controllers.delete_node(lost)
    world.run(reconciler, 15)
    if is_alive:
        assert world.condition("FencingPending")["status"] == "True"
        assert world.adopters() == []
    else:
        until_recovered(world, reconciler)
    assert world.asked
    assert world.harmed == []


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_without_a_provider_a_deleted_node_is_left_to_kubernetes_and_the_wal_recovered() -> None:
    world, reconciler = running_with_ec2(proof={})
    lost = node_of(world, 1)
    world.controllers.kill_node(lost)
    world.controllers.delete_node(lost)
    world.run(reconciler, 15)
    assert world.brokers[1].status == "FENCED"
    until_recovered(world, reconciler, 260)
    assert world.harmed == []


def test_a_node_of_the_same_name_on_another_machine_says_nothing_about_the_first() -> None:
    world, reconciler = running_with_ec2()
    lost = node_of(world, 1)
    first = world.controllers.node(lost)["spec"]["providerID"]
    world.controllers.freeze_node(lost)
    world.controllers.node(lost)["spec"]["providerID"] = "aws:///eu-central-1a/i-99"
    world.controllers.dead.add("n99")
    world.run(reconciler, 30)
    assert set(world.asked) == {first}
    assert world.condition("FencingPending")["status"] == "True"
    assert world.harmed == []


@pytest.mark.sampled(1)
@pytest.mark.parametrize("survives", range(19))
def test_an_operator_killed_at_any_write_of_a_takeover_is_continued_by_a_fresh_one(survives: int) -> None:
    world, reconciler = running_with_ec2()
    lost = node_of(world, 1)
    world.controllers.kill_node(lost)
    left, watch = [survives], world.api.before_write

    def kill(verb: str, kind: kube.Kind, name: str) -> None:
        assert watch is not None
        if left[0] == 0:
            raise KilledError
        left[0] -= 1
        watch(verb, kind, name)

    world.api.before_write = kill
    with pytest.raises(KilledError):
        world.run(reconciler, 60)
    world.api.before_write = watch
    world.pass_time(5.0)
    reconciler = world.operator()
    until_recovered(world, reconciler)
    world.run(reconciler, 5)
    assert world.harmed == []
    assert [each["broker"] for each in world.status["recoveries"]] == [1]


def test_a_broker_that_never_registered_is_scaled_away_from_a_dead_machine() -> None:
    world = KubeWorld.of()
    world.create(failover={"proof": EC2})
    world.settle(reconciler := world.operator())
    world.change(brokers={"replicas": 4})
    run_virtual(reconciler.reconcile())
    world.controllers.step()
    world.controllers.kill_node(node_of(world, 3))
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 10, seconds=5.0)
    assert 3 not in world.brokers
    assert (world.pod(3), world.status["blocked"], world.harmed) == (None, [], [])


def test_unschedulable_adopter_eventually_gets_the_volume_from_a_crashing_broker() -> None:
    world = KubeWorld.of()
    world.create()
    world.settle(reconciler := world.operator())
    world.controllers.full = {node_of(world, 0), node_of(world, 2)}
    world.controllers.crashing = {"orders-broker-1"}
    world.run(reconciler, 25, seconds=5.0)
    assert (world.brokers[1].open, world.harmed) == (0, [])
