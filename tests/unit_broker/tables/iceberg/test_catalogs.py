"""The URLs, logins, timeouts and durability of the two catalogs."""

import json
import os
import socket
import threading
import traceback
from contextlib import closing, contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.iceberg.catalog import open_catalog
from automq_broker.tables.iceberg.settings import CatalogSettings
from automq_broker.tables.iceberg.warehouse import Warehouse
from fakes.storage.lake import Lake
from fakes.storage.recording_server import confine_aws, recording_server
from fakes.storage.seaweed import ACCESS_KEY, SECRET_KEY
from fakes.storage.table_rig import EAGER, TableRig, write
from pyiceberg.table.update import SetPropertiesUpdate

CONFIG = (200, {"defaults": {}, "overrides": {}})


@contextmanager
def serving(answer):
    """Serve `answer(path, authorization, body) -> (status, JSON)` on loopback."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            status, content = answer(self.path, self.headers.get("Authorization"), body)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(content).encode())

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.fixture
def silent():
    """The URL of a server that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def login(tmp_path, text):
    (tmp_path / "login").write_bytes(text.encode("utf-8-sig"))
    return (tmp_path / "login",)


@pytest.mark.parametrize(
    ("uri", "warehouse"),
    [
        ("sqlite://{}/my lake/catalog.db", "file://{}/my%20lake/"),
        ("sqlite:///{}/my lake/catalog.db", "{}/my lake"),
        ("sqlite:my lake/catalog.db", "my lake"),
        ("sqlite:///./my lake/catalog.db", ""),
    ],
)
def test_local_urls_name_the_same_directory(tmp_path, monkeypatch, uri, warehouse):
    monkeypatch.chdir(tmp_path)
    settings = CatalogSettings(uri=uri.format(tmp_path), warehouse=warehouse.format(tmp_path))
    with closing(TableRig(Lake(settings), "default")) as rig:
        assert rig.writer().location == f"file://{tmp_path}/my lake/default/clicks"
    assert sorted(os.listdir(tmp_path / "my lake")) == ["catalog.db", "default"]
    assert os.listdir(tmp_path) == ["my lake"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"uri": "thrift://metastore"}, "REST catalog, or sqlite"),
        ({"uri": "https://me:hunter2@catalog"}, "must not contain a login"),
        ({"uri": "sqlite:///dev/null/catalog.db"}, "cannot create the directory /dev/null.*relative path"),
        ({"uri": "sqlite:catalog.db", "warehouse": "gs://lake"}, "file:// URL or an s3:// URL"),
        ({"uri": "https://catalog", "properties": {"token": "hunter2"}}, "token is a secret"),
        ({"uri": "https://catalog", "property_files": (Path("/dev/null/login"),)}, "cannot read"),
    ],
)
def test_wrong_settings_are_refused_with_the_reason(options, reason):
    with pytest.raises(ValueError, match=reason) as raised:
        CatalogSettings(**options).check()
    assert "hunter2" not in str(raised.value)


def test_every_file_is_synced_with_its_directory_before_the_catalog_names_it(rig, monkeypatch):
    writer, synced = rig.writer(catalog=rig.catalog), set()
    monkeypatch.setattr("automq_broker.adapters.filesystem.files._FULL_SYNC", None)  # macOS would not call fsync
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(os.fstat(descriptor).st_ino))
    stage, at_commit = rig.catalog.client._write_metadata, set()
    monkeypatch.setattr(rig.catalog.client, "_write_metadata", lambda **file: stage(**file) or at_commit.update(synced))
    assert write(writer, 0, 1)
    files = [Path(each.removeprefix("file://")) for each in (*rig.needed_files(), rig.table().metadata_location)]
    assert {path.stat().st_ino for file in files for path in (file, file.parent, file.parent.parent)} <= at_commit


def test_every_connection_to_a_sqlite_catalog_syncs_the_deletion_of_its_journal(rig):
    assert write(rig.writer(catalog=rig.catalog), 0, 1)
    extra = 3
    for engine in (rig.catalog.client.engine, rig.connect().client.engine):  # a new file, and an existing one
        with engine.connect() as first, engine.connect() as second:
            assert [each.exec_driver_sql("PRAGMA synchronous").scalar() for each in (first, second)] == [extra, extra]


@pytest.mark.parametrize("moment", ["before the commit", "during the commit"])
def test_a_commit_to_sqlite_fails_after_any_change_of_the_table(rig, monkeypatch, moment):
    assert write(rig.writer(), 0, 1)
    stale, other = rig.catalog.load(rig.name), rig.connect()
    load_table = rig.catalog.client.load_table

    def change():
        assert other.commit(other.load(rig.name), [], [SetPropertiesUpdate(updates={"by": "other"})])

    if moment == "before the commit":
        change()
    else:
        monkeypatch.setattr(rig.catalog.client, "load_table", lambda name: change() or load_table(name))
    assert rig.catalog.commit(stale, [], [SetPropertiesUpdate(updates={"by": "stale"})]) is None
    assert other.load(rig.name).properties["by"] == "other"


def test_processes_can_create_one_sqlite_catalog_at_the_same_time(tmp_path):
    lake, positions = Lake(CatalogSettings(uri=f"sqlite:{tmp_path}/new/catalog.db")), []

    def start():
        with closing(TableRig(lake, "default")) as rig:
            positions.append(rig.writer().position)

    threads = [threading.Thread(target=start) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert positions == [{}] * 4


@pytest.mark.parametrize(
    ("text", "authorization"),
    [
        ("", "None"),
        ("token = hunter2 \r\n", "Bearer hunter2"),
        ("credential=me:hunter2", "Bearer issued"),
        (
            "rest.sigv4-enabled=true\nrest.signing-name=glue\nrest.signing-region=eu-west-1\n"
            "client.access-key-id=KEY\nclient.secret-access-key=hunter2",
            "/eu-west-1/glue/aws4_request",
        ),
    ],
    ids=["none", "token", "OAuth", "SigV4"],
)
def test_each_login_reaches_the_catalog(tmp_path, text, authorization):
    seen = []

    def answer(path, header, body):
        if path == "/v1/oauth/tokens" and "client_id=me&client_secret=hunter2" in body:
            return 200, {"access_token": "issued", "token_type": "bearer"}
        seen.append(str(header))
        return CONFIG if path == "/v1/config" else (404, {})

    with (
        serving(answer) as url,
        closing(open_catalog(CatalogSettings(uri=url, property_files=login(tmp_path, text)))) as catalog,
    ):
        assert catalog.load(("default", "clicks")) is None
    assert [authorization in each and "Bearer None" not in each for each in seen] == [True, True]


@pytest.mark.parametrize("status", [200, 401, 500])
@pytest.mark.parametrize("name", ["token", "credential"])
def test_errors_hold_no_secret_even_if_the_catalog_repeats_it(tmp_path, status, name):
    secret = "hunter2/+ ="
    (tmp_path / name).write_text(f"me:{secret}\n" if name == "credential" else secret)
    with (
        serving(lambda *request: (status, {"defaults": 1, "echo": request})) as url,
        pytest.raises(UnavailableError) as raised,
    ):
        open_catalog(CatalogSettings(uri=url, property_files=(tmp_path,)))
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("text", ["", "credential=me:secret"], ids=["catalog", "token endpoint"])
def test_a_catalog_that_hangs_times_out(tmp_path, silent, text):
    with pytest.raises(UnavailableError, match="timed out"):
        open_catalog(CatalogSettings(uri=silent, timeout_s=0.05, property_files=login(tmp_path, text)))


@pytest.mark.thorough
def test_a_warehouse_that_hangs_times_out_and_the_commit_can_be_repeated(rest, silent):
    with closing(TableRig(replace(rest, settings=replace(rest.settings, timeout_s=1)), "hanging")) as rig:
        writer = rig.writer(catalog=rig.catalog)
        rig.catalog.client.properties["s3.endpoint"] = silent
        with pytest.raises(UnavailableError, match="cannot write to s3://"):
            write(writer, 0, 3)
        rig.catalog.client.properties["s3.endpoint"] = rest.server.endpoint
        assert writer.commit({0: 3})
        rig.assert_holds(3)


@pytest.mark.thorough
def test_a_real_catalog_accepts_sigv4_and_refuses_a_wrong_secret(rest, tmp_path):
    def signed_with(secret):
        text = f"client.access-key-id={ACCESS_KEY}\nclient.secret-access-key={secret}"
        signing = {"rest.sigv4-enabled": "true", "rest.signing-name": "s3tables", "rest.signing-region": "us-east-1"}
        settings = replace(
            rest.settings, properties={**rest.settings.properties, **signing}, property_files=login(tmp_path, text)
        )
        return TableRig(replace(rest, settings=settings), "signed")

    with closing(signed_with(SECRET_KEY)) as rig:
        writer = rig.writer(upkeep=EAGER)
        for offset in range(4):
            assert write(writer, offset, offset + 1)
            writer.upkeep()
        assert len(rig.table().snapshots()) == 4  # S3 Tables does its own upkeep
        rig.assert_holds(4)
    with pytest.raises(UnavailableError, match="refuses the login"):
        signed_with("wrong").writer()


def test_a_missing_region_is_reported_instead_of_looked_up(monkeypatch):
    for name in ("AWS_REGION", "AWS_DEFAULT_REGION"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(HaltedError, match=r"s3\.region"):
        Warehouse({}).new_input("s3://bucket/file")


def test_no_variable_overrules_the_endpoint_of_the_warehouse(monkeypatch):
    with recording_server() as named, recording_server() as other:
        confine_aws(monkeypatch, other)
        for variable in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"):
            monkeypatch.setenv(variable, other.url)
        properties = {"endpoint": named.url, "access-key-id": "key", "secret-access-key": "secret"}
        properties |= {"connect-timeout": "30", "request-timeout": "30"}
        Warehouse({f"s3.{name}": value for name, value in properties.items()}).replace("s3://lake/file", b"rows")
    assert [each.target for each in named.requests] == ["/lake/file"]
    assert other.requests == []


@pytest.mark.parametrize("expired_status", [401, 403, 501])
def test_an_expired_token_is_replaced(tmp_path, expired_status):
    state = {"token": "first"}

    def answer(path, authorization, _body):
        is_valid = authorization == f"Bearer {state['token']}"
        if path.endswith("/tokens"):
            issued = 200, {"access_token": state["token"], "token_type": "bearer"}
            return issued if is_valid or authorization is None else (401, {"error": "invalid_client"})
        if is_valid and "config" in path:
            return CONFIG
        status = 404 if is_valid else expired_status
        return status, {"error": {"message": "no", "type": "NoSuchTableException", "code": status}}

    with serving(answer) as uri:
        settings = CatalogSettings(uri=uri, property_files=login(tmp_path, "credential=me:hunter2"))
        with closing(open_catalog(settings)) as catalog:
            state["token"] = "second"
            with pytest.raises(UnavailableError):
                catalog.load(("default", "clicks"))
            assert catalog.load(("default", "clicks")) is None
