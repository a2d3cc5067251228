"""No API and no admin route does much work in one iteration of the event loop, however large the cluster is."""

import contextlib
from importlib import import_module
from pathlib import Path

import pytest
from automq_broker.handlers import registry
from large.cases import CASES
from large.large_broker import LargeBroker
from large.routes import admin_routes

for module in sorted(Path(__file__).parent.glob("*_cases.py")):
    import_module(f"large.{module.stem}")


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield LargeBroker(tmp_path_factory.mktemp("large"), stack)


def test_every_api_and_admin_route_has_a_case(tmp_path):
    apis = {registry.name(key) for key in registry.HANDLED}
    assert sorted((apis | admin_routes(tmp_path)).difference(*CASES.values())) == []


@pytest.mark.thorough
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.__module__.removeprefix('large.')}.{case.__name__}")
def test_loop_iterations_stay_short(large, case):
    large.measured.clear()
    case(large)
    assert CASES[case] <= large.measured
