"""The manifests of examples/debezium are valid, and mount what the worker's files read."""

import json
import re

import kubernetes_validate
import yaml
from charts.page_manifests import resources
from charts.rendering import ROOT

EXAMPLE = ROOT / "examples" / "debezium"
DEPLOYMENT, POLICY = yaml.safe_load_all((EXAMPLE / "connect.yaml").read_text())


def test_the_manifests_are_valid():
    for manifest in (DEPLOYMENT, POLICY):
        kubernetes_validate.validate(manifest, "1.34", strict=True)


def test_the_pod_mounts_the_users_secret_and_the_folders_that_the_files_name():
    pod = DEPLOYMENT["spec"]["template"]["spec"]
    volumes = {each["name"]: each for each in pod["volumes"]}
    mounted = {each["mountPath"]: volumes[each["name"]] for each in pod["containers"][0]["volumeMounts"]}
    text = "".join((EXAMPLE / name).read_text() for name in ("configure.sh", "worker.properties", "shop.json"))
    assert set(re.findall(r"/etc/\w+|/tmp", text)) == set(mounted)
    (user,) = resources(ROOT / "docs" / "develop" / "connect.md")
    assert mounted["/etc/kafka"]["secret"]["secretName"] == user["metadata"]["name"]


def test_the_connector_reports_a_truncate():
    assert json.loads((EXAMPLE / "shop.json").read_text())["skipped.operations"] == "none"


def test_the_converters_keep_nulls():
    lines = (EXAMPLE / "worker.properties").read_text().splitlines()
    assert {f"{part}.converter.replace.null.with.default=false" for part in ("key", "value")} <= set(lines)
    assert "converter" not in (EXAMPLE / "shop.json").read_text()  # Connect would then ignore the worker's settings
