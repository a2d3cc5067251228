"""Resets, deletions and jumps over hidden records: what is saved and audited, and what an undo does."""

import asyncio
import contextlib
import json
import logging
from dataclasses import replace
from types import SimpleNamespace

import pytest
from automq_broker.adapters.process.logging_setup import TextLines
from automq_broker.contract.console_client import CONSOLE_CLIENT_ID, GROUP_COMMAND_CLIENT_ID
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.groups import record_codec
from automq_broker.groups.record_values import Change, ChangeKind, ChangeRecord, Move
from automq_broker.handlers.configs import config_changes, resets_resource
from automq_broker.handlers.groups import admin, offsets
from automq_broker.kernel.errors import ClientFault, Corrupt
from automq_broker.metadata import durability, hidden
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.keyspaces import FEATURE_LEVELS
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k08_offset_commit as k08
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.apis import k47_offset_delete as k47
from automq_broker.wire.apis.k42_delete_groups import DeleteGroupsRequest
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_broker import story
from fakes.engine.handler_context import response_of
from fakes.engine.moves_world import one_batch
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.handlers.transactions.trash_support import FIRST, running

CONSUMER, ADMIN, OTHER = 1, 2, 3


class Clients:
    """Changes the group `g` through the handlers."""

    def __init__(self, broker):
        self.broker, self.context = broker, broker.context

    async def commit(self, connection, offset, *, topic="t", partitions=(0,), metadata="", client_id="client"):
        rows = [
            k08.OffsetCommitRequestPartition(partition_index=each, committed_offset=offset, committed_metadata=metadata)
            for each in partitions
        ]
        request = k08.OffsetCommitRequest(
            group_id="g", topics=[k08.OffsetCommitRequestTopic(name=topic, partitions=rows)]
        )
        context = replace(self.context, connection_id=connection, client_id=client_id)
        response = await response_of(offsets.offset_commit(request, context))
        assert {row.error_code for row in response.topics[0].partitions} == {E.NONE}

    async def delete_group(self):
        response = await response_of(admin.delete_groups(DeleteGroupsRequest(groups_names=["g"]), self.context))
        assert response.results[0].error_code == E.NONE

    async def plan(self, since=""):
        rows = await resets_resource.entries(f"resets:{since}:g", self.context)
        return [
            [json.loads(row.value) for row in rows if row.name.startswith(kind)] for kind in ("change", "partition")
        ]

    async def left(self, since=""):
        rows = await resets_resource.entries(f"resets:{since}:g", self.context)
        return [tuple(json.loads(row.value).values()) for row in rows if row.name.startswith("left")]

    async def kinds(self):
        return [each["kind"] for each in (await self.plan())[0]]

    async def undo(self, since="", value=""):
        entry = k44.AlterableConfig(name="undo", config_operation=0, value=value)
        resource = k44.AlterConfigsResource(resource_type=2, resource_name=f"resets:{since}:g", configs=[entry])
        await resets_resource.act(k44.IncrementalAlterConfigsRequest(resources=[resource]), self.context)
        return await self.broker.offsets()

    async def saved_keys(self):
        return [key for key in await self.broker.stored_keys() if key.startswith(b"\0\xfe")]

    async def reload(self):
        self.broker.stop_coordinator()
        await self.broker.start_coordinator()

    async def keep_for(self, time_ms):
        upserts = {RETENTION_CONFIG: str(time_ms)}
        await self.broker.life.control.submit(
            SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts=upserts, deletes=())
        )

    async def write(self, count):
        await asyncio.sleep(2)
        partition = self.broker.engine.partition("t", 0)
        for _ in range(count):
            await partition.append(one_batch(b"value"))
        await self.broker.engine.trimmer.upload_with_others(partition.stream_id)

    async def hide(self, offset):
        """Hide the records of `t` below an offset."""
        state, now_ms = self.broker.life.control.state, LoopClock().now_ms()
        topic = state.stored_topics[FIRST]
        steps = (hidden.HidingStep(offset=offset, since_ms=now_ms, until_ms=now_ms + 86_400_000),)
        keyspace = hidden.keyspace_of(topic)
        state.config_rows[keyspace.resource] = keyspace.command({topic.streams[0]: steps}).upserts

    async def jumps(self, topic="t"):
        rows = [json.loads(row.value) for row in await resets_resource.jumps(f"jumps:{topic}", self.context)]
        return [(row["start_offset"], row["end_offset"]) for row in rows]


@contextlib.asynccontextmanager
async def clients():
    async with running() as broker:
        yield Clients(broker)


def audited(caplog):
    return [TextLines().format(each) for each in caplog.records if each.name == "automq.audit"]


@story
async def test_a_reset_is_undone_by_the_next_coordinator_with_its_metadata_and_only_once():
    async with clients() as c:
        await c.commit(CONSUMER, 100, metadata="stream time")
        await c.commit(ADMIN, 500)
        await c.reload()
        (change,), (row,) = await c.plan()
        assert (change["kind"], change["by"]) == ("reset", "User:ANONYMOUS (client)")
        assert (row["current"], row["offset"], row["missed"], row["repeated"]) == (500, 100, 400, 0)
        assert await c.undo() == {"t": 100}
        assert (await c.broker.fetch()).offsets["t"][0].metadata == "stream time"
        with pytest.raises(ClientFault, match="no such change"):
            await c.undo()
        assert await c.undo((await c.plan())[0][0]["time_ms"]) == {"t": 500}


def test_a_standalone_consumer_writes_and_logs_nothing_more(caplog):
    async def scenario():
        async with clients() as c:
            for offset in (1, 2, 2, 3):
                await c.commit(CONSUMER, offset)
            await c.commit(OTHER, 3)
            await c.commit(OTHER, 4)
            return c.broker.log.log.end_offset

    caplog.set_level(logging.INFO, "automq.audit")
    assert run_virtual(scenario()) == 6
    assert audited(caplog) == []


@story
async def test_a_consumer_that_resumes_after_a_reset_does_not_hide_it():
    async with clients() as c:
        await c.commit(CONSUMER, 100)
        await c.commit(ADMIN, 500)
        for offset in (510, 520, 530):
            await c.commit(OTHER, offset)
        await c.reload()
        assert await c.kinds() == ["commit", "reset"]
        (row,) = (await c.plan())[1]
        assert (row["missed"], row["repeated"]) == (400, 30)
        assert await c.undo() == {"t": 100}


@story
async def test_pipelined_commits_of_a_new_connection_are_saved_once():
    async with clients() as c:
        await c.commit(CONSUMER, 100)
        await asyncio.gather(c.commit(OTHER, 110), c.commit(OTHER, 120))
        assert len(await c.kinds()) == 1


@story
async def test_one_connection_resets_again_backwards_after_a_consumer_or_as_the_console():
    async with clients() as c:
        await c.commit(ADMIN, 100)
        await c.commit(ADMIN, 50)
        await c.broker.commit(60)
        await c.commit(ADMIN, 70)
        await c.commit(OTHER, 80, client_id=CONSOLE_CLIENT_ID)
        await c.commit(OTHER, 90, client_id=CONSOLE_CLIENT_ID)
        assert await c.kinds() == ["reset"] * 4
        assert [row["offset"] for row in (await c.plan())[1]] == [80]
        assert await c.undo(0) == {"t": 100}


@story
async def test_records_that_were_read_between_resets_count_as_repeated():
    async with clients() as c:
        await c.commit(CONSUMER, 100)
        await c.commit(ADMIN, 500)
        await c.broker.commit(520)
        await c.commit(ADMIN, 900)
        await c.broker.commit(950)
        (row,) = (await c.plan(0))[1]
        assert (row["offset"], row["missed"], row["repeated"]) == (100, 780, 70)


def test_a_large_deleted_group_comes_back_and_its_audit_lines_are_bounded(caplog):
    async def scenario():
        async with clients() as c:
            await c.broker.create("wide", 400)
            for first in (0, 200):
                await c.commit(CONSUMER, 7, topic="wide", partitions=range(first, first + 200), metadata="m" * 4000)
            await c.delete_group()
            await c.reload()
            assert c.broker.groups.find("g") is None
            assert [row.name for row in await resets_resource.deleted_groups("", c.context)] == ["g"]
            await c.undo()
            assert await resets_resource.deleted_groups("", c.context) == []
            assert (await c.plan())[1] == []
            return (await c.broker.fetch()).offsets["wide"]

    caplog.set_level(logging.INFO, "automq.audit")
    assert [(each.offset, len(each.metadata)) for each in run_virtual(scenario()).values()] == [(7, 4000)] * 400
    deleted, undone = audited(caplog)
    assert all(word in deleted for word in ("group deleted", "wide: 0:7->none", "99:7->none", "omitted=300", "by=User"))
    assert "wide: 0:none->7" in undone
    assert len(deleted) < 2000


@story
async def test_deleted_offsets_come_back_and_what_was_read_meanwhile_is_unknown():
    async with clients() as c:
        await c.commit(CONSUMER, 100)
        topic = k47.OffsetDeleteRequestTopic(name="t", partitions=[k47.OffsetDeleteRequestPartition(partition_index=0)])
        await response_of(offsets.offset_delete(k47.OffsetDeleteRequest(group_id="g", topics=[topic]), c.context))
        await c.commit(OTHER, 300)
        (row,) = (await c.plan())[1]
        assert (row["current"], row["missed"], row["repeated"]) == (300, None, None)
        assert row["missed_or_repeated"] == 300 - row["offset"]
        assert await c.undo() == {"t": 100}


@pytest.mark.parametrize(("value", "after"), [("", 500), ("earliest", 0)])
def test_a_partition_without_a_former_commit_is_named_and_moves_only_on_request(value, after):
    async def scenario():
        async with clients() as c:
            await c.broker.create("wide", 2)
            await c.commit(CONSUMER, 100, topic="wide")
            await c.commit(ADMIN, 500, topic="wide", partitions=(0, 1))
            assert await c.left() == [("wide", 1, "no_commit", 500, 0, 500)]
            await c.undo(value=value)
            return [each.offset for each in (await c.broker.fetch()).offsets["wide"].values()]

    assert run_virtual(scenario()) == [100, after]


@story
async def test_a_known_tools_first_commit_is_the_last_reset():
    async with clients() as c:
        await c.broker.create("other")
        await c.commit(CONSUMER, 100)
        await c.commit(ADMIN, 50)
        await c.commit(OTHER, 9, topic="other", client_id=GROUP_COMMAND_CLIENT_ID)
        assert ((await c.plan())[1], await c.left()) == ([], [("other", 0, "no_commit", 9, 0, 9)])


@story
async def test_an_undo_names_a_trashed_topic_and_is_completed_there_without_moving_the_others():
    async with clients() as c:
        await c.broker.create("other")
        for topic in ("t", "other"):
            await c.commit(CONSUMER, 100, topic=topic)
        await c.delete_group()
        await c.broker.delete()
        assert await c.left() == [("t", 0, "trashed", None, None, None)]
        assert await c.undo() == {"other": 100}
        await c.broker.commit(120, "other")
        await c.broker.restore()
        assert await c.undo("0/t") == {"t": 100, "other": 120}


@story
async def test_former_offsets_follow_their_topic_and_never_reach_its_namesake():
    async with clients() as c:
        await c.commit(CONSUMER, 100)
        await c.commit(ADMIN, 500)
        await c.broker.delete()
        await c.broker.create()
        assert (await c.plan())[1] == []
        await c.broker.settled()
        await c.broker.restore(name="old")
        assert await c.undo() == {"old": 100}


@story
async def test_former_offsets_expire_by_the_deletion_clock(monkeypatch):
    async with clients() as c:
        await c.keep_for(60_000)
        await c.commit(CONSUMER, 100)
        await c.delete_group()
        with monkeypatch.context() as patch:
            now_ms = LoopClock().now_ms()
            patch.setattr(LoopClock, "deletion_ms", lambda _: now_ms)
            await asyncio.sleep(610)
            assert await c.kinds() == ["deletion"]
        assert await c.kinds() == []
        await asyncio.sleep(610)
        assert await c.broker.stored_keys() == []
        assert c.broker.groups.former_offsets("g").group_ids() == []


@pytest.mark.parametrize("reason", ["trash off", "feature level"])
def test_a_reset_is_only_audited_while_nothing_may_be_stored(caplog, reason):
    async def scenario():
        async with clients() as c:
            if reason == "trash off":
                await c.keep_for(0)
            else:
                await c.broker.life.control.submit(FEATURE_LEVELS.command({durability.FEATURE: 1}))
            await c.commit(CONSUMER, 4711)
            await c.commit(ADMIN, 5000)
            return await c.saved_keys()

    caplog.set_level(logging.INFO, "automq.audit")
    assert run_virtual(scenario()) == []
    (line,) = audited(caplog)
    assert 'group offsets reset group=g partitions=1 offsets="t: 0:4711->5000"' in line


@story
async def test_reconnecting_consumers_stay_bounded_and_do_not_displace_a_reset():
    async with clients() as c:
        await c.broker.create("wide", 130)
        wide = {"topic": "wide", "partitions": range(130)}
        await c.commit(CONSUMER, 1, **wide)
        await c.commit(ADMIN, 100, **wide)
        for connection in range(101, 111):
            await c.commit(connection, 2 * connection, **wide)
            await c.commit(connection, 2 * connection + 1, **wide)
        assert await c.kinds() == ["commit"] * 7 + ["reset"]
        assert len(await c.saved_keys()) == 8


@story
async def test_a_jump_is_saved_apart_from_resets_until_the_group_is_rewound():
    async with clients() as c:
        await c.broker.commit(10)
        await c.hide(100)
        await c.broker.commit(30)
        assert await c.saved_keys() == []
        await c.broker.commit(150)
        await c.broker.commit(160)
        await c.reload()
        assert (await c.jumps(), await c.kinds()) == ([(30, 100)], [])
        await c.commit(ADMIN, 30)
        assert await c.jumps() == []


@story
async def test_a_transactional_jump_is_saved_and_many_jumps_keep_the_first_offset():
    async with clients() as c:
        await c.broker.commit(10)
        await c.hide(100)
        producer = await c.broker.producer()
        assert (await producer.commit_offset(100), await producer.end()) == (E.NONE, E.NONE)
        await asyncio.sleep(1)
        assert await c.jumps() == [(10, 100)]
        for end in (200, 300, 400, 500):
            await c.hide(end)
            await c.broker.commit(end + 5)
        assert await c.jumps() == [(10, 200), (205, 300), (305, 400), (405, 500)]


@story
async def test_an_undo_stops_at_the_start_of_the_log():
    async with clients() as c:
        await c.commit(CONSUMER, 10)
        await c.commit(ADMIN, 500)
        await c.hide(100)
        assert [(row["offset"], row["expired"]) for row in (await c.plan())[1]] == [(100, 90)]
        assert await c.undo() == {"t": 100}
        assert await c.jumps() == [(10, 100)]


@story
async def test_an_undo_over_hidden_records_that_the_group_had_read_is_no_jump():
    async with clients() as c:
        await c.commit(CONSUMER, 150)
        await c.commit(ADMIN, 10)
        await c.hide(100)
        assert await c.undo() == {"t": 150}
        assert await c.jumps() == []


@story
async def test_an_undo_that_moves_a_group_forward_again_lists_what_it_has_still_not_read():
    async with clients() as c:
        await c.broker.commit(10)
        await c.hide(100)
        await c.broker.commit(150)
        await c.hide(5)
        await c.commit(ADMIN, 10)
        await c.broker.commit(40)
        assert await c.jumps() == []
        assert await c.undo() == {"t": 150}
        assert await c.jumps() == [(40, 100)]


@story
async def test_a_group_that_has_read_its_missed_records_is_no_longer_listed():
    async with clients() as c:
        await c.broker.commit(10)
        await c.hide(100)
        await c.broker.commit(150)
        await c.hide(5)
        await c.commit(ADMIN, 10)
        await c.broker.commit(60)
        await c.broker.commit(160)
        assert await c.jumps() == []


@story
async def test_a_group_that_goes_back_keeps_only_the_jumps_before_it_also_under_another_topic_name():
    async with clients() as c:
        await c.write(150)
        await c.broker.commit(10)
        await c.hide(100)
        await c.broker.commit(150)
        await c.broker.commit(60)
        assert await c.jumps() == [(10, 60)]
        await c.broker.delete()
        await c.broker.settled()
        await c.broker.restore(name="old")
        await asyncio.sleep(1)  # until the group has its offset under the new name
        assert await c.jumps("old") == [(10, 60)]
        await c.commit(ADMIN, 10, topic="old")
        assert await c.jumps("old") == []


def test_the_stored_form_is_fixed_and_damage_is_detected():
    record = ChangeRecord("g", "7", 0, Change(ChangeKind.DELETION, 7, "u", (Move(FIRST, 1, 5, -1, "m"),)))
    key, value = record_codec.encode(record)
    assert key.hex() == "00fe" + "000167" + "000137" + "00000000"
    assert value.hex() == f"000001{7:016x}0000000175{FIRST.hex}00000001{5:016x}{'f' * 16}000000016d"
    assert record_codec.decode(key, value) == record
    assert record_codec.decode(key, b"\0\1" + value[2:]) is None
    for length in range(len(value)):
        with pytest.raises(Corrupt):
            record_codec.decode(key, value[:length])


def test_the_audit_log_has_the_values_of_configs_unless_they_may_be_secret(caplog):
    async def scenario():
        async with clients() as c:
            known = {"num.partitions": False, "ssl.key.password": True}
            c.context.services.broker_configs = SimpleNamespace(
                row=lambda name: SimpleNamespace(is_sensitive=known[name]) if name in known else None,
                check=lambda *_: None,
            )
            secrets = {"ssl.key.password": "hunter2", "listener.name.a.plain.sasl.jaas.config": "hunter2"}
            for change in (
                (ResourceType.TOPIC, "t", {"retention.ms": "1000"}, ()),
                (ResourceType.TOPIC, "t", {"retention.ms": "1"}, ()),
                (ResourceType.BROKER, "", {"num.partitions": "3", **secrets}, ()),
                (ResourceType.BROKER, "", {}, ("num.partitions", *secrets)),
            ):
                await config_changes.apply(config_changes.Change(*change), validate_only=False, context=c.context)

    caplog.set_level(logging.INFO, "automq.audit")
    run_virtual(scenario())
    lines = audited(caplog)
    assert "old.retention.ms=1000 new.retention.ms=1 " in lines[1]
    assert 'old.num.partitions=3 new.num.partitions="(default)"' in lines[3]
    assert "hunter2" not in "".join(lines)
