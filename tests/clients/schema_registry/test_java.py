"""Confluent's Java client finds and parses schemas, with the texts that Avro's and Protobuf's Java libraries produce."""

import json
import random
from base64 import b64encode

import pytest
from clients.schema_registry.java_calls import java_calls
from clients.schema_registry.rest_support import enable_registry, record
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess

pytestmark = [pytest.mark.clients, pytest.mark.timeout(300)]  # the first run downloads the libraries

SEEDS = range(100)
STORED = {1: 'edition = "2023";\nmessage M {}', 2: "message M { optional double a = 1 [default = 1e+20]; }"}
"""Texts as release 0.4.0 has stored them, by id."""
RESERVED = {"doc": "größe", "name": "x", "size": 3, "aliases": ["y"], "namespace": "n", "symbols": [], "items": "int"}
DEFAULTS = {
    "double": [0, 0.1, "0.0", "1e3", "NaN", 1e20, "DIGITS"],
    "float": [1.5, "2.50"],
    "long": [0, 2**62],
    "string": ["", "é\n"],
    "bytes": ["\xff"],
    "boolean": [True],
}


@pytest.fixture(scope="module")
def rest(tmp_path_factory):
    broker = BrokerProcess(tmp_path_factory.mktemp("registry"))
    broker.start()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("_schemas", 1, config={"cleanup.policy": "compact"})])["_schemas"].result(30)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for number, text in STORED.items():
        key = {"keytype": "SCHEMA", "subject": "stored", "version": number, "magic": 1}
        producer.produce(
            "_schemas", json.dumps({"id": number, "schemaType": "PROTOBUF", "schema": text}), json.dumps(key)
        )
    assert producer.flush(30) == 0
    broker.stop()
    rest = enable_registry(broker)
    broker.start()
    try:
        yield rest
    finally:
        broker.stop()
    assert "Traceback" not in broker.process.log()


@pytest.fixture(scope="module")
def java(rest, tmp_path_factory):
    with java_calls(tmp_path_factory.mktemp("java"), rest.url) as call:
        yield call


class Files:
    """Generates an Avro schema and its references, in the many spellings that people's files have."""

    def __init__(self, seed):
        self.rng, self.names, self.references = random.Random(seed), [], {}
        for _ in range(self.rng.randrange(3)):
            definition = self.named(self.rng.choice(["record", "enum", "fixed"]), "", 1)
            self.references[self.names[-1]] = self.saved(definition)
        self.text = self.saved(self.named("record", "", 0))

    def saved(self, definition):
        text = json.dumps(definition, indent=self.rng.choice([None, 2]), ensure_ascii=self.rng.random() < 0.5)
        return text.replace('"DIGITS"', "0.12345678901234567890123")

    def spelled(self, fields, ignored=()):
        """Return the attributes in a random order, with custom ones, and some that Java ignores."""
        more = {name: RESERVED[name] for name in ignored} | {"x-owner": {"b": [1, 2.50], "a": None}, "x-pii": True}
        items = [*{name: each for name, each in more.items() if self.rng.random() < 0.2}.items(), *fields.items()]
        return dict(self.rng.sample(list(dict(items).items()), len(dict(items))))

    def named(self, kind, outer, depth):
        name, space = f"T{self.rng.getrandbits(40)}", self.rng.choice([outer, "shop", "shop.v1"]) or "base"
        fields = self.rng.choice([{"name": f"{space}.{name}"}, {"name": name, "namespace": space}])
        if space == outer and self.rng.random() < 0.5:
            fields = {"name": name}
        if self.rng.random() < 0.2:
            fields["aliases"] = [f"Old{name}", f"{space}.Older{name}", f"other.{name}"]
        if kind == "record":
            fields["fields"] = [self.field(f"f{at}", space, depth) for at in range(self.rng.randrange(5))]
        else:
            fields |= {"size": 4} if kind == "fixed" else {"symbols": ["A", "B"], "default": "A"}
        self.names.append(f"{space}.{name}")
        return self.spelled({"type": kind, **fields}, ["doc", "items"])

    def field(self, name, space, depth):
        fields = {"name": name, "type": self.type(space, depth)}
        kind = fields["type"]["type"] if isinstance(fields["type"], dict) else fields["type"]
        if isinstance(kind, str) and kind in DEFAULTS and self.rng.random() < 0.6:
            fields["default"] = self.rng.choice(DEFAULTS[kind])
        if self.rng.random() < 0.2:
            fields |= {"order": self.rng.choice(["ascending", "DESCENDING"]), "aliases": [f"old_{name}"] * 2}
        return self.spelled(fields, ["doc"])

    def type(self, space, depth, is_branch=False):
        match self.rng.randrange(8 if depth < 3 else 4):
            case 0 if self.names:
                return self.rng.choice(self.names).removeprefix(f"{space}." if space == "shop.v1" else "")
            case 1:
                return self.spelled({"type": "long", "logicalType": "timestamp-millis"}, RESERVED)
            case 2:
                return self.spelled({"type": self.rng.choice(list(DEFAULTS))}, RESERVED)
            case 4 if not is_branch:
                return ["null", self.type(space, depth + 1, is_branch=True)]
            case 5:
                kind, inner = self.rng.choice([("array", "items"), ("map", "values")])
                return self.spelled({"type": kind, inner: self.type(space, depth + 1)}, RESERVED)
            case 6 | 7:
                return self.named(self.rng.choice(["record", "record", "enum", "fixed"]), space, depth + 1)
        return self.rng.choice(list(DEFAULTS))


def test_the_text_that_java_prints_finds_the_version_that_was_registered_from_a_file(rest, java):
    for seed in SEEDS:
        files, subject, references = Files(seed), f"generated-{seed}", []
        for name, text in files.references.items():
            rest.register(name, {"schema": text, "references": references})
            references = [*references, {"name": name, "subject": name, "version": 1}]
        owner = {"metadata": {"properties": {"owner": "shop"}}} if seed % 2 else {}
        registered = rest.register(subject, {"schema": files.text, "references": references, **owner})

        printed = java("print", text=files.text, references=list(files.references.values()))
        assert isinstance(printed, str), (seed, printed)
        found = [java(call, subject=subject, text=printed) for call in ("lookup", "getId", "register")]
        assert found == [registered] * 3, seed
        resolved = rest.get(f"/schemas/ids/{registered}?format=resolved")["schema"]
        assert json.loads(resolved) == json.loads(printed) == json.loads(java("getSchema", id=registered)), seed


def test_a_producer_with_a_new_schema_keeps_the_subjects_metadata_and_rules(rest, java):
    rule = {"name": "positive", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "message.a > 0"}
    contract = {"metadata": {"properties": {"owner": "shop"}}, "ruleSet": {"domainRules": [rule]}}
    first = rest.register("owned", record("Owned", "a") | contract)
    assert java("register", subject="owned", text=record("Owned", "a", "b")["schema"]) > first
    assert java("getMetadata", subject="owned") == {"owner": "shop"}
    assert rest.get("/subjects/owned/versions/2").items() >= contract.items()
    assert java("register", subject="owned", text=record("Owned", required="c")["schema"]) == {"error": 40901}


@pytest.mark.parametrize(
    "kind",
    ["string", "int", "double", "boolean", ["null", "string"], {"type": "array", "items": "int"},
     {"type": "enum", "name": "E", "symbols": ["A"]},
     {"type": "record", "name": "P", "fields": [{"name": "a", "type": "int"}]}],
    ids=str,
)  # fmt: skip
def test_a_new_field_is_compatible_only_if_java_can_read_its_default(rest, java, kind):
    old = record("Defaults")
    rest.register("defaults", old)
    for default in (None, "A", "NaN", 1, 1.5, 2**40, True, [], ["a"], {}, {"a": 1}):
        fields = [{"name": "new", "type": kind, "default": default}]
        text = json.dumps({"type": "record", "name": "Defaults", "fields": fields})
        verdict = rest.ok("POST", "/compatibility/subjects/defaults/versions?verbose=true", {"schema": text})
        assert verdict["is_compatible"] == (java("read", text=text, writer=old["schema"]) is True), default


@pytest.mark.parametrize(
    "text",
    [
        'syntax = "proto3"; package my-db.public.orders; message M { string line1 = 1; string line_1 = 2; M next = 3; }',
        """import "google/protobuf/descriptor.proto";
        extend google.protobuf.FieldOptions { optional double high = 50000; optional M range = 50001; }
        message M {
          optional string line1 = 1 [(high) = 1e20, (range) = { big: 1e100 line1: "1e+2" }];
          optional float top = 2 [default = 3.4028235e38]; optional double big = 3 [default = 1e20];
        }""",
        """edition = "2023"; option features.field_presence = IMPLICIT; option features.enum_type = OPEN;
        message M { reserved gone; string line1 = 1; map<string, M> more = 2; oneof kind { int32 n = 3; } }""",
        'edition = "2024"; export message M { string line1 = 1; local enum Kind { KIND_NONE = 0; } }',
    ],
    ids=["names", "numbers", "edition 2023", "edition 2024"],
)
def test_java_parses_the_protobuf_text_and_descriptor_that_the_registry_serves(rest, java, text, request):
    registered = rest.register(request.node.callspec.id.replace(" ", "-"), {"schemaType": "PROTOBUF", "schema": text})
    assert java("parseProto", id=registered) == ["M"]
    if "import" not in text:
        descriptor = rest.get(f"/schemas/ids/{registered}?format=serialized")["schema"]
        assert java("decodeProto", text=descriptor, record=b64encode(b"\x0a\x01a").decode()) == 'line1: "a"\n'


def test_java_parses_the_texts_that_an_earlier_release_has_stored(java):
    assert [java("parseProto", id=each) for each in STORED] == [["M"], ["M"]]
