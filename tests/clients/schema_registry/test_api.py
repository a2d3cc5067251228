"""The routes, status codes and limits of the registry's REST API, on one broker without logins."""

import hashlib
import json
import select
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
from automq_broker.assembly.listeners import REGISTRY_CONNECTIONS_MAX
from automq_broker.network.limits.login_queue import LOGIN_S
from automq_broker.schema_registry.formats.model import SCHEMA_BYTES_MAX
from automq_broker.schema_registry.rest.server import BODY_BYTES_MAX, MEMORY_BYTES_MAX
from clients.schema_registry.rest_support import MEDIA_TYPE, Rest, enable_registry, record, referring
from clients.schema_registry.serdes import FORMATS, Job, PythonSerdes
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, ServerConfig
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.system import open_files

MISPLACED_ITEMS = {"type": "record", "name": "Known", "fields": [{"name": "a", "type": "array", "items": "int"}]}


@pytest.fixture(scope="module")
def broker(tmp_path_factory) -> BrokerProcess:
    return BrokerProcess(tmp_path_factory.mktemp("registry"))


@pytest.fixture(scope="module")
def rest(broker) -> Iterator[Rest]:
    rest = enable_registry(broker)
    broker.start()
    try:
        rest.register("known", record("Known", "a"))
        yield rest
    finally:
        broker.stop()
    assert "Traceback" not in broker.process.log()


def test_a_registered_schema_is_found_by_subject_id_guid_and_text(rest):
    first, second = record("Order", "a"), record("Order", "a", "b")
    ids = [rest.register("orders-value", each) for each in (first, second, first)]
    assert ids[2] == ids[0] < ids[1]
    assert rest.register("returns-value", first) == ids[0]

    latest = rest.get("/subjects/orders-value/versions/latest")
    assert latest.items() >= {"subject": "orders-value", "version": 2, "id": ids[1], **second}.items()
    assert latest == rest.get("/subjects/orders-value/versions/-1") == rest.get("/subjects/orders-value/versions/2")
    assert latest == rest.ok("POST", "/subjects/orders-value", second)
    assert rest.get("/subjects/orders-value/versions/") == [1, 2]
    assert rest.get("/subjects/orders-value/versions/1/schema") == json.loads(first["schema"])
    assert rest.get(f"/schemas/ids/{ids[0]}/schema") == json.loads(first["schema"])
    assert rest.get(f"/schemas/ids/{ids[1]}")["schema"] == second["schema"]
    assert rest.get(f"/schemas/guids/{latest['guid']}")["schema"] == second["schema"]
    assert rest.get(f"/schemas/guids/{latest['guid']}/ids") == [{"context": ".", "id": ids[1]}]
    assert rest.get(f"/schemas/ids/{ids[0]}/subjects") == ["orders-value", "returns-value"]
    assert rest.get(f"/schemas/ids/{ids[1]}/versions") == [{"subject": "orders-value", "version": 2}]
    assert rest.get("/schemas?subjectPrefix=orders&latestOnly=true") == [latest]


def test_a_web_page_whose_name_resolves_to_loopback_is_refused(rest):
    page = {"Host": f"page.example:{rest.port}"}
    assert rest.send("GET", "/subjects", headers=page).status == 403
    assert rest.send("DELETE", "/subjects/known", headers=page | {"Origin": f"http://{page['Host']}"}).status == 403
    assert "known" in rest.send("GET", "/subjects", headers={"Host": "host.docker.internal:8081"}).body


def test_lists_have_a_prefix_an_offset_and_a_limit(rest):
    for name in "cab":
        rest.register(f"page-{name}", {"schema": '"string"'})
    assert rest.get("/subjects?subjectPrefix=page-") == ["page-a", "page-b", "page-c"]
    assert rest.get("/subjects?subjectPrefix=:*:page-&offset=1&limit=1") == ["page-b"]


@pytest.mark.parametrize(
    ("method", "target", "body", "status", "code"),
    [
        ("GET", "/subjects/unknown/versions", None, 404, 40401),
        ("GET", "/subjects/unknown/versions/latest", None, 404, 40401),
        ("POST", "/subjects/unknown", record("Known"), 404, 40401),
        ("DELETE", "/subjects/unknown", None, 404, 40401),
        ("GET", "/subjects/known/versions/2", None, 404, 40402),
        ("POST", "/compatibility/subjects/known/versions/2", record("Known"), 404, 40402),
        ("POST", "/compatibility/subjects/unknown/versions/1", record("Known"), 404, 40402),
        ("DELETE", "/config/known", None, 404, 40401),
        ("DELETE", "/mode/known", None, 404, 40401),
        ("POST", "/compatibility/subjects/known/versions", {"schema": "{"}, 422, 42201),
        ("POST", "/subjects/new/versions", {"metadata": {}}, 422, 42201),
        ("POST", "/subjects/new/versions", record("New") | {"metadata": {"properties": {"a": {}}}}, 422, 42201),
        ("POST", "/subjects/new/versions", record("New") | {"ruleSet": {"domainRules": [{"kind": "?"}]}}, 422, 42201),
        ("POST", "/subjects/new/versions", {"schemaType": "JSON", "schema": '{"pattern": "(a"}'}, 422, 42201),
        ("PUT", "/config", {"compatibilityPolicy": "SOME"}, 422, 42203),
        ("GET", "/schemas/ids/999999", None, 404, 40403),
        ("GET", "/schemas/ids/first", None, 404, 40403),
        ("GET", "/schemas/guids/none", None, 404, 40403),
        ("POST", "/subjects/known", record("Other"), 404, 40403),
        ("DELETE", "/subjects/known?permanent=true", None, 404, 40405),
        ("DELETE", "/subjects/known/versions/1?permanent=true", None, 404, 40407),
        ("GET", "/config/known", None, 404, 40408),
        ("GET", "/mode/known", None, 404, 40409),
        ("POST", "/subjects/known/versions", record("Known", required="b"), 409, 40901),
        ("POST", "/subjects/known/versions", {"schema": "{"}, 422, 42201),
        ("POST", "/subjects/known", {"schema": json.dumps(MISPLACED_ITEMS)}, 422, 42201),
        ("POST", "/subjects/known/versions", {}, 422, 42201),
        ("POST", "/subjects/new/versions", {"schema": "<a/>", "schemaType": "XML"}, 422, 42201),
        ("POST", "/subjects/new/versions", referring("Whole", "Part", "unknown"), 422, 42201),
        ("POST", "/subjects/new/versions", {"schema": '"int"', "references": [7]}, 422, 42201),
        ("GET", "/subjects/known/versions/0", None, 422, 42202),
        ("GET", "/subjects/known/versions/99999999999", None, 422, 42202),
        ("PUT", "/config", {"compatibility": "SOME"}, 422, 42203),
        ("PUT", "/mode", {"mode": "SOME"}, 422, 42204),
        ("PUT", "/mode/known", {"mode": "IMPORT"}, 422, 42205),
        ("POST", "/subjects/new/versions", {**record("New"), "id": 900}, 422, 42205),
        ("PUT", "/config/known", {"defaultRuleSet": {"domainRules": [{"name": "a"}]}}, 422, 42205),
        ("POST", "/subjects/a%00b/versions", record("New"), 422, 42208),
        ("POST", "/subjects/:.other:new/versions", record("New"), 422, 42208),
        ("POST", "/subjects/new/versions", b"", 422, 422),
        ("POST", "/subjects/new/versions", b"{", 400, 400),
        ("POST", "/subjects/new/versions", b"[]", 400, 400),
        ("POST", "/subjects/new/versions", b"[" * 60_000, 400, 400),
        ("POST", "/subjects/new/versions", b'{"schema": "\\ud800"}', 400, 400),
        ("POST", "/subjects/new/versions", {"schema": {"type": "int"}}, 400, 400),
        ("GET", "/subjects/%ff/versions", None, 400, 400),
        ("GET", "/subjects?limit=all", None, 400, 400),
        ("GET", "/subjects/known/ids", None, 404, 404),
        ("PUT", "/subjects", {}, 405, 405),
    ],
    ids=lambda value: str(value)[:40],
)
def test_errors_have_confluents_codes(rest, method, target, body, status, code):
    assert rest.send(method, target, body).error == (status, code)


@pytest.mark.parametrize("kind", FORMATS)
def test_a_python_serializer_and_deserializer_share_one_client(rest, kind):
    for _ in ("registers the schema", "finds it"):
        serdes, job = PythonSerdes([rest.url], shares_client=True), Job(kind, f"shared-{kind}", 1)
        assert serdes.run([job._replace(data=serdes.run([job])[0])]) == [job.value]


def test_the_default_context_and_the_servers_metadata_are_served(rest):
    assert rest.get("/contexts/./subjects/known/versions") == rest.get("/subjects/:.:known/versions") == [1]
    assert rest.get("/config/:.:") == rest.get("/config")
    assert rest.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"]
    assert rest.get("/v1/metadata/version")["version"]


def test_a_verbose_compatibility_test_explains_an_invalid_schema(rest):
    verdict = rest.ok("POST", "/compatibility/subjects/known/versions/latest?verbose=true", {"schema": "{"})
    assert not verdict["is_compatible"]
    assert "not valid JSON" in verdict["messages"][0]


def test_latest_is_the_highest_live_version_and_a_soft_deletion_keeps_the_settings(rest):
    rest.ok("PUT", "/config/kept", {"compatibility": "FULL"})
    rest.ok("PUT", "/mode/kept", {"mode": "READWRITE"})
    for fields in ("a", "ab"):
        rest.register("kept", record("Kept", *fields))
    rest.ok("DELETE", "/subjects/kept/versions/2")
    assert rest.get("/subjects/kept/versions?deletedAsNegative=true") == [1, -2]
    assert rest.get("/subjects/kept/versions/latest?deleted=true")["version"] == 1
    assert rest.send("DELETE", "/subjects/kept/versions/latest?permanent=true").error == (404, 40407)
    rest.ok("DELETE", "/subjects/kept")
    assert (rest.get("/config/kept"), rest.get("/mode/kept")) == ({"compatibilityLevel": "FULL"}, {"mode": "READWRITE"})
    rest.ok("DELETE", "/subjects/kept?permanent=true")
    assert (rest.send("GET", "/config/kept").status, rest.send("GET", "/mode/kept").status) == (404, 404)


def test_metadata_is_changed_alone_and_older_producers_add_no_version(rest):
    def register(body):
        return rest.ok("POST", "/subjects/owned/versions", body)["version"]

    def owner(name, **more):
        return {"metadata": {"properties": {"owner": name}, **more}}

    old, new = record("Owned", "a"), record("Owned", "a", "b")
    assert [register(each) for each in (old | owner("ann"), new, owner("bob"), old, new)] == [1, 2, 3, 1, 3]
    assert register(new | owner("ann", tags={}, sensitive=None)) == 2
    assert [register(new | owner("ann") | {"version": -1}) for _ in range(2)] == [4, 4]
    assert register(record("Owned", "a", "b", "c")) == 5
    assert rest.get("/subjects/owned/versions/5")["metadata"]["properties"] == {
        "owner": "ann",
        "confluent:version": "5",
    }


def test_rules_that_were_removed_can_be_set_again(rest):
    rules = {"ruleSet": {"domainRules": [{"name": "a", "type": "CEL"}]}}
    for body in (record("Ruled"), rules, {"ruleSet": {}}, rules, rules):
        rest.register("ruled", body)
    assert rest.get("/subjects/ruled/versions/latest").items() >= {"version": 4, **rules}.items()


def test_proto2_and_an_edition_have_different_ids_and_javas_text_finds_either(rest):
    body = "enum Color { RED = 0; } message M { optional Color c = 1; }"
    texts = f'syntax = "proto2"; {body}', f'edition = "2023"; {body.replace("optional", "")}'
    ids = []
    for text in texts:
        ids.append(rest.register("colors", {"schemaType": "PROTOBUF", "schema": text}))
        rest.register(f"colors-{ids[-1]}", {"schemaType": "PROTOBUF", "schema": text})
        assert (
            rest.ok("POST", f"/subjects/colors-{ids[-1]}", {"schemaType": "PROTOBUF", "schema": body})["id"] == ids[-1]
        )
    assert ids[0] != ids[1]


def test_an_import_keeps_the_guid_that_its_source_gave_or_derived(rest):
    rest.ok("PUT", "/mode/guids", {"mode": "IMPORT"})
    text, given = "message Imported{}", str(uuid.UUID(int=1))
    rest.register("guids", {"schemaType": "PROTOBUF", "schema": text, "id": 5001})
    rest.register("guids", record("Guids") | {"id": 5002, "guid": given})
    derived = uuid.UUID(bytes=hashlib.md5(text.encode(), usedforsecurity=False).digest())
    assert [rest.get(f"/schemas/guids/{each}/ids")[0]["id"] for each in (derived, given)] == [5001, 5002]


def test_the_lenient_policy_lets_an_open_object_gain_properties(rest):
    def having(**types):
        properties = {name: {"type": kind} for name, kind in types.items()}
        return {"schemaType": "JSON", "schema": json.dumps({"type": "object", "properties": properties})}

    rest.register("open", having(a="string"))
    assert rest.send("POST", "/subjects/open/versions", having(a="string", b="integer")).status == 409
    rest.ok("PUT", "/config/open", {"compatibilityPolicy": "lenient"})
    assert rest.get("/config/open") == {"compatibilityPolicy": "LENIENT"}
    rest.register("open", having(a="string", b="integer"))
    assert rest.send("POST", "/subjects/open/versions", having(a="integer")).status == 409


def test_a_lookup_says_why_a_file_with_a_map_before_nested_messages_is_not_found(rest):
    text = 'syntax = "proto3"; message Order {{ {} message Line {{}} message Refund {{}} }}'
    entry = (
        "repeated TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; string value = 2; }"
    )
    rest.register("lines", {"schemaType": "PROTOBUF", "schema": text.format("map<string, string> tags = 1;")})
    reply = rest.send("POST", "/subjects/lines", {"schemaType": "PROTOBUF", "schema": text.format(entry)})
    assert reply.error == (404, 40403)
    assert "nested messages before its map fields" in reply.body["message"]


def test_a_version_that_would_halt_the_topics_table_is_refused(rest, broker):
    def priced(scale, name="price"):
        kind = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}
        fields = [{"name": name, "type": ["null", kind], "default": None}]
        return {"schema": json.dumps({"type": "record", "name": "Sale", "fields": fields})}

    table = {"automq.table.topic.enable": "true", "automq.table.topic.convert.value.type": "by_schema_id"}
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("sales", 1, config=table)])["sales"].result(30)
    for subject in ("sales-value", "no-table-value"):
        rest.register(subject, priced(2))
        rest.register(subject, priced(2, "other"))  # the table keeps the column
    rest.register("no-table-value", priced(4))
    rest.register("sales-Sale", priced(2))
    assert rest.send("POST", "/subjects/sales-Sale/versions", priced(4)).status == 409
    reply = rest.send("POST", "/subjects/sales-value/versions", priced(4))
    assert reply.error == (409, 40901)
    assert "halt the subject's table: the field price has the type decimal with the scale 4" in reply.body["message"]
    assert not rest.ok("POST", "/compatibility/subjects/sales-value/versions/latest", priced(4))["is_compatible"]
    rest.ok("DELETE", "/subjects/sales-value")
    assert rest.send("POST", "/subjects/sales-value/versions", priced(4)).status == 409
    rest.ok("PUT", "/config/sales-value", {"compatibility": "NONE"})
    rest.register("sales-value", priced(4))


def test_deletion_is_soft_and_then_permanent(rest):
    first, second = (rest.register("old", record("Old", *fields)) for fields in ("a", "ab"))
    assert rest.ok("DELETE", "/subjects/old/versions/latest") == 2
    assert rest.send("DELETE", "/subjects/old/versions/2").error == (404, 40406)
    assert (rest.get("/subjects/old/versions"), rest.get("/subjects/old/versions?deleted=true")) == ([1], [1, 2])
    assert rest.get(f"/schemas/ids/{second}")["schema"], "records may still carry the id"
    assert rest.ok("DELETE", "/subjects/old/versions/2?permanent=true") == 2
    assert rest.send("GET", f"/schemas/ids/{second}").error == (404, 40403)

    assert rest.ok("DELETE", "/subjects/old") == [1]
    assert rest.send("DELETE", "/subjects/old").error == (404, 40404)
    assert "old" not in rest.get("/subjects")
    assert "old" in rest.get("/subjects?deletedOnly=true")
    assert rest.ok("DELETE", "/subjects/old?permanent=true") == [1]
    assert rest.send("GET", f"/schemas/ids/{first}").error == (404, 40403)


def test_references_are_returned_and_protect_their_target(rest):
    rest.register("part", record("Part"))
    whole = referring("Whole", "Part", "part")
    schema_id = rest.register("whole", whole)
    assert rest.get(f"/schemas/ids/{schema_id}")["references"] == whole["references"]
    assert rest.get("/subjects/part/versions/1/referencedby") == [schema_id]
    assert rest.send("DELETE", "/subjects/part").error == (422, 42206)


def test_a_subjects_level_overrides_the_global_one(rest):
    rest.register("level", record("Level"))
    breaking, check = record("Level", required="amount"), "/compatibility/subjects/level/versions"
    assert rest.get("/config") == rest.get("/config/level?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}
    assert rest.ok("POST", f"{check}/latest", breaking) == {"is_compatible": False}
    assert "amount" in rest.ok("POST", f"{check}?verbose=true", breaking)["messages"][0]
    assert rest.ok("PUT", "/config/level", {"compatibility": "forward"}) == {"compatibility": "FORWARD"}
    assert rest.ok("POST", check, breaking) == {"is_compatible": True}
    assert rest.ok("DELETE", "/config/level") == {"compatibilityLevel": "FORWARD"}
    assert rest.ok("POST", check, breaking) == {"is_compatible": False}


def test_import_mode_keeps_the_given_id_and_version(rest):
    assert rest.get("/mode") == {"mode": "READWRITE"}
    assert rest.ok("PUT", "/mode/imported", {"mode": "IMPORT"}) == {"mode": "IMPORT"}
    assert rest.register("imported", {**record("Imported"), "id": 5000, "version": 7}) == 5000
    assert rest.get("/subjects/imported/versions") == [7]
    rest.ok("PUT", "/mode/imported", {"mode": "READONLY"})
    assert rest.send("POST", "/subjects/imported/versions", record("Imported", "a")).error == (422, 42205)
    assert rest.ok("DELETE", "/mode/imported") == {"mode": "READONLY"}
    assert rest.register("imported", record("Imported", "a")) > 5000


@pytest.mark.parametrize("subject", ["shop/common/money.proto", "a%2Fb", "a/versions", "größe +?#&"])
def test_a_subject_may_contain_slashes_and_other_reserved_characters(rest, subject):
    client = SchemaRegistryClient({"url": rest.url})
    schema_id = client.register_schema(subject, Schema('"long"'))
    assert subject in rest.get("/subjects")
    assert client.get_latest_version(subject).schema_id == schema_id
    assert client.delete_subject(subject) == [1]


def test_the_administration_calls_of_the_python_client_work(rest):
    client = SchemaRegistryClient({"url": rest.url})
    schema = Schema(record("Managed")["schema"])
    registered = client.register_schema_full_response("managed", schema, normalize_schemas=True)
    client.clear_caches()
    assert client.get_schema_by_guid(registered.guid).schema_str == schema.schema_str
    assert client.lookup_schema("managed", schema).version == 1
    assert client.get_subjects_by_schema_id(registered.schema_id) == ["managed"]
    assert client.test_compatibility("managed", schema)
    client.set_compatibility("managed", "FULL")
    assert client.get_compatibility("managed") == "FULL"
    client.set_config("managed", ServerConfig(compatibility=client.get_config().compatibility_level))
    assert client.get_compatibility("managed") == "BACKWARD"
    assert client.delete_version("managed", 1) == 1
    assert client.get_versions("managed", deleted_only=True) == [1]


def test_the_latest_version_with_given_metadata_is_found(rest):
    for major, fields in (("1", "a"), ("1", "ab"), ("2", "abc")):
        rest.register("tagged", {**record("Tagged", *fields), "metadata": {"properties": {"major": major}}})
    found = rest.get("/subjects/tagged/metadata?key=major&value=1")
    assert (found["version"], found["metadata"]) == (2, {"properties": {"major": "1"}})
    assert rest.send("GET", "/subjects/tagged/metadata?key=major&value=3").error == (404, 40403)


def test_routes_of_missing_features_answer_like_a_registry_without_them(rest):
    assert (rest.get("/"), rest.get("/contexts")) == ({}, ["."])
    assert sorted(rest.get("/schemas/types")) == ["AVRO", "JSON", "PROTOBUF"]
    for target in ("/exporters", "/associations/resources/-/orders", "/dek-registry/v1/keks", "/topics"):
        assert rest.send("GET", target).error == rest.send("POST", target, {}).error == (404, 404)


def test_media_types_are_negotiated(rest):
    for accept, expected in (("*/*", MEDIA_TYPE), ("text/html, application/json;q=0.9", "application/json")):
        assert rest.send("GET", "/subjects", headers={"Accept": accept}).headers["Content-Type"] == expected
    assert rest.send("GET", "/subjects", headers={"Accept": "text/html"}).error == (406, 406)
    assert rest.send("HEAD", "/subjects")[:2] == (200, None)
    with_bom = b"\xef\xbb\xbf" + json.dumps(record("Known", "a")).encode()
    assert rest.send("POST", "/subjects/known", with_bom, {"Content-Type": "application/json; charset=utf-8"})[0] == 200


@pytest.mark.parametrize(
    "headers",
    [
        {"Content-Type": "text/plain"},
        {"Content-Type": "application/x-www-form-urlencoded"},
        {"Content-Type": "application/octet-stream", "Origin": "https://example.com"},
        {"Content-Encoding": "gzip"},
    ],
)
def test_compressed_bodies_and_those_that_any_web_page_can_post_are_refused(rest, headers):
    assert rest.send("POST", "/subjects/posted/versions", record("Posted"), headers).error == (415, 415)


def test_sizes_beyond_the_limits_are_refused_and_the_message_names_the_limit(rest):
    def with_doc(size: int) -> dict[str, str]:
        return {"schema": json.dumps({"type": "record", "name": "Large", "doc": "x" * size, "fields": []})}

    target = "/subjects/large/versions"
    assert rest.ok("POST", target, with_doc(SCHEMA_BYTES_MAX - 100))["version"] == 1
    for body, headers, status, limit in (
        (with_doc(SCHEMA_BYTES_MAX), {}, 422, SCHEMA_BYTES_MAX),
        (None, {"Content-Length": str(1 << 40)}, 413, BODY_BYTES_MAX),
        (iter([b" " * BODY_BYTES_MAX, b"{}"]), {}, 413, BODY_BYTES_MAX),  # chunked
        ({"schema": '"int"', "more": [0] * 100_000}, {}, 413, 64 << 10),
    ):
        reply = rest.send("POST", target, body, headers)
        assert reply.status == status
        assert str(limit) in reply.body["message"]


def test_unfinished_bodies_hold_bounded_memory_until_their_clients_leave(rest):
    head = f"POST /subjects/known HTTP/1.1\r\nHost: a\r\nContent-Length: {BODY_BYTES_MAX}\r\n\r\n".encode()
    padded = json.dumps({**record("Known", "a"), "padding": "x" * (BODY_BYTES_MAX - 1000)}).encode()
    unfinished = set()

    def is_limited():
        # The server can refuse an unfinished body instead of the request below, if it reads both at the same time.
        unfinished.difference_update(select.select(list(unfinished), [], [], 0)[0])
        while len(unfinished) < MEMORY_BYTES_MAX // BODY_BYTES_MAX:
            unfinished.add(connection := stack.enter_context(socket.create_connection(("127.0.0.1", rest.port))))
            connection.sendall(head + padded)
        return rest.send("POST", "/subjects/known", padded).status == 429

    with ExitStack() as stack:
        wait_until(is_limited, 20, "the limit applies")
    wait_until(lambda: rest.send("POST", "/subjects/known", padded).status == 200, 20, "the memory is free")


def test_silent_connections_make_room_for_a_client_and_spare_those_that_were_used(rest):
    with open_files(2 * REGISTRY_CONNECTIONS_MAX), closing(rest.connect()) as used, ExitStack() as stack:

        def status() -> int:
            used.request("GET", "/subjects")
            with used.getresponse() as response:
                response.read()
                return response.status

        assert status() == 200
        address = ("127.0.0.1", rest.port)
        silent = [
            stack.enter_context(socket.create_connection(address, 20)) for _ in range(REGISTRY_CONNECTIONS_MAX - 1)
        ]
        time.sleep(LOGIN_S + 0.5)
        assert "known" in rest.get("/subjects")
        assert silent[0].recv(1) == b""
        assert status() == 200


def test_a_kafka_client_on_the_wrong_port_gets_an_http_error(rest):
    with socket.create_connection(("127.0.0.1", rest.port), 20) as connection:
        connection.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))
        assert b" 400 " in connection.recv(100)


def test_an_address_gets_no_more_connections_than_max_connections_per_ip(tmp_path):
    broker = BrokerProcess(tmp_path, settings={"max.connections.per.ip": "5"})
    limited = enable_registry(broker)
    broker.start()
    with ExitStack() as stack:
        stack.callback(broker.stop)
        sockets = [stack.enter_context(socket.create_connection(("127.0.0.1", limited.port), 20)) for _ in range(6)]
        assert sockets[5].recv(1) == b""
        sockets[4].sendall(b"GET /subjects HTTP/1.1\r\nHost: a\r\n\r\n")
        assert b" 200 " in sockets[4].recv(100)


def test_a_port_in_use_is_reported_before_the_broker_starts(rest, tmp_path):
    settings = {"automq.schema.registry.enable": "true", "automq.schema.registry.port": str(rest.port)}
    ended = subprocess.run(
        BrokerProcess(tmp_path, settings=settings).command(), capture_output=True, text=True, timeout=60, check=False
    )
    assert ended.returncode != 0
    assert all(each in ended.stderr.splitlines()[-1] for each in ("schema registry", str(rest.port))), ended.stderr


def test_a_broker_imports_no_format_library_and_needs_aiohttp_only_to_serve_http():
    program = (
        "import sys, automq_broker.cli, automq_broker.assembly.broker; print(*sys.modules);"
        "import automq_broker.assembly.schema_registry; print(*sys.modules)"
    )
    lines = subprocess.check_output([sys.executable, "-c", program], text=True).splitlines()
    libraries = {"aiohttp", "avro", "fastavro", "grpc_tools", "google.protobuf", "jsonschema", "referencing"}
    assert [libraries & set(line.split()) for line in lines] == [set(), {"aiohttp"}]
