"""The AutoMQCluster CRD: defaults, validation messages, and that the operator can parse what is stored."""

import json
from typing import Any

import pytest
from automq_operator.spec import AutoMQClusterSpec
from fakes.kubernetes.admission import CRDS, admit, broken_rules, definition, opened, schema


def resource(**spec: Any) -> dict[str, Any]:
    """Return a minimal, open resource with these changes to its spec."""
    base = {"storage": {"s3": {"bucket": "orders-kafka", "region": "eu-central-1"}}}
    return {
        "apiVersion": "automq.io/v1alpha2",
        "kind": "AutoMQCluster",
        "metadata": {"name": "orders"},
        "spec": opened(base | spec),
    }


def refusals(old: dict[str, Any] | None = None, **spec: Any) -> list[str]:
    return admit(resource(**spec), admit(old)[0] if old else None)[1]


def test_a_bucket_is_all_that_must_be_given() -> None:
    stored, problems = admit(resource())
    assert problems == []
    spec = AutoMQClusterSpec.model_validate(stored["spec"])
    assert spec == AutoMQClusterSpec.model_validate(resource()["spec"]), (
        "defaults of the schema and of the operator agree"
    )
    assert (spec.brokers.replicas, spec.wal.size, spec.listeners[0].port) == (3, "10Gi", 9092)


def test_the_example_of_the_documentation_is_admitted() -> None:
    problems = refusals(
        brokers={"replicas": 3},
        wal={"type": "EBS", "storageClassName": "gp3", "size": "10Gi"},
        autoscaling={"mode": "Watermark", "minReplicas": 3, "maxReplicas": 12},
    )
    assert problems == []


def test_broker_settings_may_be_numbers_booleans_and_lists() -> None:
    config = {
        "num.partitions": 6,
        "auto.create.topics.enable": False,
        "log.retention.ms": 2.592e9,  # Helm passes large integers on as floats
        "log.cleaner.min.cleanable.ratio": 0.25,
        "log.cleanup.policy": ["compact", "delete"],
        "compression.type": None,
        "log": {"retention": 1},
    }
    stored, problems = admit(resource(brokers={"config": config}))
    assert problems == []
    assert AutoMQClusterSpec.model_validate(stored["spec"]).brokers.config == {
        "num.partitions": "6",
        "auto.create.topics.enable": "false",
        "log.retention.ms": "2592000000",
        "log.cleaner.min.cleanable.ratio": "0.25",
        "log.cleanup.policy": "compact,delete",
        "log": "{'retention': 1}",
    }
    assert "the operator manages" in refusals(brokers={"config": {"node.id": 1}})[0]


def test_scale_is_served_with_a_selector_that_is_a_string_and_replicas_that_are_always_there() -> None:
    version = definition()["spec"]["versions"][-1]
    scale = version["subresources"]["scale"]
    assert scale["specReplicasPath"] == ".spec.brokers.replicas"
    assert schema()["properties"]["status"]["properties"]["selector"]["type"] == "string"
    assert scale["labelSelectorPath"] == ".status.selector"
    assert admit(resource())[0]["spec"]["brokers"]["replicas"] == 3


@pytest.mark.parametrize("kind", sorted(path.stem.removesuffix("s") for path in CRDS.glob("*.yaml")))
def test_each_crd_fits_into_the_annotation_of_kubectl_apply(kind: str) -> None:
    """kubectl stores the applied object as JSON in an annotation, and an object's annotations may have 256 KiB."""
    text = json.dumps(definition(kind), separators=(",", ":"))
    for character in "<>&":  # Go escapes these
        text = text.replace(character, f"\\u{ord(character):04x}")
    other_annotations = 1024
    assert len(text) + other_annotations <= 256 * 1024


def test_the_schema_is_structural() -> None:
    def walk(node: dict[str, Any], path: str) -> None:
        assert ("type" in node) != node.get("x-kubernetes-int-or-string", False), path
        assert not {"$ref", "anyOf", "oneOf", "allOf", "additionalItems", "$defs"} & set(node), path
        assert not ("properties" in node and "additionalProperties" in node), path
        for key, each in node.get("properties", {}).items():
            walk(each, f"{path}.{key}")
        if "items" in node:
            walk(node["items"], f"{path}[]")

    walk(schema(), "")


def test_defaults_satisfy_the_validation_rules() -> None:
    """The API server validates a default before it fills in nested defaults, and rejects the CRD if that fails."""

    def walk(node: dict[str, Any], path: str) -> None:
        if "default" in node:
            assert broken_rules(node["default"], None, node) == [], path
        for key, each in node.get("properties", {}).items():
            walk(each, f"{path}.{key}")

    walk(schema(), "")


WRONG = [
    ({"brokers": {"replicas": 0}}, "brokers.replicas can be 0 only"),
    ({"wal": {"size": "10G"}}, "does not match"),
    ({"replicas": 3}, "unexpected"),
    ({"autoscaling": {"minReplicas": 4}}, "outside autoscaling.minReplicas"),
    ({"autoscaling": {"minReplicas": 3, "maxReplicas": 2}}, "minReplicas is above maxReplicas"),
    ({"autoscaling": {"mode": "Watermark", "lowWatermark": 0.7}}, "too near"),
    ({"listeners": [{"name": "a"}, {"name": "b"}]}, "two listeners have the same port"),
    ({"listeners": [{"name": "a", "port": 9644}]}, "are reserved"),
    ({"listeners": [{"name": "internal"}]}, "are reserved"),
    ({"listeners": [{"name": "a", "clientAuthentication": "Tls"}]}, "needs tls: true"),
    ({"listeners": [{"name": "a", "authentication": ["Plain"]}]}, "Plain sends passwords unencrypted"),
    ({"listeners": [{"name": "a", "authentication": ["OAuth"]}]}, "OAuth sends tokens unencrypted"),
    ({"listeners": [{"name": "a", "tls": True, "authentication": ["OAuth"]}]}, "names no issuer"),
    ({"security": {"oauth": {"issuer": "i", "jwksUrl": "http://i", "audiences": ["a"]}}}, "'http://i' does not match"),
    ({"security": {"oauth": {"issuer": "i", "jwksUrl": "https://i"}}}, "either audiences or allowUnverifiedAudience"),
    ({"listeners": [{"name": "a", "tls": True}]}, "names no certificate"),
    ({"listeners": [{"name": "a", "type": "NodePort"}]}, "needs advertised.hostTemplate"),
    (
        {"listeners": [{"name": "a", "type": "LoadBalancer", "advertised": {"hostTemplate": "kafka.example.com"}}]},
        "gives every broker the same address",
    ),
    ({"security": {"tls": {}}}, "give one of"),
    ({"security": {"tls": {"generated": {}, "certificateSecret": "mine"}}}, "give one of"),
    ({"security": {"tls": {"generated": {"authorityDays": 30}}}}, "at least four times certificateDays"),
    ({"wal": {"type": "S3", "storageClassName": "gp3"}}, "there is no volume"),
    ({"wal": {"type": "S3", "iops": 6000}}, "there is no volume"),
    ({"wal": {"type": "S3", "durability": "regional"}}, "wal.durability describes volumes"),
    ({"storage": {}}, "exactly one of s3, azure and gcs"),
    ({"storage": {"s3": {"bucket": "one"}, "gcs": {"bucket": "two"}}}, "storage needs exactly one"),
    ({"storage": {"gcs": {"bucket": "gs://orders"}}}, "'gs://orders' does not match"),
    ({"storage": {"gcs": {"bucket": "orders", "endpoint": "http://gcs"}}}, "'http://gcs' does not match"),
    ({"storage": {"gcs": {"bucket": "orders"}}, "wal": {"type": "S3", "s3": {"bucket": "logs"}}}, "need storage.s3"),
    ({"wal": {"s3": {"bucket": "logs"}}}, "wal.s3 needs wal.type S3"),
    ({"brokers": {"config": {"node.id": "1"}}}, "a setting that the operator manages"),
    ({"brokers": {"config": {"admin.listener.security.protocol": "SSL"}}}, "is managed by the operator"),
    ({"brokers": {"resources": {"limits": {"memory": "1GB"}}}}, "'1GB' does not match"),
    ({"relay": {}, "zones": ["a"]}, "relay needs at least two zones"),
    ({"relay": {}, "listeners": [{"name": "a", "type": "LoadBalancer"}]}, "relay needs a listener of type Internal"),
    ({"relay": {}, "listeners": [{"name": "a", "port": 21000}]}, "reserved for the relay"),
    ({"clientZones": {"subnets": [{"zone": "a", "cidrs": ["10.0.0.0"]}]}}, "'10.0.0.0' does not match"),
    ({"tables": {"catalog": {"uri": "sqlite:///lake.db"}}}, "'sqlite:///lake.db' does not match"),
    ({"tables": {"catalog": {"uri": "https://me:secret@lake"}}}, "@lake' does not match"),
    ({"tables": {"catalog": {"uri": "https://lake", "properties": {"token": "t"}}}}, "properties has a secret"),
    ({"tables": {"catalog": {"uri": "https://lake"}, "s3": {"endpoint": "http://s3"}}}, "needs tables.s3.region"),
    ({"tables": {"catalog": {"uri": "https://lake"}, "namespaces": ["a b"]}}, "'a b' does not match"),
]


@pytest.mark.parametrize(("spec", "message"), WRONG, ids=[message for _, message in WRONG])
def test_a_wrong_resource_is_refused_with_a_clear_message(spec: dict[str, Any], message: str) -> None:
    assert any(message in each for each in refusals(**spec)), refusals(**spec)


def named_by(template: str) -> list[dict[str, Any]]:
    return [{"name": "a", "type": "NodePort", "advertised": {"hostTemplate": template}}]


@pytest.mark.parametrize("template", ["b{nodeid}.x", "b{{nodeId}}.x", "b{nodeId.x", "b{nodeId}..x", ".x", "{rack}.x"])
def test_a_mistyped_host_template_is_refused_and_one_that_is_stored_stays_readable(template: str) -> None:
    stored, (problem,) = admit(resource(listeners=named_by(template)))
    assert "gives no host name" in problem
    assert AutoMQClusterSpec.model_validate(stored["spec"]).listeners[0].advertised.host_template == template


@pytest.mark.parametrize("template", ["localhost", "10.0.0.{nodeId}", "B{nodeId}-{zone}.x.", "{nodeId}.{zone}.x"])
def test_a_host_template_may_give_any_name_or_address(template: str) -> None:
    assert refusals(listeners=named_by(template), zones=["a"]) == []


@pytest.mark.parametrize(
    "limits", [{"memory": "2e9"}, {"memory": 2000000000, "cpu": 0.5}, {"memory": "1T", "x/y": "1"}]
)
def test_quantities_are_written_as_in_any_pod_also_beside_unknown_resources(limits: dict[str, Any]) -> None:
    resources = {"limits": limits, "claims": [{"name": "card"}]}
    stored, problems = admit(resource(brokers={"resources": resources}))
    assert problems == []
    assert AutoMQClusterSpec.model_validate(stored["spec"]).brokers.resources == resources


FIXED = [
    ({"wal": {"storageClassName": "gp3"}}, {"wal": {"storageClassName": "io2"}}, "storageClassName cannot be changed"),
    ({"wal": {"storageClassName": "gp3"}}, {}, "storageClassName cannot be changed"),
    ({}, {"wal": {"volumeMode": "Block"}}, "volumeMode cannot be changed"),
    ({}, {"wal": {"durability": "regional"}}, "wal.durability cannot be changed"),
    ({"wal": {"durability": "regional"}}, {"wal": {"durability": "zonal"}}, "wal.durability cannot be changed: a"),
    ({}, {"storage": {"gcs": {"bucket": "orders-kafka"}}}, "kind of storage cannot be changed"),
    ({"storage": {"gcs": {"bucket": "one"}}}, {"storage": {"gcs": {"bucket": "two"}}}, "storage.gcs cannot be changed"),
    (
        {"storage": {"azure": {"account": "one", "container": "orders"}}},
        {"storage": {"azure": {"account": "two", "container": "orders"}}},
        "storage.azure cannot be changed",
    ),
    ({}, {"wal": {"size": "9Gi"}}, "may only grow"),
    ({}, {"wal": {"type": "S3"}}, "wal.type cannot be changed"),
    ({"wal": {"type": "S3"}}, {"wal": {"type": "S3", "s3": {"bucket": "logs"}}}, "wal.s3 cannot be moved"),
    ({}, {"storage": {"s3": {"bucket": "another"}}}, "bucket cannot be changed"),
    ({}, {"storage": {"s3": {"bucket": "orders-kafka", "prefix": "p"}}}, "prefix cannot be changed"),
    ({"zones": ["a"]}, {}, "zones cannot be changed"),
]


@pytest.mark.parametrize(("before", "after", "message"), FIXED, ids=[message for *_, message in FIXED])
def test_changes_that_would_lose_data_are_refused(before: dict[str, Any], after: dict[str, Any], message: str) -> None:
    assert any(message in each for each in refusals(resource(**before), **after))


def test_a_volume_may_grow_and_a_zone_may_be_added() -> None:
    assert refusals(resource(wal={"size": "10Gi"}, zones=["a"]), wal={"size": "1Ti"}, zones=["a", "b"]) == []


def test_watermark_bounds_can_move_past_the_initial_replicas() -> None:
    before, after = ({"mode": "Watermark", "minReplicas": least, "maxReplicas": 12} for least in (3, 5))
    assert refusals(resource(autoscaling=before), autoscaling=after) == []


def test_kubectl_scale_is_refused_while_the_watermark_decides_and_taken_otherwise() -> None:
    watermark = {"autoscaling": {"mode": "Watermark"}}
    assert any(
        "mode Watermark" in each for each in refusals(resource(**watermark), brokers={"replicas": 5}, **watermark)
    )
    assert refusals(resource(), brokers={"replicas": 5}) == []
    assert refusals(resource(**watermark), brokers={"replicas": 5}) == [], "the mode may be left with a number at once"


def test_the_admin_listener_may_be_declared_plain() -> None:
    assert refusals(brokers={"config": {"admin.listener.security.protocol": "PLAINTEXT"}}) == []


IN_BUCKET = {"wal": {"type": "S3"}}
WATERMARK = {"mode": "Watermark", "minReplicas": 2}


@pytest.mark.parametrize(
    ("spec", "refusal"),
    [
        ({"secondPool": IN_BUCKET}, ""),
        (IN_BUCKET | {"secondPool": {}, "deletionPolicy": "Delete"}, ""),
        ({"secondPool": IN_BUCKET, "brokers": {"replicas": 0}}, ""),
        ({"secondPool": IN_BUCKET | {"replicas": 0}}, ""),
        ({"secondPool": {}}, "must differ from wal.type"),
        ({"brokers": {"replicas": 0}}, "while secondPool has brokers"),
        ({"secondPool": IN_BUCKET | {"replicas": 0}, "brokers": {"replicas": 0}}, "while secondPool has brokers"),
        ({"secondPool": IN_BUCKET, "brokers": {"replicas": 0}, "autoscaling": WATERMARK}, "mode External"),
        ({"secondPool": IN_BUCKET | {"replicas": 0, "autoscaling": WATERMARK}}, "mode External"),
        ({"secondPool": IN_BUCKET | {"autoscaling": {"maxReplicas": 2}}}, "is outside"),
    ],
)
def test_two_pools_differ_in_their_wal_and_one_of_them_has_brokers(spec: dict[str, Any], refusal: str) -> None:
    found = refusals(resource(wal=spec.get("wal", {})), **spec)
    assert [refusal in each for each in found] == ([True] if refusal else []), found
