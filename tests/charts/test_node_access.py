"""The operator chart grants changes to nodes only together with the admission policy that restricts them."""

import pytest
import yaml
from charts.rendering import OPERATOR, Object, helm, objects, one, rights, run

NO_CRDS = {"crds": {"install": False}}
ATTENDED = {"unattendedFailover": {"enabled": False}}
OWN_ROLES = {"rbac": {"create": False}}
BOTH = ["nodes", "nodes/status"]


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("values", "patched", "restricted"),
    [
        ({}, ["nodes/status"], ["nodes/status"]),
        # Helm removes a null value, so the key is missing, as after `helm upgrade --reuse-values` from an older chart.
        ({"unattendedFailover": None, "watchNamespaces": ["a"]}, ["nodes/status"], ["nodes/status"]),
        (ATTENDED, [], []),
        (OWN_ROLES, [], []),
        ({"rbac": {"clusterRole": False}, "watchNamespaces": ["a"]}, [], []),
    ],
)
def test_nodes_may_be_patched_only_behind_the_policy(values: Object, patched: list[str], restricted: list[str]) -> None:
    found = objects(OPERATOR, NO_CRDS | values)
    granted = rights(*(each for each in found if each["kind"] == "ClusterRole"))
    assert [each for each in BOTH if "patch" in granted.get(f"/{each}", "")] == patched
    assert any(each["metadata"].get("namespace") == "kube-node-lease" for each in found) == ("nodes/status" in patched)
    if not restricted:
        assert not [each for each in found if each["kind"].startswith("ValidatingAdmissionPolicy")]
        return
    policy, binding = one(found, "ValidatingAdmissionPolicy"), one(found, "ValidatingAdmissionPolicyBinding")
    assert [each["resources"] for each in policy["spec"]["matchConstraints"]["resourceRules"]] == [restricted]
    assert policy["spec"]["failurePolicy"] == "Fail"
    (condition,) = policy["spec"]["matchConditions"]
    assert (
        f'"system:serviceaccount:kafka:{one(found, "ServiceAccount")["metadata"]["name"]}"' in condition["expression"]
    )
    assert binding["spec"] == {"policyName": policy["metadata"]["name"], "validationActions": ["Deny"]}
    assert "volumesInUse" in str(policy["spec"]["validations"])


def test_unattended_failover_reads_only_the_leases_of_nodes() -> None:
    found = objects(OPERATOR, NO_CRDS)
    account = {key: one(found, "ServiceAccount")["metadata"][key] for key in ("name", "namespace")}
    for kind, namespace, allowed in (
        ("ClusterRole", None, {"/nodes/status": "patch"}),
        ("Role", "kube-node-lease", {"coordination.k8s.io/leases": "get"}),
    ):
        role, binding = one(found, kind, "failover"), one(found, f"{kind}Binding", "failover")
        assert rights(role) == allowed
        assert role["metadata"].get("namespace") == binding["metadata"].get("namespace") == namespace
        assert (binding["roleRef"]["kind"], binding["roleRef"]["name"]) == (kind, role["metadata"]["name"])
        assert binding["subjects"] == [{"kind": "ServiceAccount"} | account]


def test_the_roles_printed_for_rbac_create_false_do_not_allow_a_patch_without_the_policy() -> None:
    printed = run(helm(), "template", str(OPERATOR), "--kube-version", "1.30.0", "--show-only", "templates/rbac.yaml")
    assert "/nodes/status" not in rights(*(each for each in yaml.safe_load_all(printed) if "rules" in each))
