"""`rig` is a table in SQLite. `any_rig` is also one in a REST catalog, which all tests share."""

import secrets
from contextlib import closing

import pytest
from fakes.storage.lake import rest_lake, sqlite_lake
from fakes.storage.table_rig import TableRig


@pytest.fixture(autouse=True)
def _without_aws(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture(scope="package")
def rest(tmp_path_factory):
    with rest_lake(tmp_path_factory.mktemp("seaweed")) as lake:
        yield lake


@pytest.fixture
def rig(tmp_path):
    with closing(TableRig(sqlite_lake(tmp_path), "default")) as made:
        yield made


@pytest.fixture(params=["sqlite", pytest.param("rest", marks=pytest.mark.thorough)])
def any_rig(request, tmp_path):
    lake = sqlite_lake(tmp_path) if request.param == "sqlite" else request.getfixturevalue("rest")
    with closing(TableRig(lake, f"test_{secrets.token_hex(4)}")) as made:
        yield made
