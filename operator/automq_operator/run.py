"""Implements `automq-operator run`: waits to be elected leader, then starts watching and reconciling resources.

Losing the Lease ends the process.
"""

import asyncio
import logging
import os
import signal
import time
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from automq_broker.contract.dynamic_configs import DYNAMIC_CONFIGS

from automq_operator import health
from automq_operator.act.connect import Connect
from automq_operator.act.lease import Lease, LeaseLostError
from automq_operator.broker_api import BrokerApi
from automq_operator.entities.links.reconciler import LinkReconciler
from automq_operator.entities.reconciler import EntityReconciler
from automq_operator.entities.topics.reconciler import TopicReconciler
from automq_operator.entities.users.reconciler import UserReconciler
from automq_operator.handlers import watch
from automq_operator.kube import CLUSTER, ENTITY_KINDS, Kind, KubeApi, KubeError, Object
from automq_operator.manifests.cluster import Installation
from automq_operator.observe.api.informers import Informers
from automq_operator.observe.api.snapshot import SharedCaches
from automq_operator.platforms.kubernetes.api.broker_polls import PollingBrokerApi, open_session
from automq_operator.platforms.kubernetes.api.client import connect
from automq_operator.platforms.kubernetes.api.ec2 import Ec2
from automq_operator.platforms.kubernetes.platform import KubernetesPlatform
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from automq_operator.platforms.kubernetes.reconcilers import EntityReconcilers, Reconcilers
from automq_operator.platforms.kubernetes.workers import Workers
from automq_operator.report import metrics
from automq_operator.settings import Settings

_LOG = logging.getLogger("automq_operator")
_DEFINED_S = 3.0
_LATE_S = 60.0
_THREADS = 64
_LEASE_THREADS = 4


def platform_of(
    settings: Settings, api: KubeApi, shared: SharedCaches, namespace: str, name: str, brokers: Connect = BrokerApi
) -> KubernetesPlatform:
    """Create the platform for one cluster on a real API server."""
    return KubernetesPlatform(
        api=api,
        shared=shared,
        namespace=namespace,
        name=name,
        installation=Installation(
            image_repository=settings.image_repository,
            version=settings.version,
            namespace=settings.namespace,
            tables_image=settings.default_tables_image,
            adopter_priority_class=settings.adopter_priority_class,
            monitoring_labels=settings.monitoring_labels,
            dynamic_configs=DYNAMIC_CONFIGS,
            is_ipv6=":" in os.environ.get("KUBERNETES_SERVICE_HOST", ""),
        ),
        connect=brokers,
        now=time.time,
        provider=Ec2(),
    )


async def run(settings: Settings) -> int:
    """Run the operator. Return the exit code: 0 after a signal, 1 otherwise."""
    api = connect()
    # Every call blocks a thread. The unresponsive brokers of one cluster must not use up the threads of the others.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(_THREADS, "call"))
    # Topic and user writes (eight for each cluster and kind) may hang, and must not use up the threads that failovers
    # need.
    entities_api = connect(ThreadPoolExecutor(_THREADS, "entity"))
    polls = open_session()
    stop = asyncio.Event()

    def handle_signals() -> None:
        for each in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(each, stop.set)

    handle_signals()

    def make(namespace: str, name: str) -> Reconciler:
        platform = platform_of(settings, api, shared, namespace, name, partial(PollingBrokerApi, polls))
        return Reconciler(platform, api, now=time.time, interval_s=settings.interval_seconds)

    def make_entity_reconciler(reconciler_type: type[EntityReconciler], namespace: str, name: str) -> EntityReconciler:
        return reconciler_type(
            api=entities_api,
            shared=shared,
            namespace=namespace,
            cluster=name,
            connect=BrokerApi,
            now=time.time,
            random=os.urandom,
        )

    def on_change(kind: Kind, obj: Object, before: Object | None) -> None:
        for each in workers:
            each.on_change(kind, obj, before)

    reconcilers = Reconcilers(make)
    entity_reconcilers = [
        EntityReconcilers(each.kind, partial(make_entity_reconciler, each))
        for each in (TopicReconciler, UserReconciler, LinkReconciler)
    ]
    workers: tuple[Workers[Any], ...] = (reconcilers, *entity_reconcilers)
    metrics.QUEUE.set_function(reconcilers.queue)
    by_kopf = dict.fromkeys((CLUSTER, *ENTITY_KINDS), partial(watch, restore_signals=handle_signals))
    views = Informers(api, time.monotonic, settings.namespaces, on_change, settings.entity_namespaces, by_kopf)
    shared = SharedCaches(api, time.monotonic, views)
    server = health.serve(settings.port, health.loop_check(asyncio.get_running_loop()))
    # The Lease has its own threads, because hundreds of unresponsive brokers can occupy all others.
    own = connect(ThreadPoolExecutor(_LEASE_THREADS, "lease"))
    lease = Lease(own, settings.namespace, settings.identity, time.monotonic, time.time)
    try:
        if not await _first(_defined(api), stop) or not await _first(lease.acquire(), stop):
            return 0
        return await _lead(LeaderWork(workers, views), api, lease, stop)
    finally:
        server.shutdown()
        await polls.close()


async def _defined(api: KubeApi) -> None:
    """Wait until the AutoMQCluster CRD is installed."""
    has_warned = False
    while not await _knows(api, CLUSTER):
        if not has_warned:
            _LOG.warning("waiting for the AutoMQCluster CRD to be installed (crds/automqclusters.yaml)")
            has_warned = True
        await asyncio.sleep(_DEFINED_S)


async def _knows(api: KubeApi, kind: Kind) -> bool:
    try:
        return await api.knows(kind)
    except KubeError:
        return False


async def _first(work: Coroutine[None, None, None], stop: asyncio.Event) -> bool:
    """Run `work` until it finishes or `stop` is set. Return whether it finished."""
    task, stopped = asyncio.create_task(work, name="lease"), asyncio.create_task(stop.wait(), name="stop")
    await asyncio.wait({task, stopped}, return_when=asyncio.FIRST_COMPLETED)
    is_done = task.done()
    for each in (task, stopped):
        each.cancel()
    await asyncio.gather(task, stopped, return_exceptions=True)
    return is_done


@dataclass(frozen=True, slots=True)
class LeaderWork:
    """Starts and stops the watches and reconcilers that run while this operator process holds the leader election Lease."""

    workers: tuple[Workers[Any], ...]
    views: Informers

    async def follow(self, api: KubeApi) -> None:
        """Start watching each entity kind once its CRD exists. An older installation may lack some of them."""
        unknown = set(ENTITY_KINDS)
        while unknown:
            for each in [kind for kind in unknown if await _knows(api, kind)]:
                self.views.follow(each)
                unknown.remove(each)
            await asyncio.sleep(_LATE_S)

    async def stop(self) -> None:
        """Stop all reconcilers and watches."""
        await asyncio.gather(*(each.stop() for each in self.workers))
        await self.views.stop()


async def _lead(work: LeaderWork, api: KubeApi, lease: Lease, stop: asyncio.Event) -> int:
    """Work until a signal, a crash or the loss of the Lease. Only the Lease holder runs kopf (decision 0009)."""
    metrics.LEADER.set(1)
    _LOG.info("this operator holds the Lease")
    work.views.follow(CLUSTER)
    following = asyncio.create_task(work.follow(api), name="entities")
    holding = asyncio.create_task(lease.hold(), name="lease")
    ends: list[asyncio.Task[Any]] = [
        holding,
        asyncio.create_task(stop.wait(), name="stop"),
        asyncio.create_task(work.views.ended.wait(), name="watches"),
        *(asyncio.create_task(each.ended.wait(), name="work") for each in work.workers),
    ]
    await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
    is_requested = stop.is_set()
    is_lost = holding.done() and isinstance(holding.exception(), LeaseLostError)
    # ORDER: all work stops before another operator may start.
    following.cancel()
    await work.stop()
    for each in ends:
        each.cancel()
    results = await asyncio.gather(*ends, return_exceptions=True)
    if not is_lost:
        try:
            await lease.release()
        except KubeError as error:
            _LOG.warning("cannot release the Lease, so it will expire instead: %s", error)
    for failure in (work.views.failure, *(each.failure for each in work.workers), *results):
        if isinstance(failure, Exception):
            _LOG.error("ended", exc_info=failure)
    return 0 if is_requested else 1
