"""A cloud gives a pod its identity at pod creation, from the annotations that its ServiceAccount has at that time."""

import pytest
from automq_operator.kube import Object
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.rollout.support import uids

ROLE = "eks.amazonaws.com/role-arn"


def with_role(role: str) -> Object:
    return {"template": {"serviceAccount": {"annotations": {ROLE: role} if role else {}}}}


def on_eks(good: str) -> KubeWorld:
    """Return a world whose bucket denies pods that were created with any role but `good`."""
    world = KubeWorld.of()
    roles: dict[str, str] = {}
    start = world.controllers.start

    def with_identity(pod: Object) -> str:
        account = world.api.objects["ServiceAccount", "shop", pod["spec"]["serviceAccountName"]]
        role = roles.setdefault(pod["metadata"]["uid"], account["metadata"]["annotations"].get(ROLE, ""))
        return start(pod) if role == good else "the bucket denies access"

    world.controllers.start = with_identity
    return world


@pytest.mark.sampled(1)
@pytest.mark.parametrize("first", ["", "kakfa"], ids=["forgotten", "mistyped"])
def test_a_corrected_role_reaches_brokers_that_the_bucket_denies(first: str) -> None:
    world = on_eks("kafka")
    world.create(brokers=with_role(first))
    reconciler = world.operator()
    world.run(reconciler, 15)
    assert world.condition("Ready")["reason"] == "CrashLoopBackOff"
    world.change(brokers=with_role("kafka"))
    world.settle(reconciler)


@pytest.mark.thorough
@pytest.mark.parametrize(("before", "after"), [("", "new"), ("old", "new"), ("old", "")])
def test_role_change_is_rolled_out_after_an_operator_crash_that_updated_only_the_account(
    before: str, after: str
) -> None:
    world = KubeWorld.of()
    world.create(brokers=with_role(before))
    world.settle(world.operator())
    pods = uids(world)
    world.change(brokers=with_role(after))
    world.api.denied = frozenset({("apply", "StatefulSet")})
    world.run(world.operator(), 2)
    world.api.denied = frozenset()
    world.run(world.operator(), 60)
    assert len(uids(world)) == 3
    assert set(uids(world).values()).isdisjoint(pods.values())
