"""The pods' termination grace period covers the brokers' shutdown timeout."""

from typing import Any

import pytest
from automq_broker.settings import load_settings
from automq_operator import shutdown_timeout
from fakes.kubernetes.world import KubeWorld

SETTING = "automq.shutdown.timeout.ms"
VARIABLE = "AUTOMQ_SHUTDOWN_TIMEOUT_MS"


def graces(world: KubeWorld) -> set[int]:
    return {each["spec"]["terminationGracePeriodSeconds"] for each in world.api.of("Pod")}


@pytest.mark.sampled(6)
@pytest.mark.parametrize(
    ("value", "variable", "grace_s"),
    [
        (None, None, 60),
        ("55000", None, 60),
        ("120001", None, 126),
        ("120000", {"value": "300000"}, 305),
        ("120000", {"valueFrom": {"configMapKeyRef": {"name": "own", "key": "limit"}}}, 125),
        ("2m", None, 60),
        (str(2**63 - 1), None, 10**9 + 5),
    ],
)
def test_grace_period_follows_a_longer_shutdown_timeout(
    value: str | None, variable: dict[str, Any] | None, grace_s: int
) -> None:
    env = [{"name": VARIABLE, **variable}] if variable else []
    world = KubeWorld.of()
    world.create(brokers={"replicas": 1, "config": {SETTING: value} if value else {}, "template": {"env": env}})
    world.settle(world.operator())
    assert graces(world) == {grace_s}


def test_the_operator_names_the_setting_as_brokers_do() -> None:
    assert shutdown_timeout.SETTING in {row.name for row in load_settings().describe()}
