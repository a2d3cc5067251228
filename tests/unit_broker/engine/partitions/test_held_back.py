"""A broker with a disk does not open a regional partition that is assigned to it, until the topic is zonal again."""

import asyncio
from uuid import UUID

from automq_broker.contract.durability import DEFAULT_CONFIG
from automq_broker.metadata.commands import RegisterNode, SetConfigs
from automq_broker.metadata.rows import ResourceType
from fakes.engine.moves_world import Cluster, in_cluster
from fakes.virtual_time import run_virtual


def test_a_partition_that_waited_for_a_regional_broker_opens_when_the_default_no_longer_needs_one() -> None:
    async def scenario(cluster: Cluster) -> None:
        async def configure(kind: ResourceType, name: str, upserts: dict[str, str]) -> None:
            await cluster.control.submit(SetConfigs(resource_type=kind, resource_name=name, upserts=upserts))

        await (await cluster.start(1)).die()
        streams = await cluster.make_topic("payments", 2, 1)
        wal = {"volume_uuid": UUID(int=9), "volume_handle": "data", "wal_kind": "bucket", "durability": "regional"}
        await cluster.control.submit(RegisterNode(node_id=2, incarnation=UUID(int=8), wal_epoch_found=0, **wal))
        await configure(ResourceType.BROKER, "", {DEFAULT_CONFIG: "regional"})
        node = await cluster.start(1)
        await asyncio.sleep(5)
        assert cluster.owners(streams) == {-1}
        await configure(ResourceType.BROKER, "", {DEFAULT_CONFIG: "zonal"})
        async with asyncio.timeout(5):
            await node.serves(streams)

    run_virtual(in_cluster(scenario))
