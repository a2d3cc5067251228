"""Watches the custom resources through the kopf framework, and defines its event handlers.

Each kind has its own kopf instance, because the kinds have different namespaces and their CRDs may be installed at
different times. The event handler passes each change to an informer (observe.api.informers), which wakes the
reconcilers. kopf adds no finalizer and no annotation for an event handler.

kopf 1.45 cannot do three things, so the operator does them itself:

- The cache. With indices, kopf runs no handler until every indexed kind has been listed in every namespace, so one
  forbidden namespace would block all others. An index also keeps a resource that was deleted while the watch was down.
- Knowing whether the cache is current. Handlers learn neither that a list is complete nor that a watch is down, so the
  operator gives kopf an HTTP session that sees both. A complete list replaces a namespace's cache. Before the first
  list, or after ten seconds without a watch, the namespace counts as unreadable, never as empty.
- Informers for all other kinds. Failover needs a pod's events in order, and kopf orders events only within one uid, so
  a replacement pod can overtake the deletion of its predecessor. kopf also needs about a millisecond for each event,
  and thousands of Nodes change constantly. Optional kinds are watched only after a permission check.

For the custom resources, the operator restores the order of events by their resourceVersion.
"""

import asyncio
import logging
import re
import ssl
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import repeat
from typing import Any, Final

import kopf

from automq_operator.kube import Change, Kind, KubeError
from automq_operator.observe.api.informers import Informer
from automq_operator.platforms.kubernetes.api.client import KubernetesClient, connect
from automq_operator.platforms.kubernetes.api.kopf_session import WATCH_MAX_S, KopfSession

_LOG: Final = logging.getLogger("automq_operator")
_RETRY_S: Final = 1.0
"""Seconds between attempts. It is far below informers.BROKEN_MAX_S, so that a short outage does not delay a failover."""
_LOG_EVERY: Final = 15
"""Only one in so many failed attempts of a request is logged."""
_ATTEMPT: Final = re.compile(r"Request attempt #(\d+) failed; will retry")
_DISCOVERY_S: Final = 5.0
"""Seconds in which kopf must discover its kind. The limit doubles after each miss, in case the API server is only slow."""
_DISCOVERY_MAX_S: Final = 80.0
_STOP_S: Final = 3.0


def configure(settings: kopf.OperatorSettings) -> None:
    """Change the kopf settings whose defaults do not fit this operator."""
    settings.posting.enabled = False
    # Scanning lists and watches namespaces and CRDs. Without those permissions kopf starts only after 55 s.
    settings.scanning.disabled = True
    settings.networking.request_timeout = 20
    settings.networking.connect_timeout = 5
    # Retry forever. If kopf gave up on one namespace, it would stop watching all others too.
    settings.networking.error_backoffs = repeat(_RETRY_S)
    settings.watching.server_timeout = 60
    settings.watching.client_timeout = WATCH_MAX_S
    settings.watching.chunk_size = 500
    # COST: kopf keeps a task and the last event for each changed object until that task has been idle for this long.
    settings.queueing.idle_timeout = 0.01


class _Login(kopf.ConnectionInfo):
    """The kopf framework's Kubernetes API connection settings, with X.509 checks relaxed to accept older EKS clusters.

    Python 3.13's strict checks reject those clusters.
    """

    def as_ssl_context(self) -> ssl.SSLContext:
        """See kopf.ConnectionInfo."""
        context = super().as_ssl_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context


def log_in(**_: Any) -> kopf.ConnectionInfo:
    """Return the API server's address and TLS settings, as the official client loads them.

    In a pod the address is an IP address, so the watches do not depend on a DNS server that may be on a dead node.
    """
    found = connect().configuration
    return _Login(
        server=found.host,
        ca_path=found.ssl_ca_cert,
        insecure=not found.verify_ssl,
        certificate_path=found.cert_file,
        private_key_path=found.key_file,
    )


def _registry(kind: Kind, session: KopfSession, login: kopf.ConnectionInfo) -> kopf.OperatorRegistry:
    registry = kopf.OperatorRegistry()

    @kopf.on.login(registry=registry, id=kind.plural)
    async def open_session(**_: Any) -> kopf.AiohttpSession:
        return kopf.AiohttpSession(server=login.server, aiohttp_session=await session.open(login.as_ssl_context()))

    @kopf.on.event(kind.api_version, kind.plural, registry=registry)
    async def resource_changed(event: kopf.RawEvent, **_: Any) -> None:
        # Listed objects have no event type. The session gives them to the informer as one complete list.
        if event["type"] is not None:
            session.apply(Change(event["type"]), dict(event["object"]))

    return registry


async def watch(kind: Kind, informers: Sequence[Informer], *, restore_signals: Callable[[], None]) -> None:
    """Keep the informers of a custom resource kind current through kopf, until cancelled.

    kopf stops on some API errors, such as a deleted CRD, and it never watches a kind that its one discovery has missed. It
    also keeps running when its session is broken. In all these cases this function starts a new instance, with the current
    CA. The other kinds and all reconcilers keep running.
    `restore_signals` reinstalls the process's signal handlers, which each kopf instance replaces.
    """
    logging.getLogger("kopf._cogs.clients.watching").addFilter(_is_worth_logging)
    loop = asyncio.get_running_loop()
    # Unresponsive brokers can occupy all threads of the default executor.
    threads = ThreadPoolExecutor(1, f"watch-{kind.plural}")
    api = await loop.run_in_executor(threads, connect, threads)
    namespaces = [each.namespace for each in informers if each.namespace]
    discovery_s = _DISCOVERY_S
    while True:
        session, stop = KopfSession(api, kind, informers), asyncio.Event()
        settings = kopf.OperatorSettings()
        configure(settings)
        # kopf.operator() would cancel every other task of this process when it ends.
        tasks = await kopf.spawn_tasks(
            registry=_registry(kind, session, await loop.run_in_executor(threads, log_in)),
            settings=settings,
            standalone=True,
            clusterwide=not namespaces,
            namespaces=namespaces,
            stop_flag=stop,
        )
        restore_signals()
        tasks = [*tasks, asyncio.create_task(session.broken.wait())]
        try:
            await asyncio.wait(tasks, timeout=discovery_s, return_when=asyncio.FIRST_COMPLETED)
            if session.watcher_tasks:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            session.disconnect()
            stop.set()
            # After an error in one namespace, kopf leaves the watchers of the other namespaces running.
            await _cancel({*tasks, *session.watcher_tasks})
            await session.close()
        _LOG.warning("kopf is not watching %s; restarting it as soon as the API server serves that kind", kind.plural)
        discovery_s = _DISCOVERY_S if session.watcher_tasks else min(2 * discovery_s, _DISCOVERY_MAX_S)
        await _wait_until_served(api, kind)


async def _cancel(tasks: Collection[asyncio.Task[Any]]) -> None:
    for each in tasks:
        each.cancel()
    # kopf has already logged the errors of its tasks.
    await asyncio.wait({asyncio.gather(*tasks, return_exceptions=True)}, timeout=_STOP_S)


async def _wait_until_served(api: KubernetesClient, kind: Kind) -> None:
    while True:
        await asyncio.sleep(_RETRY_S)
        with suppress(KubeError):
            if await api.knows(kind):
                return


def _is_worth_logging(record: logging.LogRecord) -> bool:
    attempt = _ATTEMPT.match(record.getMessage())
    return attempt is None or int(attempt[1]) % _LOG_EVERY == 1
