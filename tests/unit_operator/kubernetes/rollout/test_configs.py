"""Dynamic broker settings: they restart no pod and are sent only when they differ."""

from typing import Any

import pytest
from automq_broker.contract.dynamic_configs import DYNAMIC_CONFIGS
from automq_operator.broker_api import NotUnderstoodError
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Installation
from automq_operator.manifests.pods import revision
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.desired_state import cluster_of, memory_of
from fakes.kubernetes.world import S3, KubeWorld
from unit_operator.kubernetes.rollout.support import pods_of, running_with_config

WEEK = {"log.retention.ms": "604800000"}


def test_dynamic_setting_is_changed_and_reverted_without_a_restart() -> None:
    world, reconciler = running_with_config(WEEK)
    before = pods_of(world)
    assert world.configs == WEEK
    world.change(brokers={"config": {"log.retention.ms": "1000", "automq.log.level": "debug"}})
    world.settle(reconciler)
    assert world.configs == {"log.retention.ms": "1000", "automq.log.level": "debug"}
    world.change(brokers={"config": {"automq.log.level": "debug"}})
    world.settle(world.operator())
    assert world.configs == {"automq.log.level": "debug"}, "also by an operator that did not set it"
    assert pods_of(world) == before


def test_nothing_is_sent_while_nothing_differs() -> None:
    world, reconciler = running_with_config(WEEK)
    sent, writes = list(world.configured), len(world.api.writes)
    world.run(reconciler, 30, seconds=1.0)
    world.run(world.operator(), 5)
    assert (world.configured, world.api.writes[writes:]) == (sent, [])


def test_foreign_configs_stay_and_external_changes_to_managed_configs_are_reverted() -> None:
    world, reconciler = running_with_config(WEEK)
    assert world.configs is not None
    world.configs |= {"compression.type": "zstd", "log.retention.ms": "5"}
    world.settle(reconciler)
    assert world.configs == WEEK | {"compression.type": "zstd"}
    world.change(brokers={"config": {}})
    world.settle(reconciler)
    assert world.configs == {"compression.type": "zstd"}


@pytest.mark.thorough
def test_mixed_change_restarts_the_brokers_for_its_static_part() -> None:
    world, reconciler = running_with_config(WEEK)
    before = pods_of(world)
    world.change(brokers={"config": {"log.retention.ms": "1000", "num.partitions": "3"}})
    world.run(reconciler, 1)
    assert world.configs == {"log.retention.ms": "1000"}, "at once"
    for _ in range(60):
        world.run(reconciler, 1)
    assert not pods_of(world) & before


def test_brokers_rejection_is_quoted_until_the_setting_is_fixed() -> None:
    world, reconciler = running_with_config({})
    world.refuses = "log.retention.ms"
    world.change(brokers={"config": {"log.retention.ms": "long"}})
    world.run(reconciler, 3)
    reported = world.condition("ConfigNotApplied")
    assert (reported["status"], reported["reason"]) == ("True", "Refused")
    assert "log.retention.ms: not an integer" in reported["message"]
    writes = len(world.api.writes)
    world.run(reconciler, 5)
    assert world.api.writes[writes:] == [], "it is told once"
    world.change(brokers={"config": {}})
    world.run(reconciler, 2)
    assert world.condition("ConfigNotApplied") == {}


def test_a_request_that_brokers_answer_with_400_has_the_reason_not_understood(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise NotUnderstoodError("Extra inputs are not permitted")

    world, reconciler = running_with_config({})
    monkeypatch.setattr("automq_operator.act.steps._carry_out", refuse)
    world.change(brokers={"config": WEEK})
    world.run(reconciler, 3)
    assert world.condition("ConfigNotApplied")["reason"] == "NotUnderstood"


@pytest.mark.thorough
def test_operator_that_knows_more_dynamic_settings_restarts_no_broker() -> None:
    world = KubeWorld.of()
    world.create(brokers={"config": WEEK | {"num.partitions": "3"}})
    world.settle(world.operator(dynamic=frozenset()))
    before, writes = pods_of(world), len(world.api.writes)
    reconciler = world.operator()
    world.settle(reconciler)
    made = [write for write in world.api.writes[writes:] if "automqclusters" not in str(write).lower()]
    assert (pods_of(world), world.configs) == (before, WEEK)
    assert not [write for write in made if "StatefulSet" in str(write) or "ConfigMap" in str(write)]
    world.change(brokers={"config": {"log.retention.ms": "1000", "num.partitions": "3"}})
    world.settle(reconciler)
    assert (pods_of(world), world.configs) == (before, {"log.retention.ms": "1000"})
    world.change(brokers={"config": {"num.partitions": "3"}})
    for _ in range(80):
        world.run(reconciler, 1)
    assert world.configs == {}
    assert not pods_of(world) & before, "it stood in their file, where it would have come back"


def test_small_pods_get_room_for_the_cleaner() -> None:
    world = KubeWorld.of()
    world.create(brokers={"resources": {"limits": {"memory": "512Mi"}}})
    world.settle(world.operator())
    assert ["log.cleaner" in world.file_of(each) for each in world.api.of("Pod")] == [True] * 3


def _cluster(config_of: dict[str, str]) -> Any:
    metadata = {"name": "orders", "namespace": "shop", "uid": "u"}
    resource = {"metadata": metadata, "spec": {"storage": {"s3": S3}, "brokers": {"config": config_of}}}
    installation = Installation(image_repository="automq/broker", version="0.1.0", dynamic_configs=DYNAMIC_CONFIGS)
    return cluster_of(Snapshot(resource=resource), installation, memory_of(resource))


def test_dynamic_settings_are_not_part_of_the_pod_revision() -> None:
    plain, given = _cluster({"num.partitions": "3"}), _cluster(WEEK | {"num.partitions": "3"})
    assert revision(plain) == revision(given)
    assert config.common(plain) == config.common(given)
    assert revision(_cluster({"num.partitions": "4"})) != revision(plain)
