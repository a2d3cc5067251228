"""Builds and runs the process of `automq relay`."""

import asyncio
import contextlib
import logging
import socket
from functools import partial

from automq_broker.adapters.bucket.uri import open_bucket
from automq_broker.adapters.credentials.secret_files import SecretFiles
from automq_broker.adapters.process.allocator import keep_free_memory, use_one_arena
from automq_broker.adapters.process.event_loop import (
    connections_possible,
    freeze_gc,
    on_stop_signals,
    raise_open_files_limit,
    run_loop,
)
from automq_broker.adapters.process.io_threads import BucketConcurrency
from automq_broker.admin import exposition, http
from automq_broker.admin.server import AdminServer
from automq_broker.contract import relay as contract
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.kernel.errors import Refused
from automq_broker.network.config import Listener
from automq_broker.network.sockets import listen
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable
from automq_broker.relay.core.model import RelayConfig
from automq_broker.relay.core.outbox import PUTS_MAX
from automq_broker.relay.service import Relay, RelayIdentity
from automq_broker.settings import Settings
from automq_broker.settings.listeners import parse_host_port

log = logging.getLogger("automq.relay")

_BACKLOG = 1024
_READERS = 64
_REQUEST_TIMEOUTS = 4
"""A request is abandoned after this many bucket timeouts. Its bytes have long been sent directly by then."""


def run_relay(settings: Settings) -> None:
    """Run a relay until SIGTERM or Ctrl-C. Raises Refused if it cannot start."""
    if not settings.relay.listeners:
        raise Refused(f"{contract.LISTENERS_SETTING} is not set, so there is nothing to relay")
    if not settings.node.broker_rack:
        raise Refused("broker.rack is not set, so the relay does not know its zone")
    use_one_arena()
    keep_free_memory(settings.relay.memory_size // 2)
    raise_open_files_limit()
    run_loop(_run(settings))


async def _run(settings: Settings) -> None:
    supervisor, stopping = Supervisor(), asyncio.Event()
    on_stop_signals(stopping.set)
    hosts = {listener.name: listener.host for listener in settings.listeners}

    def bind(listener: str, port: int) -> socket.socket:
        return listen(Listener(name=listener, host=hosts[listener], port=port), _BACKLOG)

    async with contextlib.AsyncExitStack() as stack:
        shared = SecretFiles(settings.cluster.inter_broker_secret_file or "")
        own = Listener(
            name=contract.PORT_SETTING, host=hosts[settings.inter_broker_listener or ""], port=settings.relay.port
        )
        listening = stack.enter_context(listen(own, _BACKLOG))
        bucket = _open_bucket(settings)
        stack.push_async_callback(supervisor.stop)
        stack.push_async_callback(
            bucket.close
        )  # ORDER: first, so that cancelled PUTs do not wait for a store that hangs
        relay = Relay(_identity(settings), _config(settings), bucket, shared, bind, partial(supervisor.start, "relay"))
        await _serve_pages(settings, relay, stack)
        relay.start(listening)
        freeze_gc()
        log.info("relaying", extra={"node": settings.node.node_id, "zone": settings.node.broker_rack, "port": own.port})
        failed, requested = asyncio.ensure_future(supervisor.wait_failed()), asyncio.ensure_future(stopping.wait())
        await asyncio.wait({failed, requested}, return_when=asyncio.FIRST_COMPLETED)
        requested.cancel()
        if failed.done():
            raise failed.result()
        failed.cancel()
        await relay.stop()
    log.info("stopped")


def _identity(settings: Settings) -> RelayIdentity:
    return RelayIdentity(
        node_id=settings.node.node_id,
        zone=settings.node.broker_rack or "",
        first_ports=settings.relay.first_ports,
        connections_max=connections_possible(),
    )


def _config(settings: Settings) -> RelayConfig:
    relay = settings.relay
    return RelayConfig(
        batch_interval_s=relay.batch_interval_ms / 1000,
        bucket_timeout_s=relay.bucket_timeout_ms / 1000,
        direct_bytes_per_s=relay.direct_bytes_per_second,
        memory_bytes=relay.memory_size,
    )


def _open_bucket(settings: Settings) -> Bucket:
    """Open the bucket without contacting it: a relay also works while the bucket is down.

    COST: SHA-256 would double the relay's CPU time. The receiver verifies a CRC-32C that it gets on the link instead.
    """
    timeout_s = _REQUEST_TIMEOUTS * settings.relay.bucket_timeout_ms / 1000
    lanes = BucketConcurrency(readers=_READERS, writers=PUTS_MAX, timeout_s=timeout_s)
    try:
        return open_bucket(settings.relay.bucket or settings.bucket_uri, lanes, hashes_puts=False)
    except (BucketDenied, BucketUnavailable) as error:
        raise Refused(f"the bucket cannot be opened: {error}") from error


async def _serve_pages(settings: Settings, relay: Relay, stack: contextlib.AsyncExitStack) -> None:
    if not settings.relay.admin_listener:
        return
    metrics = exposition.Metrics(contract.METRICS)
    metrics.add_source(relay.samples)
    routes: http.Routes = {
        ("GET", "/"): lambda _: http.text("/healthz\n/readyz\n/metrics"),
        ("GET", "/healthz"): lambda _: http.text("ok"),
        ("GET", "/readyz"): lambda _: http.text(relay.problem, 503) if relay.problem else http.text("ok"),
        ("GET", "/metrics"): lambda _: http.Response(
            body=metrics.text(metrics.samples()), content_type=exposition.CONTENT_TYPE
        ),
    }
    host, port = parse_host_port(contract.ADMIN_LISTENER_SETTING, settings.relay.admin_listener)
    server = AdminServer(routes, host=host, port=port)
    try:
        await server.start()
    except Refused as error:
        reason = getattr(error.__cause__, "strerror", None) or error
        raise Refused(f"{contract.ADMIN_LISTENER_SETTING}: cannot listen on {host or '*'}:{port}: {reason}") from error
    stack.push_async_callback(server.stop)
