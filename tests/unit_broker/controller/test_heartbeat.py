"""During a rollout the controller has another session than the brokers have in their settings, or another release."""

import asyncio

import pytest
from automq_broker.controller.config import ClusterConfig, ControllerConfig
from automq_broker.wire.apis.k20003_node_heartbeat import NodeHeartbeatRequest, NodeHeartbeatResponse
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.cluster_world import ClusterWorld
from fakes.virtual_time import run_virtual

SHORT = ClusterConfig(control=ControllerConfig(renew_interval_s=0.33, session_s=1.0), session_s=1.0, heartbeat_s=0.5)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("heartbeat_s", [2.0, 4.5])
def test_a_controller_with_a_short_session_fences_no_healthy_broker(heartbeat_s, caplog):
    async def scenario():
        world = ClusterWorld(config=SHORT)
        controller = await world.joined(0)
        world.config = ClusterConfig(heartbeat_s=heartbeat_s)
        for node_id in (1, 2):
            await world.joined(node_id)
        await asyncio.sleep(60)
        assert world.controllers() == [controller]
        assert "node fenced" not in caplog.text

    run_virtual(scenario())


def test_a_broker_keeps_its_own_interval_unless_the_controller_needs_a_shorter_one():
    async def scenario():
        world = ClusterWorld(config=SHORT)
        controller = await world.joined(0)
        world.config = ClusterConfig(heartbeat_s=0.8)
        await world.joined(1)
        await asyncio.sleep(5)
        serve, heard = controller.node.service.heartbeat, []

        async def heartbeat(request, **how):
            response = await serve(request, **how)
            response.session_ms = 60_000
            heard.append(request.node_id)
            return response

        controller.node.service.heartbeat = heartbeat
        await asyncio.sleep(8)
        assert 10 <= heard.count(1) <= 12

    run_virtual(scenario())


def test_a_heartbeat_that_is_answered_with_an_error_is_repeated_within_the_session(caplog):
    async def scenario():
        world = ClusterWorld(config=ClusterConfig(heartbeat_s=4.5))
        controller, _ = await world.cluster(2)
        serve, errors = world.network.handlers[controller.endpoint], [ErrorCode.UNKNOWN_SERVER_ERROR] * 4

        async def stumbling(request):
            if errors and isinstance(request, NodeHeartbeatRequest):
                return NodeHeartbeatResponse(error_code=errors.pop(), controller_epoch=controller.node.epoch)
            return await serve(request)

        world.network.handlers[controller.endpoint] = stumbling
        await asyncio.sleep(30)
        assert not errors
        assert "node fenced" not in caplog.text

    run_virtual(scenario())
