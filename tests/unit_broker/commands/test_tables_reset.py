"""`automq tables reset` reads a topic from its start only if the table cannot have those records already."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from automq_broker.commands.tables.reset import _reset
from automq_broker.contract import tables
from automq_broker.kernel.errors import Refused
from automq_broker.tables.iceberg import catalog, writer
from automq_broker.tables.worker import cluster
from fakes.storage.table_rig import SOURCE, write
from unit_broker.tables.iceberg.conftest import _without_aws, rig  # noqa: F401

POSITION = 100
RESTORED = replace(SOURCE, cluster_id="restored")
RECREATED = replace(SOURCE, topic_id="other")
STANDBY = replace(RESTORED, topic_id="other")


@pytest.fixture
def reset_on(rig, monkeypatch):  # noqa: F811
    """Fill a table, and return a function that resets it against a topic and returns its new offset."""
    assert write(rig.writer(), 0, POSITION)
    monkeypatch.setattr(catalog, "open_catalog", lambda _: rig.connect())

    def reset_on(source, *, has_gap, to=None):
        configs = {tables.ENABLE: "true", tables.NAMESPACE: rig.name[0]}
        described = SimpleNamespace(name=source.topic, configs=configs, leaders={0: 1})
        client = SimpleNamespace(
            topics=lambda _: (source.cluster_id, {source.topic: described}),
            topic_ids=lambda _: {source.topic: source.topic_id},
            gaps=lambda _: {0: ((90, 5000),)} if has_gap else {},
            start_offsets=lambda *_: {0: 0},
            end_offsets=lambda *_, stable: {0: 5010},
        )
        monkeypatch.setattr(cluster, "Cluster", lambda _: client)
        unused = SimpleNamespace(config=dict, load=dict)
        _reset(unused, unused, (tables.ANY_NAMESPACE,), source.topic, to, yes=True)
        position = writer.stored_position(rig.catalog, rig.name)
        assert position.source == source
        return position.offsets[0]

    return reset_on


@pytest.mark.parametrize(("source", "has_gap", "offset"), [(RESTORED, True, POSITION), (RECREATED, False, 0)])
def test_a_restored_topic_continues_and_a_recreated_one_begins(reset_on, source, has_gap, offset):
    assert reset_on(source, has_gap=has_gap) == offset


@pytest.mark.parametrize(
    ("source", "has_gap"),
    [(STANDBY, True), (STANDBY, False), (RECREATED, True), (RESTORED, False)],
    ids=["failover", "promotion", "import", "clone"],
)
def test_it_asks_where_the_offsets_may_or_may_not_be_the_same(reset_on, source, has_gap):
    with pytest.raises(Refused, match="--to nearest"):
        reset_on(source, has_gap=has_gap)
    assert reset_on(source, has_gap=has_gap, to="nearest") == POSITION
