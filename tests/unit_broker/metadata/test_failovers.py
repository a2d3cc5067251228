"""The history of failovers: what each kind of takeover leaves in it, and that it never stands in a takeover's way."""

from typing import Any
from uuid import UUID

import pytest
from automq_broker.admin.failed_brokers import last_failovers
from automq_broker.contract.takeover import Survivor
from automq_broker.metadata import features
from automq_broker.metadata.commands import (
    AcceptWalLoss,
    Command,
    FenceNode,
    NodeStopped,
    TakeoverDone,
    TakeOverNode,
    UnfenceNode,
)
from automq_broker.metadata.control import failovers
from automq_broker.metadata.copies import CloseFromCopy, GrantCopyTakeover, SetFollower
from automq_broker.metadata.keyspaces import FAILOVERS, OUTAGES
from fakes.metadata.meta_world import MetaWorld

SILENT = "the controller got no heartbeat from it"


class World(MetaWorld):
    """Broker 2 has three open partitions. Each command is committed with its history, as the controller does."""

    now_ms = 0

    def do(self, command: Command[Any]) -> Any:
        history = failovers.noted(self.state, command, self.state.decide(command).records, self.now_ms)
        result = super().do(command)
        for record in history:
            self.state.replay(record)
        return result

    def fence(self, at_ms: int) -> None:
        self.now_ms = at_ms
        self.do(FenceNode(node_id=2, broker_epoch=self.epochs[2]))

    def grant(self, key: UUID) -> None:
        self.epochs[2] = self.do(TakeOverNode(node_id=2, expected_epoch=self.epochs[2], takeover=key)).broker_epoch

    def finish(self, at_ms: int) -> None:
        self.now_ms = at_ms
        for stream in self.state.open_streams_of(2):
            self.close(stream.stream_id)
        self.do(TakeoverDone(node_id=2, broker_epoch=self.epochs[2]))

    def listed(self) -> list[tuple[object, ...]]:
        return [tuple(each.model_dump().values()) for each in last_failovers(self.state)]


@pytest.fixture
def world() -> World:
    world = World(nodes=3)
    for partition in world.topic("orders", 3, owners=(2, 2, 2)).partitions:
        world.open(partition.stream_id)
    return world


def test_a_takeover_counts_from_the_fencing_and_names_who_finished_it(world: World) -> None:
    world.fence(1000)
    world.now_ms = 2000
    world.grant(Survivor(1, world.epochs[1]).key)
    world.grant(UUID(int=5))
    assert world.listed() == []
    world.finish(8000)
    world.do(TakeoverDone(node_id=2, broker_epoch=world.epochs[2]))
    assert world.listed() == [(2, 1000, 7000, SILENT, 3, "an adopter")]
    assert not OUTAGES.read(world.state)


def test_a_survivor_of_a_broker_with_heartbeats_means_a_lost_bucket(world: World) -> None:
    world.grant(Survivor(1, world.epochs[1]).key)
    world.finish(500)
    cause, heir = "it could not write its WAL to the bucket", "broker 1, from the WAL in the bucket"
    assert world.listed() == [(2, 0, 500, cause, 3, heir)]


def test_a_follower_and_the_adopter_each_have_their_own_partitions_and_duration(world: World) -> None:
    world.state.replay(features.of_new_cluster())
    copied = world.topic("bills", replication_factor=3, owners=(2,)).partitions[0].stream_id
    world.open(copied)
    leader = {"leader_id": 2, "leader_epoch": world.epochs[2], "number": 1}
    world.do(
        SetFollower(node_id=2, broker_epoch=world.epochs[2], number=1, follower_id=1, follower_epoch=world.epochs[1])
    )
    world.fence(1000)
    world.do(GrantCopyTakeover(**leader))
    world.now_ms = 1200
    world.do(
        CloseFromCopy(
            node_id=1, broker_epoch=world.epochs[1], **leader, epochs={copied: 0}, ends={copied: 0}, objects=()
        )
    )
    world.grant(UUID(int=5))
    world.finish(9000)
    assert world.listed() == [
        (2, 1000, 8000, SILENT, 3, "an adopter"),
        (2, 1000, 200, SILENT, 1, "broker 1, from its copy"),
    ]


def test_a_restart_or_an_accepted_loss_can_end_a_takeover(world: World) -> None:
    world.grant(UUID(int=5))
    world.start(2)
    world.fence(1000)
    volume = world.state.nodes[2].volume
    world.do(
        AcceptWalLoss(node_id=2, expected_epoch=world.epochs[2], volume_uuid=volume.uuid, volume_handle=volume.handle)
    )
    assert [each[-1] for each in world.listed()] == ["accepting the loss of its WAL", "the broker's own restart"]


def test_a_lifted_fence_a_restart_and_a_stop_are_no_failovers(world: World) -> None:
    world.fence(1000)
    world.do(UnfenceNode(node_id=2, broker_epoch=world.epochs[2]))
    world.start(2)
    world.do(NodeStopped(node_id=1, broker_epoch=world.epochs[1]))
    assert (world.listed(), dict(OUTAGES.read(world.state))) == ([], {})


def test_only_the_newest_are_kept_and_rows_of_a_later_release_block_nothing(world: World) -> None:
    world.state.replay(FAILOVERS.as_text().record({"1": '{"new":1}'}))
    for number in range(failovers.KEPT_MAX + 2):
        world.fence(number)
        world.state.replay(OUTAGES.as_text().record({"2": '{"new":1}'}))
        world.grant(UUID(int=number + 1))
        world.finish(number)
        assert world.listed()[0][1] == number
        world.start(2)
    assert len(world.listed()) == len(FAILOVERS.read(world.state)) == failovers.KEPT_MAX
