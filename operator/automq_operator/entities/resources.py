"""Reads a cluster's AutoMQTopics or AutoMQUsers, and writes their statuses, finalizers and Events."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Final, TypeVar

from automq_operator import names
from automq_operator.act.write_scheduler import WriteScheduler
from automq_operator.entities.conditions import ReadyCondition
from automq_operator.kube import (
    ConflictError,
    ForbiddenError,
    InvalidError,
    Kind,
    KubeApi,
    KubeError,
    NotFoundError,
    Object,
    UnavailableError,
)
from automq_operator.observe.api.snapshot import SharedCaches
from automq_operator.report.conditions import ConditionValue, merged
from automq_operator.report.events import Outbox, event
from automq_operator.status import stamp

T = TypeVar("T")
_LOG: Final = logging.getLogger("automq_operator")
_AT_ONCE: Final = 8
_YIELD_EVERY: Final = 50
_EVENTS_MAX: Final = 50
"""Maximum Events in one reconcile. Events are for people to read, and each one costs a write."""


class EntityResources:
    """Read and write access to one cluster's AutoMQTopics or AutoMQUsers.

    Only changes are written, and reads return this process's writes before the watch delivers them.
    """

    def __init__(
        self, api: KubeApi, shared: SharedCaches, kind: Kind, namespace: str, cluster: str, now: Callable[[], float]
    ) -> None:
        self._api = api
        self._shared = shared
        self._kind = kind
        self._namespace = namespace
        self._cluster = cluster
        self._now = now
        self._outbox = Outbox(api)
        self.scheduler = WriteScheduler(shared.clock)
        self._written: dict[str, tuple[set[str], Object]] = {}
        """By uid: the resourceVersions that our writes have superseded, and the object after the last write."""
        self._refused: set[tuple[str, str]] = set()
        """The uid and subresource of each refused write that was already reported."""
        self.retry_error: KubeError | None = None
        """An error that left work on a single resource undone in this reconcile, so that a retry should follow soon."""
        self._read: set[str] = set()

    def unread(self, namespaces: Iterable[str]) -> list[str]:
        """Return the namespaces, out of these, that the last call of `all` could not read."""
        return [] if "" in self._read else sorted(set(namespaces) - self._read)

    async def all(self) -> list[Object]:
        """Return the latest known version of each resource. Raises KubeError."""
        self.retry_error = None
        self.scheduler.begin_round()
        found, self._read = await self._shared.views.entities(self._kind, self._namespace, self._cluster)
        uids = {each["metadata"]["uid"] for each in found}
        self._written = {uid: each for uid, each in self._written.items() if uid in uids}
        self._refused = {each for each in self._refused if each[0] in uids}
        return [self._newest(each) for each in found]

    def _newest(self, seen: Object) -> Object:
        past, latest = self._written.get(seen["metadata"]["uid"], (set(), seen))
        return dict(latest if seen["metadata"]["resourceVersion"] in past else seen)

    async def hold(self, resource: Object, finalizer: str, *, is_held: bool) -> bool:
        """Add or remove the finalizer. Return whether the resource is now in the requested state."""
        before = list(resource["metadata"].get("finalizers") or ())
        after = [each for each in before if each != finalizer] + [finalizer] * is_held
        if sorted(after) == sorted(before):
            return True
        return await self._patch(resource, {"op": "add", "path": "/metadata/finalizers", "value": after})

    def condition(self, resource: Object, verdict: ReadyCondition) -> list[dict[str, Any]]:
        """Return the resource's conditions with Ready set from the verdict."""
        before = list((resource.get("status") or {}).get("conditions") or ())
        generation = int(resource["metadata"].get("generation", 0))
        reported = ConditionValue("Ready", verdict.is_ready, verdict.reason, verdict.message)
        return merged([reported], before, generation, stamp(self._now()))

    def has_current_status(self, resource: Object) -> bool:
        """Whether the resource has a condition for its current generation."""
        conditions = (resource.get("status") or {}).get("conditions") or ()
        return any(each.get("observedGeneration") == resource["metadata"].get("generation", 0) for each in conditions)

    async def set_status(self, resource: Object, status: Object) -> None:
        """Write the status if it differs. A resource that has changed meanwhile gets its status in the next reconcile."""
        if (resource.get("status") or {}) != status:
            await self._patch(resource, {"op": "add", "path": "/status", "value": status}, "status")

    async def announce(self, events: Iterable[tuple[Object, str, str, bool]]) -> None:
        """Post Events, each given as the resource, the reason, the message, and whether it is a Warning."""
        await self._outbox.post(
            event(self._kind, resource, reason, note, self._now(), is_bad=is_bad)
            for resource, reason, note, is_bad in list(events)[:_EVENTS_MAX]
        )

    async def _patch(self, resource: Object, change: Object, part: str = "") -> bool:
        metadata = resource["metadata"]
        uid, version = metadata["uid"], metadata["resourceVersion"]
        tests = [
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "test", "path": "/metadata/resourceVersion", "value": version},
        ]
        namespace, name = metadata["namespace"], metadata["name"]
        try:
            with self.scheduler.take(change["path"], uid):
                latest = await self._api.patch(self._kind, namespace, name, [*tests, change], part)
        except (ConflictError, NotFoundError):
            return False
        except UnavailableError as error:
            self.retry_error = error
            return False
        except (ForbiddenError, InvalidError) as error:
            await self._report_refusal(resource, part, error)
            return False
        self._refused.discard((uid, part))
        past, _ = self._written.get(uid, (set(), latest))
        self._written[uid] = past | {version}, latest
        resource.clear()
        resource.update(latest)
        return True

    async def _report_refusal(self, resource: Object, part: str, error: KubeError) -> None:
        """Report a refused write once.

        An admission policy may refuse a single resource, which must not block the others.
        """
        metadata = resource["metadata"]
        if (metadata["uid"], part) not in self._refused:
            self._refused.add((metadata["uid"], part))
            note = f"its {part or 'finalizers'} cannot be written: {error}"
            title = title_of(resource)
            _LOG.warning("%s/%s: %s %s: %s", self._namespace, self._cluster, self._kind.kind, title, note)
            await self.announce([(resource, "WriteRefused", note, True)])


def is_from_application_namespace(resource: Object) -> bool:
    """Whether the resource is in another namespace than its cluster."""
    return bool(resource["metadata"]["namespace"] != names.cluster_named_by(resource)[0])


def title_of(resource: Object) -> str:
    """Return the resource's name for messages, with its namespace unless that is the cluster's."""
    metadata = resource["metadata"]
    return f"{metadata['namespace']}/" * is_from_application_namespace(resource) + str(metadata["name"])


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate in order and yield to the event loop regularly, because parsing thousands of resources takes a second."""
    for count, item in enumerate(items, 1):
        yield item
        if count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)


async def each_of(items: Iterable[T], work: Callable[[T], Awaitable[object]]) -> None:
    """Run `work` on each item with limited concurrency, so that thousands of writes do not overload the API server.

    The first error cancels the rest. Work that continued into the next reconcile would write outdated results.
    """
    waiting = iter(items)

    async def drain_items() -> None:
        for item in waiting:
            await work(item)
            # Most work never suspends, and failovers, the Lease and the health check share this event loop.
            await asyncio.sleep(0)

    tasks = [asyncio.create_task(drain_items()) for _ in range(_AT_ONCE)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
