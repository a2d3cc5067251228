"""The routes of the admin server, from the product's own tables."""

from pathlib import Path
from typing import get_args

from automq_broker.adapters.clock import SystemClock
from automq_broker.admin.http import CONSOLE_PATH
from automq_broker.assembly.admin_pages import AdminPages
from automq_broker.console.app import SESSION_CALLS
from automq_broker.console.calls import KAFKA_CALLS
from automq_broker.console.values import View
from automq_broker.controller.clock import ClusterClock
from automq_broker.settings import from_assignments, load_settings


def console_calls(*names: str) -> list[str]:
    """Return the routes of these calls. A view of the cluster is named like "cluster overview"."""
    return [f"POST {CONSOLE_PATH}api/{name}" for name in names]


def admin_routes(directory: Path) -> set[str]:
    """Return all routes, such as "GET /metrics", except the console's calls that read the schema registry."""
    settings = load_settings(flags=from_assignments([f"automq.data.dir={directory}"]), environment={})
    routes = {f"{method} {path}" for method, path in AdminPages(settings, ClusterClock(SystemClock())).routes()}
    views = [f"cluster {view}" for view in get_args(View.model_fields["view"].annotation)]
    return routes | {f"GET {CONSOLE_PATH}", *console_calls(*SESSION_CALLS, *KAFKA_CALLS, *views)}
