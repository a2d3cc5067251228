"""Finalized feature levels: who may raise them, and that releases which do not know them carry them on."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.handlers.cluster import api_versions, update_features
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata import features
from automq_broker.metadata.features import Direction, Feature, Update
from automq_broker.metadata.keyspaces import FEATURE_LEVELS
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.serde.snapshots import decode_snapshot, encode_snapshot
from automq_broker.metadata.state import State
from automq_broker.wire.apis.k18_api_versions import ApiVersionsRequest
from automq_broker.wire.apis.k57_update_features import FeatureUpdateKey, UpdateFeaturesRequest
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.cluster_world import ClusterWorld
from fakes.metadata.meta_world import MetaWorld
from fakes.virtual_time import run_virtual

QUEUES = "queues.version"
"""A feature of a later release."""


@pytest.fixture
def later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(features, "FEATURES", {**features.FEATURES, QUEUES: Feature(lowest=0, highest=2, first=0)})


def refusal(state: State, update: Update, others: dict[int, dict[str, features.Range]]) -> str:
    with pytest.raises(ClientFault) as caught:
        features.change(state, [update], 0, others)
    assert caught.value.code == ErrorCode.INVALID_UPDATE_VERSION
    return str(caught.value).partition("had an error: ")[2]


def raised(world: MetaWorld, level: int, direction: int = Direction.UPGRADE) -> None:
    command = features.change(world.state, [Update(QUEUES, level, direction)], 0, {1: {QUEUES: (0, 2)}})
    assert command is not None
    world.do(command)


@pytest.mark.usefixtures("later")
def test_a_level_is_raised_only_when_every_broker_knows_it() -> None:
    state = MetaWorld(nodes=3).state
    update = Update(QUEUES, 2, Direction.UPGRADE)
    start = f"Invalid update version 2 for feature {QUEUES}. Broker 2 "
    assert refusal(state, update, {1: {QUEUES: (0, 2)}, 2: {}}) == start + "does not support this feature."
    assert refusal(state, update, {1: {QUEUES: (0, 2)}, 2: {QUEUES: (0, 1)}}) == start + "only supports versions 0-1"
    assert features.change(state, [update], 0, {1: {QUEUES: (0, 2)}, 2: {QUEUES: (0, 3)}}) is not None


@pytest.mark.usefixtures("later")
def test_levels_go_up_and_down_one_by_one_or_not_at_all() -> None:
    world = MetaWorld(nodes=2)
    levels = {
        "metadata.version": 30,
        "transaction.version": 0,
        "group.version": 0,
        "share.version": 0,
        "streams.version": 0,
        **dict.fromkeys(features.REQUIRED, 1),
        QUEUES: 0,
    }
    assert features.finalized(world.state) == levels
    raised(world, 2)
    assert (features.finalized(world.state)[QUEUES], features.epoch(world.state)) == (2, 1)
    assert features.change(world.state, [Update(QUEUES, 2, Direction.UPGRADE)], 0, {}) is None
    assert "without setting the upgrade type" in refusal(world.state, Update(QUEUES, 1, Direction.UPGRADE), {})
    raised(world, 1, Direction.SAFE_DOWNGRADE)
    assert (features.finalized(world.state)[QUEUES], features.epoch(world.state)) == (1, 2)
    assert refusal(world.state, Update(QUEUES, 2, Direction.SAFE_DOWNGRADE), {1: {QUEUES: (0, 2)}}).endswith(
        "Can't downgrade to a newer version."
    )
    with pytest.raises(ClientFault, match="feature foo"):
        features.change(world.state, [Update(QUEUES, 0, Direction.SAFE_DOWNGRADE), Update("foo", 1, 1)], 0, {})


@pytest.mark.parametrize("name", features.REQUIRED)
def test_a_required_level_can_be_requested_but_not_lowered(name):
    state = MetaWorld(nodes=1).state
    assert features.change(state, [Update(name, 1, Direction.UPGRADE)], 0, {}) is None
    assert refusal(state, Update(name, 0, Direction.SAFE_DOWNGRADE), {}).endswith(
        f"only supports versions 1-{features.FEATURES[name].highest}"
    )


@pytest.mark.parametrize("name", sorted(features.FEATURES.keys() - set(features.REQUIRED)))
def test_the_status_names_what_each_level_below_the_highest_leaves_off(name):
    world = MetaWorld(nodes=1)
    world.state.replay(features.of_new_cluster())
    assert (features.available(world.state), features.still_off(world.state)) == ({}, ())
    highest = features.FEATURES[name].highest
    world.do(features.change(world.state, [Update(name, highest - 1, Direction.SAFE_DOWNGRADE)], 0, {}))
    assert features.available(world.state) == {name: highest}
    assert features.still_off(world.state)


def test_an_upgrade_to_a_whole_release_passes_over_what_is_not_here() -> None:
    """`kafka-features upgrade --release-version 4.3`, the last step of Kafka's upgrade guide."""
    state = MetaWorld(nodes=1).state
    whole = [Update("metadata.version", 30, 1), Update("kraft.version", 1, 1), Update("transaction.version", 2, 1)]
    command = features.change(state, whole, 0, {})
    assert command is not None
    assert command.upserts.keys() == {"transaction.version", "epoch"}
    assert "kraft.version" in refusal(state, whole[1], {}), "asked for by name it is refused"


def test_levels_of_a_later_release_are_kept_and_stop_a_release_that_lacks_them() -> None:
    """They are stored as configs, which every release so far reads and keeps."""
    world = MetaWorld(nodes=2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(features, "FEATURES", {**features.FEATURES, QUEUES: Feature(lowest=0, highest=2, first=0)})
        raised(world, 2)
    assert isinstance(world.records[-1], ConfigsChanged)
    kept = decode_snapshot(b"".join(encode_snapshot(world.state)), world.state.cluster_id)
    with pytest.raises(Refused, match=rf"finalized {QUEUES} at level 2, which this release does not know.*downgrade"):
        features.check_known(kept)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(features, "FEATURES", {**features.FEATURES, QUEUES: Feature(lowest=0, highest=2, first=0)})
        features.check_known(kept)
        raised(world, 0, Direction.SAFE_DOWNGRADE)
    features.check_known(world.state)


async def asked_of(member: Any, message: Any, version: int, *, would_expose_copies: bool = False) -> Any:
    """What a client is answered by the broker of this process."""

    async def submit(command: Any, _timeout_s: float) -> Any:
        return await member.node.submit(command)

    services: Any = SimpleNamespace(
        metadata=member.node,
        query_quorum=member.node.quorum,
        settings=SimpleNamespace(node_id=member.node_id, group_types_off=(), would_expose_copies=would_expose_copies),
        client_metrics=SimpleNamespace(subscriptions=[]),
        transactions=None,
        submit=submit,
        advertised={},
    )
    context: Any = SimpleNamespace(
        services=services,
        peer=SimpleNamespace(login=None),
        api_version=version,
        log_change=lambda *_, **__: None,
        allows=lambda *_: True,
    )
    answer = (api_versions if isinstance(message, ApiVersionsRequest) else update_features).handle(message, context)
    return await answer if asyncio.iscoroutine(answer) else answer


def test_only_a_new_cluster_starts_at_the_highest_levels():
    new, older = State("new"), MetaWorld(nodes=2).state
    new.replay(features.of_new_cluster())
    levels = [features.finalized(state) for state in (new, older)]
    assert [(each["metadata.version"], each["share.version"]) for each in levels] == [(33, 2), (30, 0)]
    upgrade = Update("metadata.version", 33, Direction.UPGRADE)
    assert refusal(older, upgrade, {1: {"metadata.version": (7, 30)}}).endswith("only supports versions 7-30")
    assert features.change(new, [Update("metadata.version", 30, Direction.SAFE_DOWNGRADE)], 0, {}) is not None
    assert "from 33 to 29" in refusal(new, Update("metadata.version", 29, Direction.SAFE_DOWNGRADE), {})


def test_a_new_cluster_has_transactions_and_an_older_one_on_request() -> None:
    new, older = State("new"), MetaWorld(nodes=2).state
    new.replay(features.of_new_cluster())
    assert (features.transaction_version(new), features.finalized(new)["group.version"], features.epoch(new)) == (
        2,
        1,
        1,
    )
    assert (features.transaction_version(older), features.finalized(older)["group.version"], features.epoch(older)) == (
        0,
        0,
        0,
    )
    features.check_known(new)
    assert features.change(older, [Update("transaction.version", 2, Direction.UPGRADE)], 0, {1: features.known()})
    assert features.change(new, [Update("transaction.version", 0, Direction.SAFE_DOWNGRADE)], 0, {1: features.known()})


def test_any_broker_raises_a_level_that_all_support_and_all_then_report_it(request) -> None:
    async def scenario() -> None:
        world = ClusterWorld()
        members = await world.cluster(3)
        request.getfixturevalue("later")
        await asyncio.sleep(10)
        wanted = [FeatureUpdateKey(feature=QUEUES, max_version_level=1)]
        for is_trial in (True, False):
            update = UpdateFeaturesRequest(feature_updates=wanted, validate_only=is_trial)
            answer = await asked_of(members[2], update, 1)
            assert [(row.feature, row.error_code) for row in answer.results] == [(QUEUES, 0)], answer.error_message
            assert features.epoch(members[2].node.state) == (1 if is_trial else 2)
        await asyncio.sleep(10)
        asked = ApiVersionsRequest(client_software_name="x", client_software_version="1")
        for member in members:
            told = await asked_of(member, asked, 4)
            assert told.finalized_features_epoch == 2
            assert {row.name: row.max_version_level for row in told.finalized_features}[QUEUES] == 1
            assert {row.name: row.max_version for row in told.supported_features}[QUEUES] == 2
            older = await asked_of(member, asked, 3)
            assert [row.name for row in older.supported_features] == ["metadata.version", *features.REQUIRED]

    run_virtual(scenario())


@pytest.mark.parametrize(("present", "wanted"), [(2, 1), (3, 2), (3, 1)])
def test_no_level_of_durability_can_be_lowered(present: int, wanted: int) -> None:
    world = MetaWorld()
    world.do(FEATURE_LEVELS.command({"durability.version": present}))
    with pytest.raises(ClientFault, match="cannot be lowered"):
        features.change(world.state, [Update("durability.version", wanted, Direction.SAFE_DOWNGRADE)], 0, {})


def test_kafkas_tools_do_not_start_copies_in_plaintext_either() -> None:
    async def scenario() -> None:
        member, _ = await ClusterWorld().cluster(2)
        await member.node.submit(FEATURE_LEVELS.command({"durability.version": 1}))
        await asyncio.sleep(10)
        wanted = [FeatureUpdateKey(feature="durability.version", max_version_level=2)]
        request = UpdateFeaturesRequest(feature_updates=wanted)
        refused = await asked_of(member, request, 1, would_expose_copies=True)
        assert refused.error_code == ErrorCode.INVALID_UPDATE_VERSION
        assert "in plaintext" in refused.error_message
        assert not features.has_copies(member.node.state)
        assert (await asked_of(member, request, 1)).error_code == 0

    run_virtual(scenario())
