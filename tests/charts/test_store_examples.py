"""The files of examples/minio, examples/aks and examples/gke are valid, fit each other, and work as chart values."""

import json
from fnmatch import fnmatchcase

import kubernetes_validate
import pytest
import yaml
from automq_broker.objects import keys
from automq_operator.spec import AutoMQClusterSpec
from charts.rendering import CLUSTER, ROOT, notes, objects, one
from charts.test_eks_example import OF_BACKUPS, needed
from fakes.kubernetes.admission import admit

EXAMPLES = ROOT / "examples"


def read(name):
    return yaml.safe_load((EXAMPLES / name).read_text())


@pytest.mark.parametrize(("folder", "bucket"), [("minio", "orders-kafka"), ("aks", "orders"), ("gke", "orders-kafka")])
def test_the_crd_and_the_chart_accept_the_cluster(folder, bucket, tmp_path):
    given = read(f"{folder}/cluster.yaml")
    stored, problems = admit(given)
    assert problems == []
    assert all(each.tls and each.authentication for each in AutoMQClusterSpec.model_validate(stored["spec"]).listeners)
    values = given["spec"]
    assert one(objects(CLUSTER, values), "AutoMQCluster")["spec"] == given["spec"]
    assert f"Its data stays in the bucket {bucket}," in notes(CLUSTER, values, tmp_path)


@pytest.mark.parametrize(("folder", "replication"), [("aks", "Premium_ZRS"), ("gke", "regional-pd")])
def test_volumes_that_are_declared_regional_come_from_a_regional_class(folder, replication):
    wal, storage = read(f"{folder}/cluster.yaml")["spec"]["wal"], read(f"{folder}/storageclass.yaml")
    kubernetes_validate.validate(storage, "1.34", strict=True)
    assert (wal["durability"], wal["storageClassName"]) == ("regional", storage["metadata"]["name"])
    assert replication in storage["parameters"].values()


def minio_policy():
    return json.loads((EXAMPLES / "minio" / "policy.json").read_text())["Statement"]


def test_the_minio_policy_allows_exactly_the_calls_in_the_source():
    allowed = {action for each in minio_policy() if each["Effect"] == "Allow" for action in each["Action"]}
    assert allowed == needed("s3", ROOT / "broker") - OF_BACKUPS | {"s3:DeleteObjectVersion"}


def test_the_minio_policy_lets_brokers_delete_versions_only_of_the_keys_that_they_rewrite():
    """The Deny is needed because MinIO lets s3:DeleteObject delete versions too."""
    allow, deny = (each for each in minio_policy() if "s3:DeleteObjectVersion" in each["Action"])
    assert (deny["Effect"], deny["NotResource"]) == ("Deny", allow["Resource"])
    rewritten = [keys.HEAD_KEY, keys.wal_claim_key(1), keys.producers_key(1, 2), f"{keys.LIVENESS_MARK_PREFIX}1"]
    written_once = [keys.data_key(1), keys.wal_segment_key(1, 2, 3), keys.delta_key(1, "a"), keys.snapshot_key(1, "a")]
    for key in rewritten + written_once:
        is_allowed = any(fnmatchcase(f"arn:aws:s3:::orders-kafka/{key}", each) for each in allow["Resource"])
        assert is_allowed == keys.is_rewritten_constantly(key) == (key in rewritten), key
