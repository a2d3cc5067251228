"""Tests that only a process which belongs to a cluster can use it, whether the cluster is running or stopped."""

import asyncio
import json
from contextlib import nullcontext
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.bucket_client.client import METADATA, ObjectStore
from automq_broker.cluster import authentication
from automq_broker.controller.ownership import OwnershipCheck, Proofs
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.serde import head as heads
from automq_broker.objects.keys import HEAD_KEY, wal_claim_key, wal_segment_key
from automq_broker.wal.segments import Claim, Log, encode_claim
from automq_broker.wal.superblock import SUPERBLOCK_BYTES
from fakes.coordinators.group_broker import story
from fakes.metadata.cluster_world import ClusterWorld
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from unit_broker.offline.rescue.holes_support import rescued

NAMED = {"names_cluster": True}
REGISTERED = {"disk_uuid": UUID(int=0xD000)}
"""The volume with which broker 0 registers."""


def check(secrets, wal_store=None, **proofs):
    """The check of a process that has this list of secrets, which a test may change. An empty list means standalone."""

    async def verifiers(cluster_id):
        return tuple(f"{each} of {cluster_id}" for each in secrets)

    return OwnershipCheck(Proofs(verifiers=verifiers if secrets else None, **proofs), wal_store)


async def production(world, count=2, secrets=("production",)):
    return [await world.joined(node_id, ownership=check(secrets)) for node_id in range(count)]


def twin(world, secrets, wal_store=None, proofs=NAMED, **changes):
    """A process that reaches no broker, with the node id and the WAL of broker 0, as both can be read from the bucket."""
    member = world.member(0, wal=world.heads()[-1].cluster_id, ownership=check(secrets, wal_store, **proofs), **changes)
    world.network.isolate(member.endpoint, [each.endpoint for each in world.members])
    return member


def has_led(world, member):
    return any(head.controller.incarnation == member.node.identity.incarnation for head in world.heads())


async def seconds_of(work):
    began = asyncio.get_running_loop().time()
    await work
    return asyncio.get_running_loop().time() - began


@pytest.mark.parametrize(
    ("theirs", "ours", "is_candidate", "reason"),
    [
        (["production"], ["staging"], True, "the inter-broker secrets differ"),
        (["production"], ["staging"], False, "the inter-broker secrets differ"),
        (["production"], [], True, "this broker has no inter-broker secret"),
        ([], ["staging"], True, "that broker is standalone"),
    ],
    ids=["broker", "adopter", "standalone broker", "beside a standalone broker"],
)
@pytest.mark.parametrize("proofs", [{}, NAMED], ids=["no proof", "its id"])
@story
async def test_another_secret_is_refused_by_a_running_cluster(theirs, ours, is_candidate, reason, proofs):
    world = ClusterWorld()
    (first,) = await production(world, 1, theirs)
    stranger = twin(world, ours, proofs=proofs, is_candidate=is_candidate)
    with pytest.raises(Refused, match=f"belongs to the running cluster .*node 0 at {first.endpoint}.*{reason}"):
        await stranger.node.start()
    assert (stranger.bucket.puts, world.controllers()) == (0, [first])


@pytest.mark.parametrize("is_released", [True, False], ids=["restart", "crash"])
@story
async def test_another_secret_does_not_use_the_gap_between_two_controllers(is_released):
    world = ClusterWorld()
    (first,) = await production(world, 1)
    if is_released:
        await first.node.stop()
    world.kill(first)
    stranger = twin(world, ["staging"])
    starting = asyncio.create_task(stranger.node.start())
    await asyncio.sleep(55)
    await world.joined(0, wal=world.heads()[-1].cluster_id, ownership=check(["production"]))
    with pytest.raises(Refused, match="secrets differ"):
        await starting
    assert stranger.bucket.puts == 0


@story
async def test_an_outage_of_the_bucket_does_not_make_a_cluster_look_stopped():
    world = ClusterWorld()
    (first,) = await production(world, 1)
    stranger = twin(world, ["staging"])
    starting = asyncio.create_task(stranger.node.start())
    await asyncio.sleep(0.5)
    first.bucket.faults.outage = stranger.bucket.faults.outage = True
    await asyncio.sleep(300)
    stranger.bucket.faults.outage = False
    await asyncio.sleep(20)
    first.bucket.faults.outage = False
    with pytest.raises(Refused, match="secrets differ"):
        await starting


@pytest.mark.parametrize("key", [wal_claim_key(0), wal_segment_key(0, 1, 7)])
@pytest.mark.parametrize("has_wal_bucket", [False, True])
@story
async def test_a_cluster_whose_wals_are_written_is_running_although_its_head_is_not(key, has_wal_bucket):
    """As for a clone whose configuration still names the original's WAL bucket."""
    world = ClusterWorld()
    world.kill(*await production(world, 1))
    wals = MemoryStore() if has_wal_bucket else world.store
    wals.plant(wal_claim_key(0), b"before")
    stranger = twin(world, ["clone"], ObjectStore(MemoryBucket(wals), Random(0), METADATA) if has_wal_bucket else None)
    starting = asyncio.create_task(stranger.node.start())
    await asyncio.sleep(30)
    wals.plant(key, b"after")
    with pytest.raises(Refused, match="write to their WALs"):
        await starting
    assert stranger.bucket.puts == 0


@pytest.mark.parametrize("is_written", [False, True])
@story
async def test_wals_are_watched_without_a_listing_across_their_deleted_segments(is_written):
    world = ClusterWorld()
    for member in await production(world):
        world.kill(member)
    for node_id in (0, 1):
        claim = Claim(node_id=node_id, nonce=bytes(16), logs=(Log(epoch=2, first=500),), page=bytes(SUPERBLOCK_BYTES))
        world.store.plant(wal_claim_key(node_id), encode_claim(claim))
        world.store.slow_to_list.add(wal_segment_key(node_id, 2, 499))
    starting = asyncio.create_task(twin(world, ["new"]).node.start())
    await asyncio.sleep(30)
    if is_written:
        world.store.plant(wal_segment_key(1, 2, 500), b"records")
    with pytest.raises(Refused, match="write to their WALs") if is_written else nullcontext():
        await asyncio.wait_for(starting, 120)


@pytest.mark.parametrize("is_released", [True, False], ids=["stopped", "crashed"])
@story
async def test_a_stopped_cluster_whose_id_is_named_starts_with_a_new_secret_after_a_minute(is_released):
    world = ClusterWorld()
    first, second = await production(world)
    world.kill(second)
    if is_released:
        await first.node.stop()
    world.kill(first)

    async def start(node_id, after_s, **changes):
        await asyncio.sleep(after_s)
        world.store.plant("wal/of-another-program", b"%d" % after_s)
        await world.joined(node_id, ownership=check(["new"], **NAMED), **changes)

    adopter = world.started(7, ownership=check(["new"]), is_candidate=False)
    assert 60 <= await seconds_of(asyncio.gather(start(0, 0), start(1, 30), adopter)) < 75
    await world.settle()
    with pytest.raises(Refused, match="secrets differ"):
        await twin(world, ["production"]).node.start()


async def stopped(world, secrets, is_released, **proofs):
    first = await world.joined(0, ownership=check(secrets, **proofs))
    if is_released:
        await first.node.stop()
    world.kill(first)


@pytest.mark.parametrize("is_released", [True, False], ids=["stopped", "crashed"])
@pytest.mark.parametrize("theirs", [["production"], []], ids=["cluster", "standalone"])
@pytest.mark.parametrize("ours", [["staging"], []], ids=["another secret", "no secret"])
@pytest.mark.parametrize(
    "proofs", [{}, {"directory_id": "staging"}, {"disk_uuid": UUID(int=7)}], ids=["nothing", "directory", "volume"]
)
@story
async def test_a_stopped_cluster_refuses_a_process_without_a_proof_and_says_what_to_set(
    is_released, theirs, ours, proofs
):
    world = ClusterWorld()
    await stopped(world, theirs, is_released, directory_id="production")
    await asyncio.sleep(7 * 24 * 3600)
    stranger = twin(world, ours, proofs=proofs, volume_uuid=proofs.get("disk_uuid", UUID(int=0xD000)))
    with pytest.raises(Refused, match=f"stopped cluster .* set automq.cluster.id={world.heads()[-1].cluster_id}"):
        await stranger.node.start()
    assert stranger.bucket.puts == 0


@story
async def test_a_registered_volume_gives_its_stopped_cluster_a_new_secret():
    world = ClusterWorld()
    await stopped(world, ["lost"], True)
    await world.joined(0, wal=world.heads()[-1].cluster_id, ownership=check(["new"], **REGISTERED))
    assert await seconds_of(world.joined(1, ownership=check(["new"]))) < 1


@pytest.mark.parametrize("theirs", [["production"], []], ids=["cluster", "standalone"])
@pytest.mark.parametrize("has_kept", ["its secret or directory", "its volume"])
@story
async def test_a_rescue_that_replaces_the_head_keeps_the_owner(theirs, has_kept):
    world = ClusterWorld()
    await stopped(world, theirs, True, directory_id="production")
    await rescued(world.store)
    with pytest.raises(Refused, match="belongs to the stopped cluster"):
        await world.started(0, ownership=check(["staging"]))
    owner = (
        check(theirs and ["new"], **REGISTERED)
        if has_kept == "its volume"
        else check(theirs, directory_id="production")
    )
    assert (await world.joined(0, wal=world.heads()[-1].cluster_id, ownership=owner)).node.is_active_controller


@story
async def test_a_broker_with_its_volume_but_a_wrong_secret_does_not_displace_the_running_ones():
    world = ClusterWorld()
    first, second = await production(world)
    world.kill(first)
    with pytest.raises(Refused, match="running cluster"):
        await twin(world, ["wrong"], proofs=REGISTERED).node.start()
    assert world.controllers() == [second]


@pytest.mark.parametrize("is_released", [True, False], ids=["stopped", "crashed"])
@pytest.mark.parametrize(
    ("written_with", "proofs", "limit_s"),
    [
        ({"directory_id": "own"}, {"directory_id": "own"}, 1),
        ({}, REGISTERED | {"directory_id": "new"}, 1),
        ({}, {"holds_bucket": True, "directory_id": "new"}, 10),
    ],
    ids=["its directory", "its volume after an upgrade", "its own bucket after an upgrade"],
)
@story
async def test_a_standalone_broker_restarts_without_a_setting(is_released, written_with, proofs, limit_s):
    world = ClusterWorld()
    await stopped(world, [], is_released, **written_with)
    again = twin(world, [], proofs=proofs)
    assert await seconds_of(again.node.start()) < limit_s
    assert again.node.is_active_controller
    # The release before this one starts at once only if it finds "none".
    assert world.heads()[-1].secret_verifiers == ("none", proofs["directory_id"])


@story
async def test_a_stopped_standalone_broker_becomes_a_cluster_at_once():
    world = ClusterWorld()
    (alone,) = await production(world, 1, [])
    await alone.node.stop()
    assert await seconds_of(twin(world, ["new"]).node.start()) < 1


@pytest.mark.parametrize(
    ("controllers", "restarted"),
    [(["old"], ["new", "old"]), (["new", "old"], ["old"]), (["new", "old"], ["new"]), (["new"], ["new", "old"])],
)
@story
async def test_a_restart_at_any_step_of_a_rotation_does_not_wait(controllers, restarted):
    world, secrets = ClusterWorld(), ["old"]
    (first,) = await production(world, 1, secrets)
    secrets[:] = controllers
    await asyncio.sleep(4)
    world.kill(first)
    again = twin(world, restarted, proofs={})
    assert await seconds_of(again.node.start()) < 1
    assert again.node.is_active_controller


@story
async def test_a_follower_succeeds_its_controller_although_their_secret_files_differ_by_now():
    world, secrets = ClusterWorld(), ["old"]
    first, second = await world.joined(0, ownership=check(secrets)), await world.joined(1, ownership=check(["old"]))
    secrets[:] = ["replaced without a rotation"]
    await asyncio.sleep(4)
    world.kill(first)
    await asyncio.sleep(15)
    assert world.controllers() == [second]


@story
async def test_heads_of_an_earlier_release_admit_every_secret_until_a_later_controller_writes_its_own():
    world = ClusterWorld()
    earlier = await world.joined(0)
    assert world.heads()[-1].secret_verifiers == ()
    upgraded = await world.joined(1, ownership=check(["production"]))
    stranger = world.member(2, ownership=check(["staging"]))
    world.network.isolate(stranger.endpoint, [earlier.endpoint, upgraded.endpoint])
    await stranger.node.start()
    stranger.bucket.faults.outage = True
    await earlier.node.stop()
    await asyncio.sleep(15)
    await upgraded.node.stop()
    stranger.bucket.faults.outage = False
    await asyncio.sleep(600)
    assert (has_led(world, upgraded), has_led(world, stranger)) == (True, False)


@story
async def test_an_offline_command_keeps_the_verifiers():
    world = ClusterWorld()
    (first,) = await production(world, 1)
    await first.node.stop()
    command = await world.started(5)
    await command.node.stop()
    assert has_led(world, command)
    assert len({head.secret_verifiers for head in world.heads()}) == 1


@story
async def test_the_verifiers_are_only_one_more_field_in_the_format_of_earlier_releases():
    world = ClusterWorld()
    await production(world, 1)
    head = heads.parse(world.store.data(HEAD_KEY))
    now, before = (heads.build(each).split(b"\n") for each in (head, replace(head, secret_verifiers=())))
    assert now[0].split()[:2] == [b"AMQHEAD", b"1"]
    assert json.loads(now[1]) == json.loads(before[1]) | {"secret_verifiers": [f"production of {head.cluster_id}"]}


def test_a_verifier_never_changes_between_releases():
    assert authentication.Secret(b"a secret of the tests\n").verifier("a-cluster") == "7c8a50f18766bcd232795de8ebd10c23"


def test_verifiers_follow_the_files_and_differ_between_clusters(tmp_path, monkeypatch):
    monkeypatch.setattr(authentication, "_VERIFIER_ITERATIONS", 1)
    (path := tmp_path / "secret").write_text("the old secret of the tests")
    files = SecretFiles(str(path))
    (old,) = asyncio.run(files.verifiers("a"))
    path.rename(tmp_path / "secret.previous")
    path.write_text("the new secret of the tests")
    new, previous = asyncio.run(files.verifiers("a"))
    assert previous == old
    assert len({old, new, *asyncio.run(files.verifiers("b"))}) == 4
