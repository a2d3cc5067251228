"""No API and no admin route does much work in one iteration of the event loop, however large the cluster is."""

import contextlib
from importlib import import_module
from pathlib import Path
from typing import get_args

import pytest
from automq_broker.adapters.clock import SystemClock
from automq_broker.admin.http import CONSOLE_PATH
from automq_broker.assembly.admin_pages import AdminPages
from automq_broker.console.app import SESSION_CALLS
from automq_broker.console.calls import KAFKA_CALLS
from automq_broker.console.values import View
from automq_broker.controller.clock import ClusterClock
from automq_broker.handlers import registry
from automq_broker.settings import from_assignments, load_settings
from large.admin_console_cases import console_calls
from large.cases import CASES
from large.large_broker import LargeBroker

for module in sorted(Path(__file__).parent.glob("*_cases.py")):
    import_module(f"large.{module.stem}")


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield LargeBroker(tmp_path_factory.mktemp("large"), stack)


def test_every_api_and_admin_route_has_a_case(tmp_path):
    apis = {registry.name(key) for key in registry.HANDLED}
    settings = load_settings(flags=from_assignments([f"automq.data.dir={tmp_path}"]), environment={})
    routes = {f"{method} {path}" for method, path in AdminPages(settings, ClusterClock(SystemClock())).routes()}
    views = [f"cluster {view}" for view in get_args(View.model_fields["view"].annotation)]
    routes |= {f"GET {CONSOLE_PATH}", *console_calls(*SESSION_CALLS, *KAFKA_CALLS, *views)}
    assert sorted((apis | routes).difference(*CASES.values())) == []


@pytest.mark.thorough
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.__module__.removeprefix('large.')}.{case.__name__}")
def test_loop_iterations_stay_short(large, case):
    large.measured.clear()
    case(large)
    assert CASES[case] <= large.measured
