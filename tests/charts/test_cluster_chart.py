"""The cluster chart: its resource passes admission and reflects the values, and invalid values are refused."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from automq_operator.spec import AutoMQClusterSpec
from charts.lookups import resources, serving
from charts.rendering import CLUSTER, KUBERNETES, OPERATOR, RenderError, helm_3, notes, objects, one, render, run
from fakes.kubernetes.admission import admit, with_defaults

Object = dict[str, Any]
BUCKET: Object = {"storage": {"s3": {"bucket": "orders-kafka"}}}

WIDE: Object = {
    "topicPolicies": [{"prefix": "shop-", "maxPartitions": 500, "maxRetentionBytes": 10_737_418_240}],
    "version": "0.2.0",
    "featureUpgrades": "Automatic",
    "imagePullPolicy": "Always",
    "brokers": {
        "replicas": 4,
        "resources": {"requests": {"cpu": 1, "memory": "4Gi"}, "limits": {"memory": "4Gi"}},
        "config": {"num.partitions": "12"},
        "template": {
            "nodeSelector": {"karpenter.sh/nodepool": "kafka"},
            "tolerations": [{"key": "kafka", "operator": "Exists"}],
            "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/kafka"}},
        },
    },
    "zones": ["eu-central-1a", "eu-central-1b"],
    "clientZones": {"podRanges": False, "subnets": [{"zone": "eu-central-1a", "cidrs": ["10.0.0.0/19"]}]},
    "relay": {"enabled": True, "resources": {"requests": {"cpu": 1}}, "s3": {"bucket": "orders-relay"}},
    "tables": {"catalog": {"uri": "https://lake.example", "secret": "catalog"}, "namespaces": ["analytics"]},
    "schemaRegistry": {"enabled": True},
    "backup": {"schedule": "0 2 * * *", "keep": 14, "target": {"gcs": {"bucket": "backups", "prefix": "orders-2"}}},
    "restore": {"source": {"gcs": {"bucket": "backups", "prefix": "orders"}}, "point": 12, "release": ["retention"]},
    "wal": {"storageClassName": "gp3", "size": "20Gi", "retain": {"whenScaled": "Retain"}},
    "secondPool": {"replicas": 2, "wal": {"type": "S3"}},
    "storage": {"s3": {"bucket": "orders-kafka", "prefix": "kafka/orders", "region": "eu-central-1"}},
    "listeners": [
        {"name": "plain", "port": 9092},
        {"name": "public", "type": "LoadBalancer", "port": 9094, "tls": True, "clientAuthentication": "Tls",
         "advertised": {"hostTemplate": "b{nodeId}.kafka.example.com"}},
    ],
    "security": {"tls": {"issuerRef": {"name": "letsencrypt", "kind": "ClusterIssuer"}}, "authorization": {}},
    "applicationNamespaces": [{"name": "shop", "userPrefixes": ["shop-"], "topicPrefixes": ["shop-"]}],
    "autoscaling": {"mode": "Watermark", "minReplicas": 4, "maxReplicas": 12},
    "failover": {"proof": {"cloudApi": "EC2"}},
    "disruption": {"drainTaints": ["karpenter.sh/disrupted"]},
    "monitoring": {"labels": {"release": "prometheus"}},
    "deletionPolicy": "Delete",
    "maintenanceWindows": [{"days": ["Saturday"], "start": "01:30", "minutes": 180}],
    "paused": True,
}  # fmt: skip


def upgraded(live: Object, values: Object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Object:
    """Return the resource that an upgrade renders while the API server has `live`."""

    def answer(path: str) -> Object:
        is_cluster = path.endswith("/namespaces/kafka/automqclusters/orders")
        return live if is_cluster else resources("automq.io/v1alpha2", "automqclusters", "AutoMQCluster")

    command = [helm_3(), "template", "orders", str(CLUSTER), "--namespace=kafka", "--is-upgrade", "--dry-run=server"]
    with serving(answer, tmp_path, monkeypatch):
        return yaml.safe_load(run(*command, "--kube-version", KUBERNETES, "--values=-", text=json.dumps(values)))


def test_bucket_is_the_only_required_value() -> None:
    (made,) = objects(CLUSTER, BUCKET)
    assert (made["kind"], made["metadata"]["name"], made["metadata"]["namespace"]) == (
        "AutoMQCluster",
        "orders",
        "kafka",
    )
    assert made["spec"] == BUCKET | {"brokers": {"replicas": 3}}
    assert admit(made)[1] == []


def test_every_field_of_the_resource_is_passed_through_unchanged() -> None:
    made = one(objects(CLUSTER, WIDE), "AutoMQCluster")
    assert made["spec"] == WIDE
    assert admit(made)[1] == []
    known = {field.alias or name for name, field in AutoMQClusterSpec.model_fields.items()}
    assert set(WIDE) == known - {"image"}, "image is given in place of version"


def test_chart_leaves_replicas_alone_when_an_autoscaler_sets_them() -> None:
    made = one(objects(CLUSTER, BUCKET | {"brokers": {"replicas": None}}), "AutoMQCluster")
    assert "replicas" not in (made["spec"].get("brokers") or {})
    assert admit(made)[0]["spec"]["brokers"]["replicas"] == 3


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("recorded", "given", "rendered"),
    [("3", 3, 5), ("3", 4, 4), (None, 3, 3), ("3", None, None)],
    ids=["unchanged", "changed", "installed by an older chart", "left to an autoscaler"],
)
def test_an_upgrade_keeps_scaled_replicas_unless_the_value_changes(
    recorded, given, rendered, tmp_path, monkeypatch
) -> None:
    live, _ = admit(one(objects(CLUSTER, BUCKET | {"brokers": {"replicas": 5}}), "AutoMQCluster"))
    live["metadata"] = {"name": "orders"} | (
        {"annotations": {"automq.io/chart-replicas": recorded}} if recorded else {}
    )
    made = upgraded(live, BUCKET | {"brokers": {"replicas": given}}, tmp_path, monkeypatch)
    assert made["spec"]["brokers"].get("replicas") == rendered
    assert made["metadata"].get("annotations") == (given and {"automq.io/chart-replicas": str(given)})


def test_values_outside_the_spec_are_not_copied_into_it() -> None:
    values = BUCKET | {"nameOverride": "sales", "labels": {"team": "a"}, "annotations": {"b": "c"}, "global": {"x": 1}}
    made = one(objects(CLUSTER, values), "AutoMQCluster")
    assert made["metadata"]["name"] == "sales"
    assert made["metadata"]["labels"]["team"] == "a"
    assert made["metadata"]["annotations"] == {"b": "c", "automq.io/chart-replicas": "3"}
    assert made["spec"] == BUCKET | {"brokers": {"replicas": 3}}


def test_rules_are_in_the_clusters_namespace_with_prometheus_selector_labels() -> None:
    values = BUCKET | {"monitoring": {"prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}}}}
    rule = one(objects(CLUSTER, values, release="sales", namespace="shop"), "PrometheusRule")
    assert (rule["metadata"]["namespace"], rule["metadata"]["labels"]["release"]) == ("shop", "prometheus")
    text = yaml.safe_dump(rule)
    assert 'job="shop/sales"' in text
    assert "NAMESPACE/NAME" not in text
    assert "runbook_url: docs/runbooks/AutoMQWalNearlyFull.md" in text


@pytest.mark.sampled(4)
@pytest.mark.parametrize(
    ("values", "complaint"),
    [
        ({}, "storage"),
        ({"storage": {"s3": {"bucket": ""}}}, "bucket"),
        (BUCKET | {"replicas": 3}, "additional properties 'replicas' not allowed"),
        (BUCKET | {"brokers": {"replicas": 0}}, "replicas"),
        (BUCKET | {"brokers": {"config": {"log": {"retention": {"hours": 1}}}}}, "config/log"),
        (BUCKET | {"wal": {"type": "NFS"}}, "type"),
        (BUCKET | {"wal": {"size": "10GB"}}, "size"),
        (BUCKET | {"autoscaling": {"mode": "Auto"}}, "mode"),
        (BUCKET | {"listeners": [{"name": "Plain"}]}, "name"),
        (BUCKET | {"monitoring": {"dashboards": True}}, "dashboards"),
        (BUCKET | {"nameOverride": "Orders"}, "nameOverride"),
    ],
)
def test_wrong_values_are_refused_by_name_before_anything_is_sent(values: Object, complaint: str) -> None:
    with pytest.raises(RenderError, match=complaint):
        render(CLUSTER, values)


def test_release_name_that_is_no_valid_cluster_name_is_refused_with_a_remedy() -> None:
    with pytest.raises(RenderError, match="set nameOverride"):
        render(CLUSTER, BUCKET, release="a" * 41)


def test_the_clusters_notes_say_how_to_wait_for_it_and_where_clients_connect(tmp_path: Path) -> None:
    reported = notes(CLUSTER, WIDE, tmp_path)
    assert "kubectl wait amq/orders -n kafka --for=condition=Ready" in reported
    assert "orders-bootstrap.kafka.svc:9092" in reported
    assert "orders-kafka below kafka/orders" in reported
    assert "between 4 and 12 brokers" in reported


def test_notes_say_how_to_scale_a_manually_scaled_cluster(tmp_path: Path) -> None:
    assert "kubectl scale amq orders -n kafka --replicas=5" in notes(CLUSTER, BUCKET, tmp_path)


def test_the_operators_notes_hold_a_first_cluster_that_is_admitted(tmp_path: Path) -> None:
    reported = notes(OPERATOR, {"watchNamespaces": ["shop"], "rbac": {"clusterRole": False}}, tmp_path)
    lines = reported.partition("<<YAML\n")[2].partition("  YAML")[0].splitlines()
    resource = yaml.safe_load("\n".join(line[2:] for line in lines))
    assert admit(resource)[1] == []
    assert "kubectl apply -n shop" in reported
    assert "kubectl get amq -n shop" in reported
    assert "rbac.clusterRole is false" in reported
    assert "monitoring.prometheusRule" in reported


@pytest.mark.parametrize("values", [{}, {"secureDefaults": False}, {"secureDefaults": True}])
def test_a_new_cluster_has_tls_a_login_and_acls(values: Object) -> None:
    stored, problems = admit(one(objects(CLUSTER, BUCKET | values), "AutoMQCluster"))
    assert (problems, "authorization" in stored["spec"]["security"]) == ([], True)
    assert [(each["tls"], each["authentication"]) for each in stored["spec"]["listeners"]] == [(True, ["ScramSha512"])]


def test_an_open_cluster_needs_values_that_say_so_and_gets_a_warning(tmp_path: Path) -> None:
    values = BUCKET | {"listeners": [{"name": "plain"}], "security": {"disableAuthorization": True}}
    stored, problems = admit(one(objects(CLUSTER, values), "AutoMQCluster"))
    assert (problems, "authorization" in stored["spec"]["security"]) == ([], False)
    assert "WARNING: this cluster has no ACLs" in notes(CLUSTER, values, tmp_path)


@pytest.mark.parametrize(
    ("given", "missing"),
    [
        ({}, {"listeners", "security"}),
        ({"listeners": [{"name": "scram", "authentication": ["ScramSha512"]}]}, {"security"}),
        ({"listeners": [{"name": "outside", "type": "LoadBalancer"}]}, {"security"}),
        ({"security": {"authorization": {}}}, {"listeners"}),
    ],
    ids=["open", "a login without ACLs", "an anonymous external listener", "ACLs without a login"],
)
def test_an_upgrade_stops_and_names_the_values_that_keep_a_cluster_as_it_is(given, missing, tmp_path, monkeypatch):
    resource = {"apiVersion": "automq.io/v1alpha1", "kind": "AutoMQCluster", "metadata": {"name": "orders"}}
    live = with_defaults(with_defaults(resource | {"spec": BUCKET | given}) | {"apiVersion": "automq.io/v1alpha2"})
    with pytest.raises(RenderError, match="add these values") as refused:
        upgraded(live, BUCKET | given, tmp_path, monkeypatch)
    named = json.loads(str(refused.value).partition("add these values: ")[2].splitlines()[0])
    assert named.keys() == missing

    replaced, problems = admit(upgraded(live, BUCKET | given | named, tmp_path, monkeypatch), live)
    replaced["spec"]["security"].pop("disableAuthorization", None)
    assert (replaced["spec"], problems) == (live["spec"], [])
