"""An AutoMQCluster that is deleted and applied again owns its bucket, and has the settings of its new spec."""

import pytest
from automq_operator import names
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import running, until_gone
from unit_operator.kubernetes.secrets.support import held

SECRET = ("Secret", "shop", "orders-internal")


def recreate(world: KubeWorld, reconciler, **spec) -> None:
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    world.create(**spec)
    world.settle(world.operator())


def as_earlier_release_made_it(world: KubeWorld) -> None:
    (stateful_set,) = world.api.of("StatefulSet")
    metadata = world.api.objects[SECRET]["metadata"]
    metadata["ownerReferences"] = stateful_set["metadata"]["ownerReferences"]
    del metadata["annotations"]


@pytest.mark.parametrize("wal", ["EBS", "S3"])
@pytest.mark.parametrize("policy", ["Retain", "Delete"])
def test_recreated_cluster_has_the_secret_that_its_bucket_requires(policy: str, wal: str) -> None:
    spec = {"deletionPolicy": policy, "wal": {"type": wal}}
    world, reconciler = running(**spec)
    before = held(world, "orders-internal")
    recreate(world, reconciler, **spec)
    assert held(world, "orders-internal") == before
    assert [each.status for each in world.brokers.values()] == ["ACTIVE"] * 3


def test_secret_of_an_earlier_release_loses_its_owner_and_keeps_its_values() -> None:
    world, _ = running()
    as_earlier_release_made_it(world)
    before = held(world, "orders-internal")
    world.settle(world.operator())
    assert not world.api.objects[SECRET]["metadata"].get("ownerReferences")
    assert not names.may_be_pruned(world.api.objects[SECRET])
    assert held(world, "orders-internal") == before


def test_deletion_right_after_an_upgrade_keeps_the_secret_without_the_logins_of_links() -> None:
    world, _ = running()
    as_earlier_release_made_it(world)
    before = held(world, "orders-internal")
    world.api.objects[SECRET]["data"][f"{names.login('old')}.{names.LOGIN_KEY}"] = ""
    recreate(world, world.operator())
    assert held(world, "orders-internal") == before


def test_recreated_cluster_drops_the_old_specs_retention_and_keeps_an_administrators_config() -> None:
    world, reconciler = running(brokers={"config": {"log.retention.ms": "3600000"}})
    world.configs["message.max.bytes"] = "2000000"
    recreate(world, reconciler, brokers={"config": {"log.retention.hours": "720"}})
    assert "log.retention.ms" not in world.configs
    assert world.configs["message.max.bytes"] == "2000000"
