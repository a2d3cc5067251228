"""The admin API on a real socket over fake metadata. It runs its own event loop, so blocking clients can call it."""

import asyncio
import contextlib
import http.client
import json
import random
import threading
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit
from uuid import UUID

from automq_broker.admin.api import ClusterApi
from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.http import Request, Response, json_response, text
from automq_broker.admin.impact import ClusterImpact
from automq_broker.admin.point_calls import PointCalls
from automq_broker.admin.server import AdminServer
from automq_broker.admin.token import Token
from automq_broker.assembly.listeners import admin_tls, required_admin_tls, would_expose_copies
from automq_broker.cluster_jobs.erasure import ClusterErasure
from automq_broker.contract import admin
from automq_broker.controller.balancing.balancer import Balancer
from automq_broker.controller.balancing.decision_log import DecisionLog
from automq_broker.controller.config import Quorum
from automq_broker.coordinators.waiting_groups import WaitingGroups
from automq_broker.cost.prices import Prices
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.point_contents import DeletedRecords
from automq_broker.engine.retention.object_gc import ObjectGarbageCollector
from automq_broker.engine.retention.point_gc import PointCollector
from automq_broker.groups.messages import FetchAnswer, FetchRequest
from automq_broker.kernel.ids import NodeId
from automq_broker.kernel.steps import finish
from automq_broker.metadata import features, points
from automq_broker.metadata.keyspaces import Point
from automq_broker.settings import Settings, load_settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.wire.apis.k20010_describe_usage import DescribeUsageRequest, DescribeUsageResponse
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest, EraseStepResponse
from fakes.metadata.link_control import Unconnected, link_control_of
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore

TOKEN = "a-token-of-sixteen-characters"


class FixedClock:
    """A clock that does not advance."""

    def now_ms(self) -> int:
        """See ports.Clock."""
        return 1_700_000_000_000

    def deletion_ms(self) -> int:
        """See ports.Clock."""
        return self.now_ms()

    def monotonic(self) -> float:
        """See ports.Clock."""
        return 0.0


class _EmptyGroups:
    """Group coordinators in which no group has offsets."""

    def partition_of(self, group_id: str) -> int:
        return 0

    def fetch(self, request: FetchRequest, encode: Callable[[FetchAnswer], Any]) -> Any:
        return encode(FetchAnswer())

    waiting = WaitingGroups(FixedClock())

    def group_ids(self) -> list[str]:
        return []

    def load_errors(self) -> dict[int, int]:
        return {}


async def _report_while_loading(node_id: int, request: object) -> SimpleNamespace:
    report = {"is_complete": False, "reading": [], "reading_count": 0, "without_coordinator": []}
    return SimpleNamespace(report=json.dumps(report).encode())


async def _quorum() -> Quorum:
    """Brokers 1 and 2 run this release; the others report no feature levels."""
    return Quorum(leader_id=1, epoch=7, seq=0, features={1: features.known(), 2: features.known()})


async def _steady_usage(node_id: int, request: DescribeUsageRequest) -> DescribeUsageResponse:
    """1 MB/s at each broker."""
    return DescribeUsageResponse(window_ms=request.window_ms, bytes_in=1000 * request.window_ms, wal_disk_bytes=10**10)


def _serve(
    api: ClusterApi, world: MetaWorld, balancer: Balancer | None, bucket: MemoryStore | None, controller_host: str
) -> Callable[[], Coroutine[Any, Any, None]]:
    """Connect the API, and return the function that runs its background tasks."""
    controller = admin.Controller(node_id=1, endpoint=f"{controller_host}:9092", epoch=7)
    metadata, rng = MetaPort(world), random.Random(1)
    sweeper = ObjectGarbageCollector(
        store=DataStore(MemoryBucket(bucket), rng),
        bucket=MemoryBucket(bucket),
        metadata=metadata,
        config=EngineConfig(delete_grace_ms=0),
        clock=FixedClock(),
        rng=rng,
        forget=lambda _: None,
    )
    cost = ClusterCost(metadata, _steady_usage, Prices)
    api.serve(metadata, lambda: controller, balancer, sweeper, LiveConfigs(load_settings(), metadata), cost, _quorum)
    api.serve_links(link_control_of(metadata, FixedClock(), Unconnected()))
    api.serve_tables(_EmptyGroups())
    api.impact = ClusterImpact(
        node_id=1,
        metadata=metadata,
        groups=_EmptyGroups(),
        clock=FixedClock(),
        has_controller=lambda: True,
        configs=LiveConfigs(load_settings(), metadata),
        query_peer=_report_while_loading,
    )
    api.serve_release_effects(SimpleNamespace(metadata=metadata))  # without a hold, it needs no other part of an engine
    collector = PointCollector(
        bucket=MemoryBucket(bucket), metadata=metadata, config=EngineConfig(), clock=FixedClock(), rng=rng
    )
    erasure = ClusterErasure(
        node_id=NodeId(1),
        metadata=metadata,
        sweeper=sweeper,
        point_collector=collector,
        deleted_in=_nothing_deleted,
        buckets=[],
        send=_nothing_to_erase,
        rng=rng,
    )
    api.serve_erasure(erasure)

    async def take_without_cut(request_id: UUID, keep_ms: int) -> Point:
        await metadata.submit(points.AddPoint(request_id=request_id, now_ms=FixedClock().now_ms(), keep_ms=keep_ms))
        await metadata.submit(points.ConfirmPoint(number=points.last_number(metadata.state)))
        return points.confirmed(metadata.state)[-1]

    point_calls = PointCalls(metadata, FixedClock(), take_without_cut)
    api.serve_points(point_calls)

    async def run_tasks() -> None:
        await asyncio.gather(erasure.run(), point_calls.run())

    return run_tasks


async def _nothing_deleted(_: Point) -> DeletedRecords:
    return DeletedRecords([])


async def _nothing_to_erase(node_id: int, request: EraseStepRequest) -> EraseStepResponse:
    return EraseStepResponse(is_finished=True, problems=[])


class _AnyToken:
    def admits(self, authorization: str) -> bool:
        return True


class _ClockAt(FixedClock):
    def __init__(self, now_ms: int) -> None:
        self._now_ms = now_ms

    def now_ms(self) -> int:
        return self._now_ms


async def respond(world: MetaWorld, call: admin.Call, now_ms: int, body: bytes = b"", **query: object) -> Response:
    """Return the response of the admin API's real route, without a socket."""
    api = ClusterApi(1, DecisionLog(FixedClock()), _AnyToken(), _ClockAt(now_ms))
    _serve(api, world, None, None, "127.0.0.1")
    texts = {name: str(value) for name, value in query.items()}
    request = Request(method=call.method, path=call.path, query=texts, headers={}, body=body)
    return await api.routes()[call.method, call.path](request)


@contextlib.contextmanager
def serving(
    world: MetaWorld | None,
    *,
    token_file: Path | None = None,
    balancer: Balancer | None = None,
    bucket: MemoryStore | None = None,
    node_id: int = 1,
    controller_host: str = "127.0.0.1",
    port: int = 0,
    readyz: tuple[str, int] = ("ok", 200),
    status: Callable[[], dict[str, object]] = dict,
    link_token_file: Path | None = None,
    other_host: str = "127.0.0.1",
    settings: Settings | None = None,
) -> Iterator[str]:
    """Serve as broker `node_id` until the block ends; yields the URL. Without a world the broker is still starting.

    Broker 1 is the controller, at `controller_host`, and there are its own pages; those of the others are on `other_host`.
    `settings` give the listener its TLS.
    """
    host = controller_host if node_id == 1 else other_host
    token = Token(token_file) if token_file else None
    api = ClusterApi(node_id, DecisionLog(FixedClock()), token, FixedClock(), link_token_file)
    api.required_tls = settings and required_admin_tls(settings)
    api.would_expose_copies = settings is not None and would_expose_copies(settings)
    run_tasks = None if world is None else _serve(api, world, balancer, bucket, controller_host)
    readiness = text("starting", 503) if world is None else text(*readyz)
    server = AdminServer(
        {
            **api.routes(),
            ("GET", "/readyz"): lambda _: readiness,
            ("GET", "/status"): lambda _: finish(json_response(status())),
        },
        host=host,
        port=port,
        tls=settings and admin_tls(settings),
    )
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, name="admin twin")
    thread.start()
    tasks = None if run_tasks is None else asyncio.run_coroutine_threadsafe(run_tasks(), loop)
    try:
        port = asyncio.run_coroutine_threadsafe(server.start(), loop).result(5)
        yield f"http://{host}:{port}"
        asyncio.run_coroutine_threadsafe(server.stop(), loop).result(5)
    finally:
        if tasks is not None:
            tasks.cancel()
            asyncio.run_coroutine_threadsafe(asyncio.sleep(0.001), loop).result(5)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


class Caller:
    """An HTTP client of the admin API; `token` None sends no Authorization header."""

    def __init__(self, url: str, token: str | None) -> None:
        self._address = urlsplit(url).netloc
        self._token = token

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Any, dict[str, str]]:
        """Status, decoded body, headers."""
        connection = http.client.HTTPConnection(self._address, timeout=5)
        headers = {"Authorization": f"Bearer {self._token}"} if self._token else {}
        content = body if isinstance(body, bytes | None) else json.dumps(body)
        try:
            connection.request(method, path, content, headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read()), {k.lower(): v for k, v in response.getheaders()}
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """The body of a success."""
        status, body, _ = self.ask("GET", path)
        assert status == 200, body
        return body

    def post(self, path: str, body: Any) -> tuple[int, Any]:
        """Status and body."""
        status, answer, _ = self.ask("POST", path, body)
        return status, answer
