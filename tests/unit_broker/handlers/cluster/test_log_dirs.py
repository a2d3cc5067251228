"""Tests of DescribeLogDirs."""

from automq_broker.handlers.cluster import describe_log_dirs
from automq_broker.kernel.steps import finish
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.control.topics import CORDON_CONFIG
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis.k35_describe_log_dirs import DescribeLogDirsRequest
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of
from fakes.virtual_time import run_virtual


def test_a_drained_broker_is_reported_as_cordoned() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            context = context_of(life)
            told = []
            for node_id in ("2", "1"):
                cordon = SetConfigs(
                    resource_type=ResourceType.BROKER, resource_name=node_id, upserts={CORDON_CONFIG: "*"}
                )
                await context.services.submit(cordon)
                (row,) = finish(describe_log_dirs.handle(DescribeLogDirsRequest(topics=[]), context)).results
                told.append(row.is_cordoned)
            assert told == [False, True]

    run_virtual(work())
