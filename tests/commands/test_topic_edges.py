"""`automq topic` where a broker goes away under it."""

from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.commands.common import partitions
from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.topic import describe
from automq_broker.kernel.errors import Refused


def described(monkeypatch: pytest.MonkeyPatch, leaders_later: dict[int, int]) -> list[tuple[int | None, int | None]]:
    """Leader and end of two partitions; that of the second is named at first, and answers nothing."""
    looks = iter([{0: 1, 1: 2}, leaders_later])

    def offsets_at(_cluster: Cluster, _admin: Any, _name: str, partitions: list[int], _where: str) -> dict[int, int]:
        if 1 in partitions:
            raise Refused("no answer")
        return dict.fromkeys(partitions, 7)

    def metadata_of(*_: Any) -> SimpleNamespace:
        rows = {number: SimpleNamespace(leader=leader, replicas=[leader]) for number, leader in next(looks).items()}
        return SimpleNamespace(partitions=rows)

    monkeypatch.setattr(describe, "metadata_of", metadata_of)
    monkeypatch.setattr(partitions, "metadata_of", metadata_of)
    monkeypatch.setattr(describe, "_removed", lambda *_: None)
    monkeypatch.setattr(describe, "durability_of", lambda *_: None)
    monkeypatch.setattr(describe, "offsets_at", offsets_at)
    monkeypatch.setattr(describe, "configs_of", lambda *_: {})
    rows = describe._described(Cluster("", {}), None, "t")["partitions"]
    return [(each["leader"], each["end_offset"]) for each in rows]


def test_describe_shows_a_partition_that_loses_its_leader_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    assert described(monkeypatch, {0: 1, 1: -1}) == [(1, 7), (None, None)]


def test_describe_reports_any_other_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Refused, match="no answer"):
        described(monkeypatch, {0: 1, 1: 2})
