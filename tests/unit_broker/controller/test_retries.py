"""Tests of commands that are retried because their result was lost at the end of a controller term."""

import asyncio

import pytest
from automq_broker.controller.channel import ControllerLink
from automq_broker.controller.config import ClusterConfig
from automq_broker.kernel.errors import ClientFault, NotMine, Refused
from automq_broker.metadata.commands import AllocateProducerIds, CreatePartitions, ReplaceObjects
from automq_broker.metadata.serde.command_codec import decode_answer, encode_command
from automq_broker.ports import PeerUnavailable
from automq_broker.wire.apis.k20002_submit_commands import SubmitCommandsRequest, SubmittedCommand
from automq_broker.wire.apis.k20003_node_heartbeat import NodeHeartbeatRequest
from automq_broker.wire.apis.k20004_tail_metadata import TailMetadataRequest
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.cluster_world import ClusterWorld
from fakes.metadata.control_world import topic
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import run_virtual


def test_a_repeat_does_not_report_fewer_partitions_as_made() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, second, _ = await world.cluster(3)
        created = (await second.node.submit(topic(1, partitions=3))).topic
        await world.settle()
        world.kill(first)
        with pytest.raises(ClientFault, match="would not be an increase"):
            await second.node.submit(CreatePartitions(topic_id=created.topic_id, total=2))

    run_virtual(scenario())


def test_a_repeat_does_not_report_a_refused_replacement_as_made() -> None:
    async def scenario() -> None:
        elsewhere = MetaWorld(nodes=1)
        stream_id = elsewhere.topic("t").partitions[0].stream_id
        elsewhere.open(stream_id)
        added = (elsewhere.new_object(0, (stream_id, 0, 10)),)
        world = ClusterWorld()
        first, second = await world.cluster(2)
        world.kill(first)
        command = ReplaceObjects(node_id=1, broker_epoch=second.broker_epoch, removed=(), added=added, now_ms=0)
        with pytest.raises(NotMine, match="retired or was never leased"):
            await second.node.submit(command)

    run_virtual(scenario())


def test_a_controller_that_leads_again_decides_what_its_former_term_left_unknown() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, second = await world.cluster(2)
        sent = SubmittedCommand(number=1000, payload=encode_command(topic(1)))
        request = SubmitCommandsRequest(sender=second.node.identity.incarnation, commands=[sent])
        first.bucket.faults.outage = True
        asked = asyncio.create_task(first.node.service.submit_commands(request))
        while not second.node.is_active_controller:
            await asyncio.sleep(0.1)
        first.bucket.faults.outage = False
        assert (await asked).answers[0].error_code
        world.kill(second)
        await world.settle()
        assert not (await first.node.service.submit_commands(request)).answers[0].error_code
        assert first.node.state.topic(topic(1).name) is not None

    run_virtual(scenario())


def test_a_response_in_flight_is_ignored_once_a_later_term_is_known() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, _ = await world.cluster(2)
        link = ControllerLink(world.network.peers("other:9092"))
        link.learn(first.node.epoch, first.endpoint)
        asked = asyncio.create_task(link.call(TailMetadataRequest(after_seq=first.node.seq, max_wait_ms=500), 10))
        await asyncio.sleep(0.01)
        link.learn(first.node.epoch + 2, first.endpoint)
        with pytest.raises(PeerUnavailable, match="answered at controller epoch"):
            await asked

    run_virtual(scenario())


def submission(sender, *payloads, first=1, controller_epoch=0):
    commands = [SubmittedCommand(number=number, payload=each) for number, each in enumerate(payloads, first)]
    return SubmitCommandsRequest(
        sender=sender.node.identity.incarnation, controller_epoch=controller_epoch, commands=commands
    )


def test_a_controller_decides_nothing_for_a_broker_that_knows_a_later_term() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, second = await world.cluster(2)
        later = world.heads()[-1].epoch + 1
        request = submission(second, encode_command(topic(1)), first=1000, controller_epoch=later)
        assert (await first.node.service.submit_commands(request)).error_code == ErrorCode.NOT_CONTROLLER
        assert (await world.settle()).topic("topic-1") is None

    run_virtual(scenario())


def test_a_controller_renews_no_session_at_a_broker_epoch_that_it_does_not_know() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, second = await world.cluster(2)
        request = NodeHeartbeatRequest(node_id=1, broker_epoch=second.broker_epoch + 1)
        assert (await first.node.service.heartbeat(request)).error_code == ErrorCode.NOT_CONTROLLER

    run_virtual(scenario())


def test_a_command_that_cannot_be_read_is_refused_and_the_others_of_its_request_are_decided() -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        first, second = await world.cluster(2)
        request = submission(second, encode_command(topic(1))[:-1], encode_command(topic(2)), first=1000)
        response = await first.node.service.submit_commands(request)
        assert isinstance(decode_answer(response.answers[0].payload), Refused)
        assert [each.name for each in (await world.settle()).topics()] == ["topic-2"]

    run_virtual(scenario())


def test_a_command_that_is_not_decided_yet_is_remembered_beyond_the_limit_and_runs_once() -> None:
    async def scenario() -> None:
        world = ClusterWorld(config=ClusterConfig(remembered_commands=1))
        first, second = await world.cluster(2)
        command = AllocateProducerIds(node_id=1, broker_epoch=second.broker_epoch, count=10)
        request = submission(second, *[encode_command(command)] * 3, first=1000)
        submit = first.node.service.submit_commands
        response, repeated = await asyncio.gather(submit(request), submit(request))
        assert response == repeated
        assert first.node.state.next_producer_id == decode_answer(response.answers[-1].payload).end

    run_virtual(scenario())
