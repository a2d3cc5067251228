"""A promoted topic has the durability, deletion protection, validation and retention hold of its source."""

import asyncio
import uuid

import pytest
from automq_broker.contract.admin import links as api
from automq_broker.contract.durability import TOPIC_CONFIG
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG
from automq_broker.link.source import SourceUnavailable
from automq_broker.metadata import commands, schemas_topic, trash
from automq_broker.metadata.rows import ResourceType
from automq_broker.objects.keys import wal_node_prefix
from fakes.engine.link_control_world import ControlWorld, reasons, run

VALIDATION = "automq.schema.validation"
GUARANTEES = {TOPIC_CONFIG: "regional", PROTECTION_CONFIG: "true", VALIDATION: "value"}
MISSING = ("", "GuaranteeMissing")


class World(ControlWorld):
    """A standby with one zonal broker, whose source's topic has all guarantees."""

    async def begin(self, *, topics=("t",), configs=GUARANTEES):
        self.source_topic.configs |= configs
        self.source.create_topic("_schemas").configs["cleanup.policy"] = "compact"
        await self.create(topics=topics)

    async def submit(self, command):
        return await self.cluster.control.submit(command)

    async def add_regional_broker(self, *, serves=True):
        volume = {"volume_uuid": uuid.uuid4(), "volume_handle": f"data:{wal_node_prefix(10)}"}
        found = await self.submit(
            commands.RegisterNode(node_id=10, incarnation=uuid.uuid4(), wal_epoch_found=0, **volume)
        )
        self.recovered = commands.NodeRecovered(node_id=10, broker_epoch=found.broker_epoch)
        await self.submit(commands.ConfirmWal(node_id=10, broker_epoch=found.broker_epoch))
        if serves:
            await self.submit(self.recovered)

    async def set(self, upserts, deletes=()):
        await self.submit(
            commands.SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=upserts, deletes=deletes)
        )

    def guarantees(self):
        return {name: value for name, value in self.topic.configs.items() if name in GUARANTEES}

    async def promoted(self):
        """Return the guarantees that the topic has in the commit that makes it writable."""
        seen = []
        self.cluster.control.subscribe(
            lambda _: seen.append(self.guarantees()) if self.row.state == "promoted" else None, lambda _: None
        )
        await self.until(lambda: seen)
        return seen[0]

    async def lose_source_and_fail_over(self):
        self.source.error = SourceUnavailable("down")
        await self.elect()
        return await self.other.act(api.FailoverRequest(link="old", pattern=".*", accept_loss=True))


@pytest.mark.parametrize("is_failover", [False, True])
def test_a_topic_has_the_guarantees_once_it_is_writable_and_until_a_user_removes_them(is_failover):
    async def scenario(world):
        await world.submit(schemas_topic.announcing(1))
        await world.begin(topics=("t", "_schemas"))
        await world.add_regional_broker()
        status = await world.status()
        assert (status.link.warnings, status.topics[-1].dropped_configs, world.guarantees()) == ((), (), {})
        acted = await (
            world.lose_source_and_fail_over() if is_failover else world.start_promotion(producers_stopped=True)
        )
        assert acted.is_done
        assert await world.promoted() == GUARANTEES
        await asyncio.sleep(1)
        await world.set({}, tuple(GUARANTEES))
        await asyncio.sleep(11)
        assert world.guarantees() == {}

    run(scenario, World)


def test_a_promotion_is_refused_until_a_user_ends_what_this_cluster_cannot_give():
    async def scenario(world):
        await world.begin()
        assert reasons((await world.start_promotion(producers_stopped=True)).problems) == [MISSING] * 2
        own = {TOPIC_CONFIG: "zonal", VALIDATION: "none"}
        await world.set(own)
        assert (await world.status()).link.warnings == ()
        assert (await world.start_promotion(producers_stopped=True)).is_done
        assert await world.promoted() == GUARANTEES | own

    run(scenario, World)


def test_a_failover_goes_on_without_what_would_stop_producers_and_the_status_says_so_beforehand():
    async def scenario(world):
        await world.submit(schemas_topic.announcing(1))
        await world.begin()
        await world.add_regional_broker(serves=False)
        durability, validation = (await world.status()).link.warnings
        assert "no regional broker serves" in durability.message
        assert "no link copies _schemas" in validation.message
        assert {durability, validation} <= set((await world.lose_source_and_fail_over()).warnings)
        assert await world.promoted() == {PROTECTION_CONFIG: "true"}
        assert (await world.status()).link.warnings == (durability, validation)
        await world.submit(world.recovered)
        await world.until(lambda: TOPIC_CONFIG in world.guarantees())
        assert (await world.status()).link.warnings == (validation,)

    run(scenario, World)


def test_a_promoted_topic_validates_the_same_subjects_as_its_source():
    configs = {VALIDATION: "value", "automq.schema.subject.name.strategy": "TopicRecordNameStrategy"}

    async def scenario(world):
        await world.submit(schemas_topic.announcing(1))
        await world.begin(topics=("t", "_schemas"), configs=configs)
        assert (await world.start_promotion(producers_stopped=True)).is_done
        await world.promoted()
        assert configs.items() <= world.cluster.control.state.topic("t").configs.items()

    run(scenario, World)


def test_a_failover_goes_on_if_the_configs_of_the_copy_contradict_a_guarantee():
    async def scenario(world):
        await world.submit(schemas_topic.announcing(1))
        await world.begin(topics=("t", "_schemas"), configs={VALIDATION: "value"})
        await world.set({"errors.deadletterqueue.group.enable": "true"})
        assert (await world.start_promotion(producers_stopped=True)).is_done
        await world.until(lambda: world.states()["t"] == "following GuaranteeMissing")
        await world.lose_source_and_fail_over()
        assert await world.promoted() == {}
        assert reasons((await world.status()).link.warnings) == [MISSING]

    run(scenario, World)


def test_the_copy_of_a_held_topic_is_held_until_one_of_them_is_released():
    async def scenario(world):
        def is_held():
            return trash.held_since_ms(world.topic.configs) is not None

        await world.begin(configs={HOLD_CONFIG: "true"})
        assert is_held()
        del world.source_topic.configs[HOLD_CONFIG]
        await world.until(lambda: not is_held())
        world.source_topic.configs[HOLD_CONFIG] = "true"
        assert reasons((await world.start_promotion(producers_stopped=True)).warnings) == [("", "RetentionHeld")]
        await world.promoted()
        del world.source_topic.configs[HOLD_CONFIG]
        await asyncio.sleep(11)
        assert is_held()
        await world.submit(trash.ReleaseHold(topic_id=world.topic.topic_id))
        await asyncio.sleep(11)
        assert not is_held()

    run(scenario, World)


def test_a_hold_from_a_restore_of_this_cluster_stays():
    async def scenario(world):
        await world.begin(configs={})
        await world.set({HOLD_CONFIG: "5"})
        await asyncio.sleep(11)
        assert trash.held_since_ms(world.topic.configs) == 5

    run(scenario, World)
