"""Retention moves between settings or is mistyped: no broker falls back to the default of seven days in between."""

import pytest
from automq_operator.decide.rollout.dynamic_configs import plan_configs
from automq_operator.persisted_state import Memory
from automq_operator.steps import SetConfigs
from automq_operator.world import Slot, World
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.rollout.support import pods_of, running_with_config
from unit_operator.kubernetes.scaling.support import carry, watermarked

pytestmark = pytest.mark.thorough

MS, HOURS, POLICY = "log.retention.ms", "log.retention.hours", "log.cleanup.policy"
MINUTES = "log.retention.minutes"
NEVER_NOW = [{"days": ["Sunday"], "start": "01:00", "minutes": 60}]


def hours_of_brokers(world: KubeWorld) -> set[str]:
    return {world.file_of(each).partition(f"{HOURS}=")[2].partition("\n")[0] for each in world.api.of("Pod")}


@pytest.mark.parametrize("before", [{MS: "-1"}, {MS: "31536000000"}, {MS: "259200000", HOURS: "24"}])
def test_retention_ms_applies_until_every_broker_has_the_replacing_hours(before: dict[str, str]) -> None:
    world, reconciler = running_with_config(before)
    world.change(brokers={"config": {HOURS: "8760"}}, maintenanceWindows=NEVER_NOW)
    world.run(reconciler, 5)
    assert world.configs == {MS: before[MS]}
    assert world.condition("ConfigNotApplied")["reason"] == "AfterRollout"
    world.change(maintenanceWindows=[])
    for _ in range(60):
        world.run(world.operator(), 1)
        assert world.configs or (hours_of_brokers(world), len(pods_of(world))) == ({"8760"}, 3)
    assert (world.configs, world.condition("ConfigNotApplied")) == ({}, {})


@pytest.mark.parametrize(("name", "value"), [(MS, "-1"), (MS, "2592000000"), (POLICY, "compact")])
def test_mistyped_name_removes_no_setting_that_retains_records(name: str, value: str) -> None:
    world, reconciler = running_with_config({name: value, "automq.log.level": "debug"})
    world.controllers.start = lambda pod: "it is not a setting" if f"{name}x=" in world.file_of(pod) else ""
    world.change(brokers={"config": {f"{name}x": value}})
    world.run(reconciler, 40)
    assert world.configs == {name: value}
    world.change(brokers={"config": {name: value}})
    world.run(reconciler, 40)
    assert (world.condition("Ready")["status"], world.condition("ConfigNotApplied")) == ("True", {})


@pytest.mark.parametrize("before", [{MS: "3600000"}, {POLICY: "compact,delete"}])
def test_retention_up_to_the_default_waits_for_no_rollout(before: dict[str, str]) -> None:
    world, reconciler = running_with_config(before)
    world.change(brokers={"config": {"num.partitions": "3"}}, maintenanceWindows=NEVER_NOW)
    world.run(reconciler, 1)
    assert world.configs == {}


def test_hours_stay_while_the_replacing_milliseconds_are_rejected() -> None:
    world, reconciler = running_with_config({HOURS: "-1"})
    world.refuses = MS
    world.change(brokers={"config": {MS: "1y"}, "replicas": 2})
    world.run(reconciler, 60)
    assert (hours_of_brokers(world), len(pods_of(world))) == ({"-1"}, 2)
    assert world.condition("RolloutHalted")["reason"] == "RetentionNotApplied"
    world.refuses = ""
    world.change(brokers={"config": {MS: "31536000000"}, "replicas": 2})
    world.run(reconciler, 60)
    assert (hours_of_brokers(world), world.configs) == ({""}, {MS: "31536000000"})


@pytest.mark.parametrize(
    ("before", "after", "meanwhile"),
    [
        ({MS: "259200000", HOURS: "24"}, {}, {MS: "259200000"}),
        ({MS: "259200000", MINUTES: "60", HOURS: "-1"}, {}, {MS: "259200000"}),
        ({MS: "3600000"}, {HOURS: "8760"}, {}),
        ({MS: "2592000000", HOURS: "-1"}, {HOURS: "-1", "num.partitions": "3"}, {}),
    ],
)
def test_longer_of_retention_ms_and_the_startup_value_applies_until_the_rollout(
    before: dict[str, str], after: dict[str, str], meanwhile: dict[str, str]
) -> None:
    world, reconciler = running_with_config(before)
    world.change(brokers={"config": after}, maintenanceWindows=NEVER_NOW)
    world.run(reconciler, 5)
    assert world.configs == meanwhile


def test_milliseconds_stay_while_brokers_have_a_retention_from_their_environment() -> None:
    world, reconciler = running_with_config({})
    env = [{"name": "AUTOMQ_LOG_RETENTION_HOURS", "value": "24"}]
    world.change(brokers={"config": {MS: "259200000"}, "template": {"env": env}})
    world.run(reconciler, 60)
    world.change(brokers={"config": {}}, maintenanceWindows=NEVER_NOW)
    world.run(reconciler, 5)
    assert world.configs == {MS: "259200000"}


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_delete_policy_waits_until_every_broker_has_the_accompanying_hours(policy: str) -> None:
    world, reconciler = running_with_config({POLICY: "compact"})
    world.change(brokers={"config": {POLICY: policy, HOURS: "8760"}})
    for _ in range(60):
        world.run(reconciler, 1)
        assert world.configs == {POLICY: "compact"} or hours_of_brokers(world) == {"8760"}
    assert (world.configs, world.condition("ConfigNotApplied")) == ({POLICY: policy}, {})


@pytest.mark.parametrize("beside", [{"num.partitions": "3"}, {MS: "-1", HOURS: "24"}])
def test_a_policy_that_needs_no_hours_waits_for_no_rollout(beside: dict[str, str]) -> None:
    world, reconciler = running_with_config({POLICY: "compact"})
    world.change(brokers={"config": {POLICY: "delete"} | beside}, maintenanceWindows=NEVER_NOW)
    world.run(reconciler, 1)
    assert (world.configs or {})[POLICY] == "delete"


@pytest.mark.parametrize("before", [{}, {POLICY: "delete"}])
def test_hours_stay_while_the_replacing_compaction_is_rejected(before: dict[str, str]) -> None:
    world, reconciler = running_with_config({HOURS: "-1"} | before)
    world.refuses = POLICY
    world.change(brokers={"config": {POLICY: "compacted"}})
    world.run(reconciler, 60)
    assert hours_of_brokers(world) == {"-1"}
    world.refuses = ""
    world.change(brokers={"config": {POLICY: "compact"}})
    world.run(reconciler, 60)
    assert (hours_of_brokers(world), world.configs) == ({""}, {POLICY: "compact"})


def test_rejected_retention_blocks_no_repair_that_keeps_the_revision() -> None:
    world, reconciler = running_with_config({})
    before = pods_of(world)
    world.refuses = MS
    world.change(brokers={"config": {MS: "1y"}})
    world.controllers.delete_claim("wal-orders-broker-1")
    world.run(reconciler, 40)
    assert len(pods_of(world) - before) == 1
    assert world.condition("VolumeDeleted") == {}


@pytest.mark.parametrize(("places", "deletes"), [((), [MS]), ((Slot(node_id=0, zone=""),), [])])
def test_milliseconds_stay_for_a_broker_that_is_down(places: tuple[Slot, ...], deletes: list[str]) -> None:
    world = World(
        slots=places, existing_slots=places, configs=((MS, "-1"),), configs_wanted=(("automq.log.level", "debug"),)
    )
    planned = plan_configs(world, Memory(configs=(MS,)))
    (step,) = planned.steps
    assert isinstance(step, SetConfigs)
    assert (list(step.deletes), bool(planned.deferrals)) == (deletes, not deletes)


@pytest.mark.parametrize("before", [{}, {HOURS: "8760"}])
def test_rejection_blocks_no_upgrade_that_keeps_the_hours(before: dict[str, str]) -> None:
    world, reconciler = running_with_config(before)
    old, world.refuses = pods_of(world), "compression.type"
    world.change(brokers={"config": before | {MS: "-1", "compression.type": "of-the-next-release"}}, version="0.2.0")
    world.run(reconciler, 6)
    assert old - pods_of(world)


def test_rejection_blocks_an_upgrade_that_removes_the_hours_from_the_environment() -> None:
    world = KubeWorld.of()
    world.create(brokers={"template": {"env": [{"name": "AUTOMQ_LOG_RETENTION_HOURS", "value": "8760"}]}})
    world.settle(reconciler := world.operator())
    world.refuses = MS
    world.change(brokers={"config": {MS: "1y"}})
    world.run(reconciler, 3)
    assert world.condition("RolloutHalted")["reason"] == "RetentionNotApplied"


def test_rejection_blocks_an_upgrade_that_removes_compaction_from_the_environment() -> None:
    world = KubeWorld.of()
    world.create(brokers={"template": {"env": [{"name": "AUTOMQ_LOG_CLEANUP_POLICY", "value": "compact"}]}})
    world.settle(reconciler := world.operator())
    world.refuses = POLICY
    world.change(brokers={"config": {POLICY: "compacted"}})
    world.run(reconciler, 3)
    assert world.condition("RolloutHalted").get("reason") == "RetentionNotApplied"


def test_delete_policy_waits_while_brokers_have_the_short_hours_of_compaction() -> None:
    world, reconciler = running_with_config({POLICY: "compact", HOURS: "1"})
    world.change(brokers={"config": {POLICY: "delete"}})
    world.run(reconciler, 2)
    assert (world.configs, world.condition("ConfigNotApplied")["reason"]) == ({POLICY: "compact"}, "AfterRollout")


def test_the_watermark_adds_brokers_while_a_refused_retention_halts_the_rollout() -> None:
    world, reconciler = watermarked("a", 2)
    world.refuses = MS
    world.change(brokers={"replicas": 2, "config": {MS: "1y", HOURS: "24"}})
    carry(world, reconciler, 1.8, minutes=3)
    assert (world.condition("RolloutHalted")["reason"], len(pods_of(world))) == ("RetentionNotApplied", 3)
