"""Asks other brokers whether a newer controller was elected, while this broker's copy of the metadata is stale.

The head names the controller, so a broker that alone has lost the bucket would otherwise stay with the old controller,
or in its own term.

SAFETY: a broker only reports a controller that it has read from a head. A higher epoch therefore proves that the head
has moved beyond everything that this process built on: its own PUT in flight has already succeeded or never will.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from random import Random
from typing import Any

from automq_broker.controller.active.leadership import ControllerLeadership
from automq_broker.controller.channel import ControllerLink
from automq_broker.controller.config import ClusterConfig, Identity, KnownController
from automq_broker.controller.log.image import MetadataImage
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import Clock, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20005_describe_nodes import DescribeNodesRequest

_log = logging.getLogger("automq_broker.controller.hearsay")

_MAY_ANSWER = (NodeStatus.ACTIVE, NodeStatus.FENCED, NodeStatus.RECOVERING)


class LeaderDiscovery:
    """Asks other brokers whether a newer controller was elected, while this broker's copy of the metadata is stale.

    COST: while the local metadata is stale, it sends one DescribeNodes request per watch interval.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        identity: Identity,
        image: MetadataImage,
        link: ControllerLink,
        leadership: ControllerLeadership,
        config: ClusterConfig,
        rng: Random,
    ) -> None:
        self._clock = clock
        self._identity = identity
        self._image = image
        self._link = link
        self._leadership = leadership
        self._config = config
        self._rng = rng

    async def interrupts(self, work: Callable[[], Coroutine[Any, Any, None]], is_loading: Callable[[], bool]) -> bool:
        """Run `work`; cancel it, follow the new controller and return True if a peer knows one. Return False if `work`
        finishes.

        A metadata load is not cancelled: it stays valid under the next controller, and may take longer than each term.
        """
        worker = asyncio.current_task()
        assert worker is not None
        querying = asyncio.get_running_loop().create_task(self._interrupt(worker, is_loading), name="who leads")
        try:
            await work()
        except asyncio.CancelledError:
            if not querying.done() or querying.cancelled() or worker.uncancel():
                raise
            # ORDER: only after the term has ended, or it would respond with its successor's epoch.
            self._follow(querying.result())
            return True
        finally:
            querying.cancel()
        return False

    def _follow(self, later: KnownController) -> None:
        """Switch to a newer controller. The image has only confirmed commits, so it continues without the bucket."""
        _log.info("another broker knows a later controller: %s", later)
        self._leadership.yield_to(later)
        self._link.learn(later.epoch, later.endpoint)

    async def _interrupt(self, worker: "asyncio.Task[Any]", is_loading: Callable[[], bool]) -> KnownController:
        later = await self._query_peers()
        while is_loading():
            self._follow(later)
            later = await self._query_peers()
        worker.cancel(str(later))  # the reason given to callers that wait for a commit
        return later

    async def _query_peers(self) -> KnownController:
        overdue_s = self._config.control.renew_interval_s + self._config.grace_s
        seq, moved_at = self._image.seq, self._clock.monotonic()
        unqueried: list[str] = []
        while True:
            await asyncio.sleep(self._config.control.watch_interval_s)
            if self._image.seq != seq:
                seq, moved_at, unqueried = self._image.seq, self._clock.monotonic(), []
            elif self._clock.monotonic() - moved_at >= overdue_s:
                unqueried = unqueried or self.others()
                if unqueried and (later := await self._later_controller(unqueried.pop())) is not None:
                    return later

    def others(self) -> list[str]:
        """Return the endpoints of the other brokers in random order."""
        endpoints = [
            node.address(self._identity.listener)
            for node in self._image.state.nodes.values()
            if node.node_id != self._identity.node_id and node.status in _MAY_ANSWER
        ]
        found = [each for each in endpoints if each is not None]
        self._rng.shuffle(found)
        return found

    async def _later_controller(self, endpoint: str) -> KnownController | None:
        request = DescribeNodesRequest(controller_epoch=self._link.epoch)
        try:
            reported = await self._link.call_other(endpoint, request, self._config.grace_s)
        except (PeerUnavailable, PeerDenied):
            return None
        # The winner of an election learns of its win from the bucket's response.
        if not reported.controller_endpoint or reported.controller_id == self._identity.node_id:
            return None
        if reported.controller_epoch <= self._link.epoch:
            return None
        return KnownController(NodeId(reported.controller_id), reported.controller_endpoint, reported.controller_epoch)
