"""Runs an erasure on one broker, and searches the bucket."""

import asyncio
import random
import uuid

from automq_broker.cluster_jobs.erasure import ClusterErasure
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.kernel.ids import NodeId
from automq_broker.ports import PeerUnavailable
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest, EraseStepResponse
from fakes.engine.engine_world import Life
from fakes.engine.moves_world import one_batch
from unit_broker.engine.cleaner.cleaner_support import opened


async def erase(life: Life, *, topics: tuple[str, ...] = (), excluded: tuple[str, ...] = ()) -> Erasure:
    """Run an erasure to its end. Broker 2, if it is registered, does not answer."""
    engine = life.running.engine

    async def send(node_id: NodeId, request: EraseStepRequest) -> EraseStepResponse:
        if node_id != engine.node_id:
            raise PeerUnavailable("connection refused")
        return await engine.eraser.poll(request)

    erasure = ClusterErasure(
        node_id=engine.node_id,
        metadata=engine.metadata,
        sweeper=engine.sweeper,
        point_collector=engine.point_collector,
        deleted_in=engine.point_contents.deleted_records,
        buckets=[life.bucket],
        send=send,
        rng=random.Random(life.rng.random()),
    )
    engine.supervisor.start("erasure", erasure.run())
    request = EraseRequest(erasure=uuid.UUID(int=1), topics=topics, exclude_topics=excluded)
    async with asyncio.timeout(300):
        while not (answer := await erasure.request(request)).is_finished:
            await asyncio.sleep(0.5)
    assert not engine.supervisor.has_failed
    return answer


async def with_deleted_record(life: Life) -> None:
    """Delete a record that shares its object with a live one."""
    first, second = await opened(life, 2, cleanup_policy="delete")
    await first.append(one_batch(b"secret"))
    await second.append(one_batch(b"live"))
    await life.running.engine.trimmer.upload_with_others(first.stream_id, second.stream_id)
    await life.running.engine.trimmer.advance_start(first, first.log.high_watermark)


async def keys_with(life: Life, marker: bytes) -> list[str]:
    return [each.key for each in await life.bucket.list("") if marker in bytes(await life.bucket.get(each.key))]
