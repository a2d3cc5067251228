"""What the bucket said to a call that nobody repeats does not keep a broker unready."""

import asyncio

import pytest
from automq_broker.adapters.metered_bucket import MeteredBucket
from automq_broker.ports import BucketDenied
from twins.cluster_world import ClusterWorld
from twins.memory_bucket import Faults, MemoryBucket
from twins.virtual_time import run_virtual


@pytest.mark.parametrize("index", [0, 2], ids=["a controller that is succeeded", "a follower that was cut off"])
def test_a_denial_ends_although_its_call_is_never_made_again(index: int) -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        members = await world.cluster(3)
        denied = members[index]
        denied.node._bucket.bucket = bucket = MeteredBucket(denied.bucket)
        denied.bucket.faults.denied = True
        world.network.isolate(members[2].endpoint, [members[0].endpoint])
        await asyncio.sleep(60)
        assert bucket.denial is not None
        world.network.heal()
        await asyncio.sleep(10)
        denied.bucket.faults.denied = False
        await asyncio.sleep(25)
        assert bucket.trouble is None

    run_virtual(scenario())


def test_a_trouble_stays_while_its_call_hangs_and_between_two_rounds_of_deletions() -> None:
    async def scenario() -> None:
        faults = Faults(denied=True)
        reads, deletions = MeteredBucket(MemoryBucket(faults=faults)), MeteredBucket(MemoryBucket(faults=faults))
        for call in (reads.get("a"), deletions.delete_many(["a"])):
            with pytest.raises(BucketDenied):
                await call
        faults.latency_s = (120.0, 120.0)
        hanging = asyncio.ensure_future(reads.get("a"))
        await asyncio.sleep(72)
        assert reads.denial is not None
        assert deletions.denial is not None
        hanging.cancel()
        await asyncio.sleep(20)
        assert (reads.trouble, deletions.trouble) == (None, None)

    run_virtual(scenario())
