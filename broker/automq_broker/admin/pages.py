"""Serves the broker's HTTP endpoints for liveness, readiness, Prometheus metrics and status.

The routes are /healthz, /readyz, /metrics and /status.
"""

import asyncio
import dataclasses
from collections.abc import Callable, Generator, Mapping
from typing import Any

from automq_broker.admin.exposition import CONTENT_TYPE, Metrics
from automq_broker.admin.http import Handler, Request, Response, Routes, json_response, text
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import readiness
from automq_broker.kernel.steps import Steps, mapped

Reason = Callable[[], str | None]
"""A check that returns None if it passes, or else a short reason."""

_STATUS_ROW_COST = 20


def build_routes(
    *,
    why_unhealthy: Reason,
    why_not_ready: Reason,
    warning: Reason = lambda: None,
    metrics: Metrics,
    status: Callable[[Request], Mapping[str, Any]],
    more: Routes | None = None,
) -> Routes:
    """Return the routes /healthz, /readyz, /metrics and /status, the routes in `more`, and / that lists them all.

    If the broker is ready but has a `warning`, /readyz returns 200 with the warning as its text.
    """
    routes: dict[tuple[str, str], Handler] = {
        ("GET", "/healthz"): lambda _: _verdict(why_unhealthy()),
        ("GET", "/readyz"): lambda _: _verdict(why_not_ready(), warning() or readiness.OK),
        ("GET", "/metrics"): _metrics_page(metrics),
        ("GET", "/status"): lambda request: run_sliced(_status_page(status(request)), Priority.HIGH),
        **(more or {}),
    }
    listing = "\n".join(f"{method} {path}" for method, path in sorted(routes, key=lambda route: route[1]))
    routes["GET", "/"] = lambda _: text(listing)
    return routes


def _verdict(reason: str | None, otherwise: str = readiness.OK) -> Response:
    return text(otherwise) if reason is None else text(reason, 503)


def _metrics_page(metrics: Metrics) -> Handler:
    """Return the handler of /metrics. With `?only=NAME,NAME` it returns a `Metrics.selection`.

    Alerts take a failed scrape for a dead broker, so a scrape does not queue behind large requests. Full scrapes run one
    at a time instead, which bounds their share of the event loop and of memory.
    """
    full_scrape = asyncio.Lock()

    async def page(request: Request) -> Response:
        if "only" in request.query:
            body = await run_sliced(metrics.selection(set(request.query["only"].split(","))), Priority.URGENT)
        else:
            async with full_scrape:
                body = await run_sliced(metrics.page(), Priority.URGENT)
        return Response(body=body, content_type=CONTENT_TYPE)

    return page


def _status_page(status: Mapping[str, Any]) -> Steps[Response]:
    """Render the status as JSON. A field with many rows, such as the connections, is given as the `Steps` of its list."""
    fields = plain(status)
    for name, value in status.items():
        if isinstance(value, Generator):
            fields[name] = yield from mapped(plain, (yield from value), _STATUS_ROW_COST)
    return (yield from json_response(fields))


def plain(value: Any) -> Any:
    """Convert a value for JSON: dataclasses become dictionaries, and tuples and sets become lists."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, Mapping):
        return {str(key): plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [plain(item) for item in value]
    return value
