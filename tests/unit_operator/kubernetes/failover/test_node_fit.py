"""The scheduler's rules by which the check of failover readiness looks for a node."""

from decimal import Decimal

import pytest
from automq_operator.observe.failover_readiness import node_fit

TAINT = {"key": "kafka", "value": "yes", "effect": "NoSchedule"}


def node(**spec: object) -> dict:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    return {"metadata": {"name": "n1", "labels": {"zone": "a", "cores": "4"}}, "spec": spec, "status": status}


@pytest.mark.parametrize(
    ("taint", "toleration", "is_accepted"),
    [
        (TAINT, {"operator": "Exists"}, True),
        (TAINT, {"key": "kafka", "operator": "Exists"}, True),
        (TAINT, TAINT, True),
        (TAINT, {"key": "kafka"}, False),
        (TAINT, TAINT | {"effect": "NoExecute"}, False),
        (TAINT, {"key": "other", "operator": "Exists"}, False),
        ({"key": "kafka", "effect": "NoExecute"}, {"key": "kafka"}, True),
        (TAINT | {"effect": "PreferNoSchedule"}, {"key": "other"}, True),
    ],
)
def test_tolerations(taint: dict, toleration: dict, is_accepted: bool) -> None:
    assert node_fit.accepts(node(taints=[taint]), {"tolerations": [toleration]}) == is_accepted


@pytest.mark.parametrize(
    ("key", "operator", "values", "is_met"),
    [
        ("zone", "In", ["b", "a"], True),
        ("absent", "In", ["a"], False),
        ("zone", "NotIn", ["a"], False),
        ("absent", "NotIn", ["a"], True),
        ("zone", "Exists", None, True),
        ("zone", "DoesNotExist", None, False),
        ("cores", "Gt", ["3"], True),
        ("cores", "Lt", ["4"], False),
        ("zone", "Gt", ["3"], False),
    ],
)
def test_node_affinity(key: str, operator: str, values: list | None, is_met: bool) -> None:
    elsewhere = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]}
    term = {"matchExpressions": [{"key": key, "operator": operator, "values": values}]}
    assert node_fit.matches(node(), [elsewhere, term]) == is_met
    assert not node_fit.matches(node(), [elsewhere | term])


def cpu(amount: str, **more: str) -> dict:
    return {"resources": {"requests": {"cpu": amount}}, **more}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"containers": [cpu("1"), cpu("500m"), {}]}, "1.5"),
        ({"containers": [cpu("1")], "initContainers": [cpu("2")]}, "2"),
        ({"containers": [cpu("1")], "initContainers": [cpu("1", restartPolicy="Always")]}, "2"),
        ({"containers": [cpu("1")], "initContainers": [cpu("1", restartPolicy="Always"), cpu("2")]}, "3"),
        ({"containers": [cpu("1")], "overhead": {"cpu": "250m"}} | cpu("3"), "3.25"),
    ],
)
def test_a_pod_takes_its_effective_request_until_it_has_finished(spec: dict, expected: str) -> None:
    pods = [{"spec": spec}, {"spec": spec, "status": {"phase": "Succeeded"}}]
    assert node_fit.requested(pods) == {"cpu": Decimal(expected), "memory": 0, "pods": 1}
