"""A hanging admission webhook blocks only work that needs the writes it selects, and the operator recovers afterwards."""

import asyncio
import re
from collections.abc import Callable

import pytest
from automq_operator import kube, names
from automq_operator.observe.api.snapshot import PollingReader, SharedCaches
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.reused import reused
from fakes.kubernetes.webhook import FakeWebhookApi, Webhook
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual
from unit_operator.entities.support import Topics, Users, fail, with_two_users
from unit_operator.kubernetes.failover.support import EC2, is_recovered, node_of


def hanging(calls: str) -> Webhook:
    return Webhook(re.compile(calls).match)


@reused
def running() -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(fake=FakeWebhookApi)
    world.create(failover={"proof": EC2})
    world.settle(reconciler := world.operator())
    return world, reconciler


async def within(seconds: int, world: KubeWorld, is_done: Callable[[], object]) -> bool:
    for _ in range(0, seconds, 2):
        await asyncio.sleep(2.0)
        world.pass_time(2.0)
        if is_done():
            return True
    return False


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("calls", "seconds"),
    [("create Event", 30), ("create SelfSubject", 30), ("patch PersistentVolumeClaim", 30), (".*/status", 130)],
)
def test_takeover_proceeds_while_unrelated_writes_hang(calls: str, seconds: int) -> None:
    world, _ = running()
    world.api.webhook = hanging(calls)
    world.change(wal={"size": "40Gi"})
    world.controllers.kill_node(node_of(world, 1))

    async def go() -> None:
        working = asyncio.create_task(world.operator().run())
        assert await within(seconds, world, lambda: not world.brokers[1].open)
        world.api.webhook = None
        assert await within(90, world, lambda: is_recovered(world) and world.status["recoveries"])
        working.cancel()

    run_virtual(go())
    assert world.harmed == []


def test_only_recovery_steps_run_before_the_status_records_them() -> None:
    world, reconciler = running()
    world.api.denied = frozenset({("patch", "AutoMQCluster")})
    world.change(brokers={"config": {"log.retention.ms": "1000"}})
    world.controllers.kill_node(node_of(world, 1))
    with pytest.raises(kube.ForbiddenError):
        world.run(reconciler, 1)
    assert not world.configured
    world.api.denied = frozenset()
    world.run(reconciler, 1)
    assert world.configured


def test_object_queued_behind_hanging_writes_is_written() -> None:
    world, reconciler = running()
    world.api.webhook = hanging("patch PersistentVolumeClaim .*[01]$")
    world.change(wal={"size": "40Gi"})

    async def go() -> None:
        working = asyncio.create_task(reconciler.run())
        grown = "patch", "PersistentVolumeClaim", "wal-orders-broker-2"
        assert await within(120, world, lambda: grown in world.api.writes)
        working.cancel()

    run_virtual(go())


def test_without_access_reviews_a_forbidden_kind_counts_as_unreadable() -> None:
    api = FakeWebhookApi(forbidden=frozenset({"Node"}))
    api.webhook = hanging("create SelfSubject")
    assert run_virtual(SharedCaches(api, lambda: 0.0, PollingReader(api, lambda: 0.0, ())).all(kube.NODE)) is None


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("made", "calls"),
    [(Topics, r"patch \w+ odd"), (Topics, ".*/status odd"), (Topics, "create Event"), (Users, "create Secret odd")],
)
def test_resources_are_created_and_deleted_while_many_other_writes_hang(made: type[Topics | Users], calls: str) -> None:
    kafka = made(world := KubeWorld.of(fake=FakeWebhookApi))
    spec, odd = {"deletionPolicy": "Delete"} if made is Topics else {}, [f"odd{each}" for each in range(25)]
    kafka.apply("retired", **spec)
    kafka.reconcile()
    for name in odd:
        kafka.apply(name, **spec)
    world.api.webhook = hanging(calls)

    def is_ready(name: str) -> bool:
        return "status" in kafka.resource(name) and kafka.ready_condition(name)[0] == "True"

    async def go() -> None:
        working = asyncio.create_task(kafka.claim_reconciler.run())
        await asyncio.sleep(1.0)
        kafka.delete("retired")
        kafka.apply("young", **spec)
        kafka.claim_reconciler.wake.set()
        assert await within(50, world, lambda: kafka.resource("retired") is None and is_ready("young"))
        world.api.webhook = None
        assert await within(30, world, lambda: all(map(is_ready, odd)))
        working.cancel()

    run_virtual(go())


def test_replaced_password_expires_on_time_while_its_secret_is_unwritable() -> None:
    kafka, passwords = with_two_users()
    kafka.resource("app")["metadata"]["annotations"] = {names.NEW_PASSWORD: "today"}
    kafka.reconcile()
    fail(kafka, kube.SECRET, "app")
    kafka.world.api.now += 3600
    kafka.reconcile()
    assert not kafka.logs_in("app", passwords["app"])
    assert kafka.logs_in("app", kafka.secret("app")["password"])


def refused(world: KubeWorld, reconciler: Reconciler, turns: int) -> None:
    """Reconcile while the status cannot be written."""
    world.api.denied = frozenset({("patch", "AutoMQCluster")})
    refusals = 0
    for _ in range(turns):
        try:
            world.run(reconciler, 1, seconds=0.0)
        except kube.ForbiddenError:
            refusals += 1
        world.pass_time(5.0)
    assert refusals, "the operator never tried to write the status"
    world.api.denied = frozenset()


def test_a_broker_whose_scale_in_waits_for_the_status_is_taken_over() -> None:
    world, reconciler = running()
    world.change(brokers={"replicas": 2, "config": {"log.retention.ms": "1000"}})
    refused(world, reconciler, 2)
    assert world.brokers[2].open
    world.controllers.kill_node(node_of(world, 2))
    refused(world, reconciler, 12)
    assert (is_recovered(world), world.harmed) == (True, [])


@pytest.mark.sampled(2)
@pytest.mark.parametrize("turns", range(3, 7))
def test_next_operator_finishes_a_takeover_that_the_status_does_not_record(turns: int) -> None:
    world, reconciler = running()
    world.change(brokers={"config": {"log.retention.ms": "1000"}}, failover={"proof": EC2})
    world.controllers.kill_node(node_of(world, 1))
    refused(world, reconciler, turns)
    refused(world, world.operator(), 14)
    assert (is_recovered(world), world.harmed) == (True, [])


def test_pvcs_without_a_volume_are_eventually_deleted_with_their_cluster() -> None:
    world = KubeWorld.of(fake=FakeWebhookApi)
    world.controllers.has_driver = False
    world.create()
    world.run(reconciler := world.operator(), 5)
    assert len(world.api.of("PersistentVolumeClaim")) == 3
    world.api.before_write = lambda *_: setattr(world.api, "now", world.api.now + 10.0)
    world.api.remove(world.resource)
    world.run(reconciler, 20)
    assert world.api.of("AutoMQCluster") == world.api.of("PersistentVolumeClaim") == []


def test_deletion_waits_until_clean_volumes_are_recorded() -> None:
    world, reconciler = running()
    world.change(deletionPolicy="Delete")
    world.api.remove(world.resource)
    refused(world, reconciler, 10)
    assert len(world.api.of("PersistentVolumeClaim")) == 3
    world.run(world.operator(), 20)
    assert world.api.of("AutoMQCluster") == world.api.of("PersistentVolumeClaim") == []


def test_finished_recovery_is_recorded_once_the_status_is_writable() -> None:
    world, reconciler = running()
    world.controllers.kill_node(node_of(world, 1))
    refused(world, reconciler, 14)
    world.run(reconciler, 1)
    assert world.status["memory"]["recoveries"]


def test_objects_are_repaired_without_a_status_write_unless_the_resource_changed() -> None:
    world, reconciler = running()
    world.change(brokers={"config": {"log.retention.ms": "1000"}})
    for each in world.api.of("ConfigMap"):
        world.api.remove(each)
    world.api.webhook = Webhook(lambda call: "/status" in call, 0.0, kube.ConflictError)
    with pytest.raises(kube.ConflictError):
        world.run(reconciler, 1)
    assert not world.api.of("ConfigMap")
    world.api.webhook = None
    refused(world, reconciler, 1)
    assert world.api.of("ConfigMap")


def test_first_successful_write_ends_the_backoff_of_all_kinds() -> None:
    world, reconciler = running()

    def hang(_: str, kind: kube.Kind, __: str) -> None:
        if kind not in (kube.CLUSTER, kube.EVENT):
            world.api.now += 30.0
            raise kube.UnavailableError("failed calling webhook")

    world.api.before_write = hang
    world.change(brokers={"replicas": 4}, listeners=[{"name": "other", "port": 9095}])
    world.run(reconciler, 1)
    world.api.before_write = None
    world.run(reconciler, 3, seconds=30.0)
    assert world.pod(3)
