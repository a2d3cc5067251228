"""A restore gives nobody access that its source knows to be revoked, unless the request asks for the point's users."""

import pytest
from automq_broker.metadata import keyspaces
from automq_broker.objects.keys import HEAD_KEY
from fakes.engine.engine_world import World
from fakes.storage.memory_bucket import MemoryStore
from fakes.virtual_time import run_virtual
from unit_broker.offline.point_support import take_point
from unit_broker.offline.restore.restore_support import restoring, state_of

ACLS, USERS = keyspaces.ACLS.as_text(), keyspaces.SCRAM_CREDENTIALS
AT_THE_POINT = {"former": "verifier", "alice": "leaked"}, {"allow former": ""}
NEWEST = {"alice": "rotated"}, {"deny bob": ""}


@pytest.mark.parametrize(
    ("source", "has_users_of_point", "expected"),
    [
        ("a cluster", False, NEWEST),
        ("a cluster without its head", False, NEWEST),
        ("a later backup", False, NEWEST),
        ("a cluster", True, AT_THE_POINT),
    ],
)
def test_users_and_acls_of_a_restored_cluster(source, has_users_of_point, expected):
    async def scenario():
        world, target = World(), MemoryStore()
        async with world.life() as life:
            await life.start()
            for wanted in (AT_THE_POINT, NEWEST):
                for keyspace, entries in zip((USERS, ACLS), wanted, strict=True):
                    gone = set(keyspace.read(life.control.state)) - set(entries)
                    await life.control.submit(keyspace.command(entries, gone))
                if wanted is AT_THE_POINT or source == "a later backup":
                    await take_point(life)
        lost = {"a cluster": [], "a cluster without its head": [HEAD_KEY], "a later backup": world.store.keys("meta/")}
        for key in lost[source]:
            del world.store.objects[key]
        await restoring(world.store, target, point=1, has_users_of_point=has_users_of_point)
        state = await state_of(target)
        assert (USERS.read(state), ACLS.read(state)) == expected

    run_virtual(scenario())
