"""The console's gateway in the operator's chart."""

import pytest
from automq_operator.cli import main
from charts.rendering import OPERATOR, objects, one


@pytest.mark.thorough
def test_console_is_off_by_default_and_with_the_values_of_an_older_chart() -> None:
    for values in ({}, {"console": None}):
        assert not [each for each in objects(OPERATOR, values) if "console" in each["metadata"]["name"]]


def test_console_can_be_enabled_over_the_values_of_an_older_chart() -> None:
    """As `helm upgrade --reuse-values --set console.enabled=true` does: no other value of the console is there."""
    found = objects(OPERATOR, {"console": {"enabled": True, "namespace": None, "ingress": None, "resources": None}})
    assert one(found, "Role", "console")["metadata"]["namespace"] == "kafka"
    assert "Ingress" not in {each["kind"] for each in found}


def test_the_ingress_leads_to_a_gateway_that_may_only_list_the_pods_of_its_namespace() -> None:
    found = objects(OPERATOR, {"console": {"enabled": True, "namespace": "shop", "ingress": {"host": "kafka.example"}}})
    ingress, service, deployment, role = (
        one(found, kind, "console") for kind in ("Ingress", "Service", "Deployment", "Role")
    )
    pod = deployment["spec"]["template"]
    assert ingress["spec"]["tls"] == [{"hosts": ["kafka.example"]}]
    assert ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] == service["metadata"]["name"]
    assert service["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    operators = one(found, "PodDisruptionBudget")["spec"]["selector"]["matchLabels"]
    assert not operators.items() <= pod["metadata"]["labels"].items()

    (container,) = pod["spec"]["containers"]
    command, *arguments = container["args"]
    options = main.commands[command].make_context(command, arguments).params
    assert options == {"namespace": "shop", "port": container["ports"][0]["containerPort"], "all_interfaces": True}

    account = {"kind": "ServiceAccount", "name": pod["spec"]["serviceAccountName"], "namespace": "kafka"}
    assert [each["roleRef"]["name"] for each in found if account in each.get("subjects", ())] == [
        role["metadata"]["name"]
    ]
    assert role["metadata"]["namespace"] == "shop"
    assert role["rules"] == [{"apiGroups": [""], "resources": ["pods", "services"], "verbs": ["list"]}]
