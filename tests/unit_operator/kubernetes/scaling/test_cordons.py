"""A cordon records its owner. The operator lifts its own cordons, even after losing its memory, and never a manual one."""

from typing import Any

import pytest
from automq_broker.contract import admin
from automq_operator.broker_api import NoAnswerError, NotUnderstoodError
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import Brokers, KubeWorld

pytestmark = pytest.mark.thorough

IMAGE = "automq/broker:0.2.0"


def three() -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(nodes=5)
    world.create(brokers={"replicas": 3})
    operator = world.operator()
    world.settle(operator)
    return world, operator


def idle(world: KubeWorld) -> list[int]:
    return [each for each, broker in sorted(world.brokers.items()) if broker.cordoned or not broker.open]


def change(world: KubeWorld, operator: Reconciler, what: str) -> None:
    if what == "typo":
        world.controllers.missing_images = {"automq/broker:typo"}
        world.change(image="automq/broker:typo")
        world.run(operator, 60, seconds=5.0)
        return
    world.change(**({"image": IMAGE} if what == "rollout" else {"brokers": {"replicas": 2}}))
    while not any(broker.cordoned for broker in world.brokers.values()):
        world.run(operator, 1)


@pytest.mark.parametrize("what", ["typo", "rollout", "scale-in"])
def test_cluster_deleted_during_a_change_has_no_idle_broker_when_recreated(
    what: str,
) -> None:
    world, operator = three()
    change(world, operator, what)
    assert idle(world)
    world.api.remove(world.resource)
    while world.api.of("AutoMQCluster") or world.api.of("Pod"):
        world.run(operator, 1, seconds=5.0)
    world.create(brokers={"replicas": 3}, image=IMAGE)
    world.run(world.operator(), 60, seconds=5.0)
    assert idle(world) == []


def test_manually_drained_broker_stays_drained_through_a_rolling_restart() -> None:
    world, operator = three()
    world.brokers[1].cordoned = True
    world.change(image=IMAGE)
    world.run(operator, 100, seconds=5.0)
    assert idle(world) == [1]
    assert world.condition("Progressing")["status"] == "False"


@pytest.mark.parametrize(
    "errors",
    [(NoAnswerError,) * 3, (NotUnderstoodError, NotUnderstoodError, NoAnswerError)],
    ids=["the controller pauses", "the only upgraded broker pauses"],
)
def test_a_drain_that_meets_a_pause_leaves_no_cordon_behind(
    monkeypatch: pytest.MonkeyPatch, errors: tuple[type[Exception], ...]
) -> None:
    world, operator = three()
    left, answer = list(errors), Brokers.change

    async def paused(brokers: Brokers, node_ids: Any, call: admin.Call, *others: Any) -> Any:
        if call is admin.DRAIN and left:
            raise left.pop()("not now")
        return await answer(brokers, node_ids, call, *others)

    monkeypatch.setattr(Brokers, "change", paused)
    world.change(image=IMAGE)
    world.run(operator, 100, seconds=5.0)
    assert not left
    assert idle(world) == []
    assert world.condition("Progressing")["status"] == "False"


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["before the drain", "before its cancellation"])
def test_manual_cordon_set_between_snapshot_and_step_stays(monkeypatch: pytest.MonkeyPatch, is_cancelled: bool) -> None:
    world, operator = three()
    drained, answer = [], Brokers.change

    async def overtaken(brokers: Brokers, node_ids: Any, call: admin.Call, model: Any, question: Any) -> Any:
        if call is admin.DRAIN and question.is_cancelled == is_cancelled and not drained:
            drained.append(question.node_id)
            await answer(brokers, node_ids, call, model, admin.DrainRequest(node_id=question.node_id))
        return await answer(brokers, node_ids, call, model, question)

    monkeypatch.setattr(Brokers, "change", overtaken)
    world.change(image=IMAGE)
    world.run(operator, 50, seconds=5.0)
    assert idle(world) == drained != []
    assert world.condition("Progressing")["status"] == "False"


def test_scale_in_to_the_broker_that_a_rollout_just_drained_finishes() -> None:
    world, operator = three()
    world.change(image=IMAGE)
    while not world.brokers[0].cordoned:
        world.run(operator, 1)
    world.change(brokers={"replicas": 1})
    world.run(operator, 40, seconds=5.0)
    assert [pod["spec"]["containers"][0]["image"] for pod in world.api.of("Pod")] == [IMAGE]
    assert (idle(world), sorted(world.forgotten)) == ([], [1, 2])


def test_scale_in_by_two_names_the_manual_cordon_it_waits_for_and_fails_no_step() -> None:
    world = KubeWorld.of()
    world.create()
    reconciler = world.operator()
    world.settle(reconciler)
    world.brokers[0].cordoned = True
    world.change(brokers={"replicas": 1})
    world.run(reconciler, 5)
    assert [each.open for each in world.brokers.values()] == [0, 0, 4]
    assert world.condition("Progressing")["message"].endswith("lift the cordon of broker 0")
    assert world.condition("Degraded")["status"] == "False"
    world.brokers[0].cordoned = False
    world.run(reconciler, 10)
    assert len(world.api.of("Pod")) == 1


@pytest.mark.parametrize("replicas", [3, 2], ids=["by a rollout", "by a scale-in"])
def test_drained_paused_broker_is_reported_as_such(replicas: int) -> None:
    world, operator = three()
    world.change(brokers={"replicas": replicas}, **({"image": IMAGE} if replicas == 3 else {}))
    while not idle(world):
        world.run(operator, 1)
    (node_id,) = idle(world)
    world.change(brokers={"replicas": replicas, "paused": [node_id]})
    world.run(operator, 25)
    assert world.condition("Progressing")["message"].startswith(f"broker {node_id} is paused")
