"""Permanently refused API calls: an optional call blocks nothing, and a required call is reported."""

import asyncio

import pytest
from automq_operator import kube
from automq_operator.kube import ForbiddenError, InvalidError, KubeError, UnavailableError
from fakes.kubernetes.world import S3, KubeWorld
from fakes.virtual_time import run_virtual
from unit_operator.kubernetes.cluster import support as deletion
from unit_operator.kubernetes.failover.support import (
    node_of,
    running_with_ec2,
    until_recovered,
)
from unit_operator.kubernetes.rollout.support import running_with_config

WEBHOOK_DOWN = UnavailableError("Internal error occurred: failed calling webhook")
DENIED = InvalidError("admission webhook denied the request")
QUOTA = ForbiddenError("exceeded quota")
OTHER_SETTINGS = {"s3": S3 | {"endpoint": "http://other.example:9000"}}


def refuse(world: KubeWorld, verb: str, kind: kube.Kind, error: KubeError) -> None:
    def admit(asked: str, what: kube.Kind, name: str) -> None:
        if (asked, what) == (verb, kind):
            raise error
        world._watch(asked, what, name)

    world.api.before_write = admit


def test_deletion_without_pod_finalizers_keeps_volumes_of_unobserved_shutdowns() -> None:
    world, reconciler = deletion.running(deletionPolicy="Delete")
    refuse(world, "patch", kube.POD, DENIED)
    world.controllers.is_quick = True
    world.api.remove(world.resource)
    world.run(reconciler, 8, seconds=60.0)
    assert deletion.is_gone(world)
    assert len(deletion.claims(world)) == 3


def test_forbidden_add_on_kinds_block_no_takeover() -> None:
    world, _ = running_with_ec2()
    world.api.has_add_ons, world.api.forbidden = True, frozenset({"PodMonitor", "Certificate"})
    world.api.denied = frozenset({("apply", "PodMonitor")})
    world.controllers.kill_node(node_of(world, 1))
    until_recovered(world, reconciler := world.operator(), 25)
    world.run(reconciler, 1)
    assert "podmonitors" in world.condition("Degraded")["message"]


def test_no_broker_is_rolled_to_settings_whose_config_map_is_refused() -> None:
    world, reconciler = running_with_ec2()
    refuse(world, "apply", kube.CONFIG_MAP, QUOTA)
    world.change(storage=OTHER_SETTINGS)
    world.run(reconciler, 8)
    assert world.condition("Ready")["status"] == "True"
    assert "exceeded quota" in world.condition("Degraded")["message"]


def test_no_adopter_takes_a_volume_without_its_settings() -> None:
    world, reconciler = running_with_ec2()
    refuse(world, "apply", kube.CONFIG_MAP, QUOTA)
    world.change(storage=OTHER_SETTINGS)
    world.controllers.kill_node(node_of(world, 1))
    until_recovered(world, reconciler, 40)


def test_blocked_recovery_names_the_refusal() -> None:
    world, reconciler = running_with_ec2()
    refuse(world, "delete", kube.ATTACHMENT, DENIED)
    world.controllers.kill_node(node_of(world, 1))
    world.run(reconciler, 8, seconds=5.0)
    assert str(DENIED) in world.condition("Degraded")["message"]
    world.api.before_write = None
    until_recovered(world, reconciler)


def test_deletion_reports_that_it_waits_for_proof_of_death() -> None:
    world, reconciler = running_with_ec2()
    world.is_provider_up = False
    world.controllers.kill_node(node_of(world, 1))
    world.api.remove(world.resource)
    world.run(reconciler, 2)
    assert "UnauthorizedOperation" in world.condition("FencingPending")["message"]


def test_unreadable_node_is_not_reported_as_ready() -> None:
    world, _ = running_with_ec2()
    world.api.forbidden = frozenset({"Node"})
    world.controllers.kill_node(node_of(world, 1))
    world.run(world.operator(), 2)
    assert "may not read node" in world.condition("FencingPending")["message"]


def test_unwritable_status_is_reported_by_one_event() -> None:
    world, reconciler = running_with_ec2()
    refuse(world, "patch", kube.CLUSTER, DENIED)
    world.controllers.kill_node(node_of(world, 1))
    with pytest.raises(TimeoutError):
        run_virtual(asyncio.wait_for(reconciler.run(), 55.0))
    assert sum(str(DENIED) in each["note"] for each in world.api.of("Event")) == 1


# --- An apply fails because of a manually added field: the condition says what to do.


REFUSAL = 'PodDisruptionBudget.policy "orders" is invalid: minAvailable and maxUnavailable cannot be both set'


@pytest.mark.parametrize("is_there", [True, False])
def test_invalid_object_is_reported_with_a_remedy_if_a_manual_edit_can_be_the_cause(
    is_there: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> kube.Object:
        raise kube.InvalidError(REFUSAL)

    world, reconciler = running_with_config({})
    (budget,) = world.api.of("PodDisruptionBudget")
    del budget["spec"]["maxUnavailable"]
    world.api.put(budget)
    if not is_there:
        world.api.remove(budget)
    monkeypatch.setattr(type(world.api), "apply", refuse)
    world.run(reconciler, 2)
    message = world.condition("Degraded")["message"]
    assert (REFUSAL in message, "edited by hand" in message) == (True, is_there)
