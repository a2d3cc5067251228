"""Informers: in-memory caches of Kubernetes objects, filled by one list and then kept current by a watch.

kopf lists and watches the custom resources (`handlers`). `Informer.run` does so for all other kinds (decision 0009).

SAFETY: a stale cache is never trusted. Before the first complete list, and once a watch has been down for more than
BROKEN_MAX_S, readers get an error and decide nothing. TCP keepalive detects a silently dead connection within seconds
(platforms.kubernetes.api.client). Destructive steps also read their objects again.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final

from automq_operator import names
from automq_operator.kube import (
    APPLICATION_KINDS,
    ATTACHMENT,
    AUTOSCALER,
    CLUSTER,
    ENTITY_KINDS,
    NODE,
    VOLUME,
    Change,
    ForbiddenError,
    Kind,
    KubeApi,
    KubeError,
    Object,
    UnavailableError,
)
from automq_operator.observe.api.ownership import is_foreign, mark

BROKEN_MAX_S: Final = 10.0
_RETRY_S: Final = 1.0
_DEPARTED_S: Final = 300.0
_DEPARTED_MAX: Final = 10_000
_FIRST_S: Final = 15.0

_UNLABELLED: Final = frozenset({CLUSTER, VOLUME, ATTACHMENT, NODE, AUTOSCALER, *ENTITY_KINDS})
"""Kinds that the operator does not create, and so cannot select by its labels."""

Key = tuple[str, str]
OnChange = Callable[[Kind, Object, Object | None], None]
"""A change callback. It receives the kind, the object in its new or last state, and the cached object before the change."""


class Informer:
    """A cache of the Kubernetes objects of one kind, in one namespace or in all, that knows whether it is current."""

    def __init__(
        self, api: KubeApi, kind: Kind, namespace: str, selector: str, clock: Callable[[], float], on_change: OnChange
    ) -> None:
        self._api = api
        self._kind = kind
        self.namespace = namespace
        self._selector = selector
        self._clock = clock
        self._on_change = on_change
        self._objects: dict[Key, Object] = {}
        self._by_cluster: dict[Key, set[Key]] = {}
        self._departed: dict[Key, tuple[float, Object]] = {}
        """Recently deleted objects with the time of their deletion, oldest first."""
        self._broken_since: float | None = clock()
        self._why: Exception | str = "the first list has not finished"
        self._was_listed = False
        self._listed = asyncio.Event()
        """Set when the first list has succeeded or failed, or has kept a reader waiting for _FIRST_S."""

    async def run(self) -> None:
        """List and watch until cancelled. After an error, list again."""
        while True:
            try:
                found, version = await self._api.list_from(self._kind, self.namespace, self._selector)
                self.replace(found)
                del found  # COST: the list would keep a second copy of every unchanged object alive.
                while True:
                    began = self._clock()
                    async for change, obj in self._api.watch(self._kind, self.namespace, self._selector, version):
                        version = str(obj["metadata"]["resourceVersion"])
                        self.apply(change, obj)
                    # A proxy may end every watch at once, and without an error.
                    await asyncio.sleep(max(0.0, began + _RETRY_S - self._clock()))
            except KubeError as error:
                self.mark_failed(error)
            await asyncio.sleep(_RETRY_S)

    def replace(self, found: Sequence[Object]) -> None:
        """Replace the cached objects with a complete list, which makes the cache current."""
        present = {_key(each) for each in found}
        # Objects may have come and gone while no watch ran, so the record of deleted objects is no longer reliable.
        self._departed.clear()
        for key in [each for each in self._objects if each not in present]:
            self._remove(self._objects[key])
        for each in found:
            before = self._objects.get(_key(each))
            if before is None or before["metadata"]["resourceVersion"] != each["metadata"]["resourceVersion"]:
                self._put(each)
        self._was_listed = True
        self._listed.set()
        self.mark_connected()

    def apply(self, change: Change, obj: Object) -> None:
        """Update the cache from one watch event."""
        if change is Change.DELETED:
            self._remove(obj)
        elif change is not Change.BOOKMARK:
            self._put(obj)

    def mark_connected(self) -> None:
        """Record that changes are arriving again."""
        self._broken_since = None

    def mark_disconnected(self) -> None:
        """Record that no watch is running. The cache becomes stale BROKEN_MAX_S after the first such call."""
        if self._broken_since is None:
            self._broken_since = self._clock()
            self._why = "the API server does not respond"

    def mark_failed(self, error: KubeError) -> None:
        """Record that a list or a watch has failed."""
        self.mark_disconnected()
        self._why = error
        self._listed.set()

    def _put(self, obj: Object) -> None:
        obj["metadata"].pop("managedFields", None)
        key = _key(obj)
        before = self._objects.get(key)
        if before is not None:
            self._by_cluster[self._cluster(before)].discard(key)
        self._objects[key] = obj
        self._by_cluster.setdefault(self._cluster(obj), set()).add(key)
        self._departed.pop(key, None)
        self._on_change(self._kind, obj, before)

    def _remove(self, obj: Object) -> None:
        key = _key(obj)
        before = self._objects.pop(key, None)
        if before is not None:
            self._by_cluster[self._cluster(before)].discard(key)
        now = self._clock()
        expired = takewhile(lambda each: now - self._departed[each][0] >= _DEPARTED_S, self._departed)
        for each in {key, *expired}:
            self._departed.pop(each, None)
        if len(self._departed) < _DEPARTED_MAX:
            self._departed[key] = (now, obj)
        # A resource without finalizers is deleted without a change, so a comparison with `before` would find nothing new.
        is_unchanged_entity = self._kind in ENTITY_KINDS and self._cluster(before or obj) == self._cluster(obj)
        self._on_change(self._kind, obj, None if is_unchanged_entity else before)

    def _cluster(self, obj: Object) -> Key:
        if self._kind in ENTITY_KINDS:
            return names.cluster_named_by(obj)
        metadata = obj["metadata"]
        name = "" if is_foreign(self._kind, obj) else (metadata.get("labels") or {}).get(names.INSTANCE_LABEL, "")
        return str(metadata.get("namespace", "")), str(name)

    async def check(self) -> None:
        """Raise UnavailableError if the cache may be stale, or ForbiddenError if the operator may not read the objects."""
        if not self._listed.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(_FIRST_S):
                    await self._listed.wait()
            self._listed.set()
        broken_s = 0.0 if self._broken_since is None else self._clock() - self._broken_since
        if broken_s > BROKEN_MAX_S or not self._was_listed:
            kind = ForbiddenError if isinstance(self._why, ForbiddenError) else UnavailableError
            raise kind(f"{self._kind.plural} cannot be followed: {self._why}")

    def all(self) -> Iterator[Object]:
        """Return all cached objects."""
        return iter(list(self._objects.values()))

    def one(self, key: Key) -> Object | None:
        """Return the object with this namespace and name, or None."""
        return self._objects.get(key)

    def of(self, cluster: Key) -> Iterator[Object]:
        """Return the objects whose labels name this cluster."""
        return (self._objects[key] for key in sorted(self._by_cluster.get(cluster, ())))

    def departed(self, cluster: Key) -> Iterator[Object]:
        """Return the last state of the cluster's objects that were deleted in the last few minutes, oldest first."""
        return (obj for _, obj in self._departed.values() if self._cluster(obj) == cluster)


ExternalWatch = Callable[[Kind, Sequence[Informer]], Coroutine[None, None, None]]
"""Keeps the informers of one kind current until cancelled, in place of `Informer.run`."""


class Informers:
    """Serves the operator's reads of Kubernetes objects from caches, with one informer per kind and watched namespace.

    It implements snapshot.ObjectReader for a running operator.

    A kind's informers start on first use or with `follow`, and end with `stop`. `ended` is set if one of them crashes;
    the process must then restart.
    """

    def __init__(
        self,
        api: KubeApi,
        clock: Callable[[], float],
        namespaces: tuple[str, ...],
        on_change: OnChange,
        entity_namespaces: tuple[str, ...] = (),
        external: Mapping[Kind, ExternalWatch] | None = None,
    ) -> None:
        self._api = api
        self._clock = clock
        self._namespaces = namespaces
        self._entity_namespaces = entity_namespaces or namespaces
        self._on_change = on_change
        self._external = external or {}
        self._informers: dict[Kind, list[Informer]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self.ended = asyncio.Event()
        self.failure: BaseException | None = None

    async def all(self, kind: Kind) -> list[Object]:
        """See snapshot.ObjectReader. A forbidden namespace, such as a deleted one, contributes no objects."""
        found: list[Object] = []
        for each in self.follow(kind):
            with suppress(*((ForbiddenError,) if kind.is_namespaced else ())):
                await each.check()
                found += each.all()
        return found

    async def one(self, kind: Kind, namespace: str, name: str) -> Object | None:
        """See snapshot.ObjectReader."""
        found = (informer.one((namespace, name)) for informer in await self._checked(kind, namespace))
        return next((each for each in found if each is not None), None)

    async def of(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """See snapshot.ObjectReader."""
        return [obj for informer in await self._checked(kind, namespace) for obj in informer.of((namespace, name))]

    async def departed(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """See snapshot.ObjectReader."""
        return [
            obj for informer in await self._checked(kind, namespace) for obj in informer.departed((namespace, name))
        ]

    async def entities(self, kind: Kind, namespace: str, name: str) -> tuple[list[Object], set[str]]:
        """See snapshot.ObjectReader. An error in a namespace other than the cluster's only omits that namespace."""
        informers = await self._checked(kind, namespace)
        for each in [informer for informer in self.follow(kind) if informer not in informers]:
            with suppress(ForbiddenError, UnavailableError):
                await each.check()
                informers.append(each)
        return [obj for informer in informers for obj in informer.of((namespace, name))], {
            informer.namespace for informer in informers
        }

    def watches(self, namespace: str) -> bool:
        """See snapshot.ObjectReader."""
        return not self._namespaces or namespace in self._namespaces

    async def _checked(self, kind: Kind, namespace: str) -> list[Informer]:
        """Return the informers that cover this namespace, after checking them. Other namespaces do not matter."""
        informers = [each for each in self.follow(kind) if each.namespace in ("", namespace)]
        for each in informers:
            await each.check()
        return informers

    def follow(self, kind: Kind) -> list[Informer]:
        """Return the informers of a kind, and start them if they are not running yet."""
        informers = self._informers.get(kind)
        if informers is None:
            namespaces = self._entity_namespaces if kind in APPLICATION_KINDS else self._namespaces
            scopes = (namespaces or ("",)) if kind.is_namespaced else ("",)
            selector = "" if kind in _UNLABELLED else names.selector_text(mark(kind))
            informers = [Informer(self._api, kind, scope, selector, self._clock, self._on_change) for scope in scopes]
            self._informers[kind] = informers
            watches = (
                [self._external[kind](kind, informers)]
                if kind in self._external
                else [each.run() for each in informers]
            )
            for watch in watches:
                task = asyncio.create_task(watch, name=f"watch of {kind.plural}")
                task.add_done_callback(self._over)
                self._tasks.append(task)
        return informers

    def _over(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is not None:
            self.failure = task.exception()
            self.ended.set()

    async def stop(self) -> None:
        """Stop all informers."""
        for each in self._tasks:
            each.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


def _key(obj: Object) -> Key:
    return str(obj["metadata"].get("namespace", "")), str(obj["metadata"]["name"])
