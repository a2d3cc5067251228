"""What the schema registry client tells its two users about a failure, and which references it fetches."""

import json
from uuid import UUID

import pytest
from automq_broker.schemas.framing import unframe
from automq_broker.schemas.registry import Registry, RegistryClient, SchemaTooLargeError, UnknownSchemaError
from fakes.processes.schema_registry import schema_registry


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with schema_registry(tmp_path_factory.mktemp("registry")) as running:
        yield running


@pytest.fixture
def address(registry, monkeypatch):
    monkeypatch.setattr("automq_broker.schemas.registry._TIMEOUT_S", 120)
    return Registry(registry.url, str(registry.credentials_file), str(registry.authority.file))


@pytest.mark.parametrize(
    ("responses", "is_hidden", "is_confirmed"),
    [
        ([(404, 40403), (404, 40403)], False, True),
        ([(404, 404), (404, 404)], False, False),
        ([(403, 40301), (404, 40403)], True, False),
        ([(404, 40403), (403, 40301)], True, False),
    ],
)
def test_a_schema_is_confirmed_missing_only_if_no_request_was_refused(
    address, monkeypatch, responses, is_hidden, is_confirmed
):
    client, pending = (
        RegistryClient(address),
        [(status, json.dumps({"error_code": code})) for status, code in responses],
    )
    monkeypatch.setattr(client, "_exchange", lambda _: pending.pop(0))
    with pytest.raises(UnknownSchemaError) as raised:
        client.schema(1, "orders-value")
    assert (raised.value.is_hidden, raised.value.is_confirmed) == (is_hidden, is_confirmed)


def test_the_references_of_a_json_schema_are_fetched_on_request(registry, address):
    version = registry.register("money", {"schemaType": "JSON", "schema": "true"})["version"]
    references = [{"name": "money.json", "subject": "money", "version": version}]
    schema_id = registry.register("orders", {"schemaType": "JSON", "schema": "{}", "references": references})["id"]
    assert RegistryClient(address).latest_id("orders") == schema_id
    assert RegistryClient(address).schema(schema_id).references == {}
    assert RegistryClient(address, json_references=True).schema(schema_id).references == {"money.json": "true"}


def test_a_response_has_a_size_limit(registry, address, monkeypatch):
    monkeypatch.setattr("automq_broker.schemas.registry._ANSWER_BYTES_MAX", 100)
    with pytest.raises(SchemaTooLargeError):
        RegistryClient(address).schema(registry.register("large", {"schema": " " * 100})["id"])


@pytest.mark.parametrize(
    ("data", "header", "expected"),
    [
        (b"\0\0\0\1\2rest", None, (258, b"rest")),
        (b"rest", b"\0\0\0\0\7\0", (7, b"\0rest")),
        (b"\1" + bytes(15) + b"\7rest", None, (UUID(int=7), b"rest")),
        (b"\1short", None, (0, b"\1short")),
        (b"\0\0\0", None, (0, b"\0\0\0")),
    ],
)
def test_the_schema_id_is_in_the_header_or_before_the_payload(data, header, expected):
    assert unframe(data, header) == expected
