"""A cluster in namespace shop, application namespaces beside it, and the reconcilers of their topics and users."""

import asyncio
import base64
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from automq_broker.metadata import keyspaces
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import AclAuthorizer, Kind, Operation, Resource
from automq_broker.security.credentials import Credentials
from automq_operator import kube, names
from automq_operator.entities.reconciler import EntityReconciler
from automq_operator.entities.topics.reconciler import TopicReconciler
from automq_operator.entities.users.reconciler import UserReconciler
from automq_operator.kube import Object
from automq_operator.observe.api.informers import Informers
from automq_operator.observe.api.snapshot import SharedCaches
from automq_operator.platforms.kubernetes.reconcilers import EntityReconcilers
from fakes.kubernetes.api import copied
from fakes.kubernetes.entities import EntityFixture
from fakes.kubernetes.world import Brokers, KubeWorld

CLOSED = {
    "listeners": [
        {"name": "secure", "tls": True, "authentication": ["ScramSha512"]},
        {"name": "mutual", "port": 9093, "tls": True, "clientAuthentication": "Tls"},
    ],
    "security": {"tls": {"generated": {}}, "authorization": {"superUsers": ["web-root", "CN=web-ops"]}},
}


def entry(namespace: str, **more: Any) -> Object:
    """An item of applicationNamespaces in which every prefix is the namespace's name and a hyphen."""
    kinds = ("user", "topic", "group", "transactionalId")
    return {"name": namespace, **{f"{each}Prefixes": [f"{namespace}-"] for each in kinds}, **more}


class Teams:
    """A cluster with application namespaces. Resources are named namespace/name."""

    def __init__(self, *entries: Object, world: KubeWorld | None = None) -> None:
        cluster = EntityFixture(UserReconciler, world, **CLOSED)
        self.world, self.meta, self.api = cluster.world, cluster.meta, cluster.world.api
        self.allow(*entries)

    def allow(self, *entries: Object) -> None:
        """Set the cluster's applicationNamespaces."""
        cluster = copied(self.world.resource)
        cluster["spec"]["applicationNamespaces"] = list(entries)
        self.api.put(cluster)

    def apply(self, kind: kube.Kind, title: str, cluster_namespace: str = "shop", **spec: Any) -> None:
        """Create a resource, or replace its spec."""
        namespace, name = title.split("/")
        labels = {names.CLUSTER_LABEL: "orders", names.CLUSTER_NAMESPACE_LABEL: cluster_namespace}
        new = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name, "namespace": namespace}}
        resource = copied(self.find(kind, title) or new)
        resource["metadata"]["labels"] = labels
        self.api.put(resource | {"spec": spec})

    def find(self, kind: kube.Kind, title: str) -> Object | None:
        """The stored object."""
        return self.api.objects.get((kind.kind, *title.split("/")))

    def ready(self, kind: kube.Kind, title: str) -> tuple[str, str]:
        """Return the reason and message of the Ready condition."""
        (found,) = self.find(kind, title)["status"]["conditions"]
        return found["reason"], found["message"]

    def secret(self, title: str) -> dict[str, str]:
        """The Secret's data; empty if there is no Secret."""
        found = self.find(kube.SECRET, title) or {"data": {}}
        return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}

    def stored(self, table: str) -> dict[str, str]:
        """Return one of the brokers' user tables."""
        return dict(self.meta.state.configs(ResourceType.BROKER, table))

    def logs_in(self, user: str, password: str) -> bool:
        """Whether brokers accept the password."""
        return Credentials(self.stored(keyspaces.SCRAM_CREDENTIALS.name), b"").is_password(user, password)

    def may(self, user: str, operation: Operation, topic: str) -> bool:
        """Whether the brokers' ACLs allow the operation."""
        rules = AclAuthorizer(lambda: self.stored(keyspaces.ACLS.name), frozenset(), allows_by_default=False)
        return rules.allows(f"User:{user}", "10.0.0.1", operation, Resource(Kind.TOPIC, topic))

    @asynccontextmanager
    async def operator(self, watched: tuple[str, ...] = (), applications: tuple[str, ...] = ()) -> AsyncIterator[None]:
        """The reconcilers of topics and users, woken by watches as in the operator's process."""

        def make(reconciler_type: type[EntityReconciler], namespace: str, cluster: str) -> EntityReconciler:
            return reconciler_type(
                api=self.api,
                shared=shared,
                namespace=namespace,
                cluster=cluster,
                connect=lambda addresses, _: Brokers(self.world, tuple(addresses)),
                now=lambda: self.api.now,
                random=os.urandom,
            )

        def reported(*change: Any) -> None:
            for each in workers:
                each.on_change(*change)

        workers = [EntityReconcilers(each.kind, partial(make, each)) for each in (TopicReconciler, UserReconciler)]
        views = Informers(self.api, lambda: self.api.now, watched, reported, (*watched, *applications))
        shared = SharedCaches(self.api, lambda: self.api.now, views)
        for kind in (kube.CLUSTER, *kube.ENTITY_KINDS):
            views.follow(kind)
        await self.live()
        yield
        for each in workers:
            await each.stop()
        await views.stop()

    async def live(self, seconds: int = 2) -> None:
        """Let time pass for the operator."""
        for _ in range(seconds):
            await self.api.announce()
            await asyncio.sleep(1.0)
            self.api.now += 1
