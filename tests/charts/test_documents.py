"""The CRDs accept every manifest in the README and the manual."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from automq_operator.spec import AutoMQClusterSpec
from charts.page_manifests import merge_patches, merged, partial_specs, resources
from charts.rendering import ROOT
from fakes.kubernetes.admission import admit

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
CLUSTER = {"apiVersion": "automq.io/v1alpha2", "kind": "AutoMQCluster", "metadata": {"name": "orders"}}
REQUIRED = {"storage": {"s3": {"bucket": "orders-kafka"}}}


def cases(found: Callable[[Path], list[dict[str, Any]]]) -> list[Any]:
    return [pytest.param(each, id=str(page.relative_to(ROOT))) for page in PAGES for each in found(page)]


def assert_admitted(resource: dict[str, Any]) -> None:
    stored, problems = admit(resource)
    assert problems == []
    if resource["kind"] == "AutoMQCluster":
        AutoMQClusterSpec.model_validate(stored["spec"])


@pytest.mark.parametrize("resource", cases(resources))
def test_the_crds_accept_every_resource_in_the_pages(resource: dict[str, Any]) -> None:
    assert_admitted(resource)


@pytest.mark.parametrize("spec", cases(partial_specs))
def test_the_crd_accepts_every_partial_spec_in_the_pages(spec: dict[str, Any]) -> None:
    assert_admitted(CLUSTER | {"spec": REQUIRED | spec})


@pytest.mark.parametrize("patch", cases(merge_patches))
def test_the_crd_accepts_every_merge_patch_in_the_pages(patch: dict[str, Any]) -> None:
    stored, _ = admit(CLUSTER | {"spec": REQUIRED})
    assert_admitted(merged(stored, patch))


def test_no_resource_in_the_pages_escapes_validation() -> None:
    for page in PAGES:
        shown = re.findall(r"^ *apiVersion: automq\.io/", page.read_text(), re.MULTILINE)
        assert len(resources(page)) == len(shown), (
            f"{page}: put each resource in a yaml block or a kubectl here-document"
        )
    kinds = {each["kind"] for page in PAGES for each in resources(page)}
    assert kinds == {"AutoMQCluster", "AutoMQTopic", "AutoMQUser", "AutoMQLink"}
    assert len(cases(partial_specs)) >= 15
    assert len(cases(merge_patches)) >= 5
