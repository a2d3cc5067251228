"""A fake API server that enforces RBAC for the operator: the rules of a ClusterRole, and those of Roles while they exist."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from automq_operator.kube import Change, ForbiddenError, Kind, Object
from fakes.kubernetes.api import FakeKubeApi


@dataclass(slots=True)
class FakeRbacApi(FakeKubeApi):
    """A fake API server with RBAC. As in Kubernetes, an open watch outlasts the permission for it."""

    everywhere: list[Object] = field(default_factory=list)
    """Rules of the ClusterRole."""
    roles: dict[str, list[Object]] = field(default_factory=dict)
    """Rules by namespace."""

    def _allows(self, verb: str, kind: Kind, namespace: str, part: str = "") -> bool:
        resource = f"{kind.plural}/{part}" if part else kind.plural
        return any(
            kind.group in each["apiGroups"] and resource in each["resources"] and verb in each["verbs"]
            for each in (*self.everywhere, *self.roles.get(namespace, ()))
        )

    def _check(self, verb: str, kind: Kind, namespace: str, part: str = "") -> None:
        if not self._allows(verb, kind, namespace, part):
            raise ForbiddenError(f"{kind.plural} is forbidden: cannot {verb} in namespace {namespace!r}")

    async def may(self, verb: str, kind: Kind, namespace: str = "", part: str = "") -> bool:
        return self._allows(verb, kind, namespace, part)

    async def list_all(self, kind: Kind, namespace: str = "", selector: str = "", fields: str = "") -> list[Object]:
        self._check("list", kind, namespace)
        return await FakeKubeApi.list_all(self, kind, namespace, selector, fields)

    def watch(self, kind: Kind, namespace: str, selector: str, version: str) -> AsyncIterator[tuple[Change, Object]]:
        self._check("watch", kind, namespace)
        return FakeKubeApi.watch(self, kind, namespace, selector, version)

    async def get(self, kind: Kind, namespace: str, name: str) -> Object:
        self._check("get", kind, namespace)
        return await FakeKubeApi.get(self, kind, namespace, name)

    async def create(self, kind: Kind, obj: Object) -> Object:
        self._check("create", kind, obj["metadata"].get("namespace", ""))
        return await FakeKubeApi.create(self, kind, obj)

    async def apply(self, kind: Kind, obj: Object) -> Object:
        self._check("patch", kind, obj["metadata"].get("namespace", ""))
        return await FakeKubeApi.apply(self, kind, obj)

    async def patch(self, kind: Kind, namespace: str, name: str, operations: list[Object], part: str = "") -> Object:
        self._check("patch", kind, namespace, part)
        return await FakeKubeApi.patch(self, kind, namespace, name, operations, part)

    async def delete(self, kind: Kind, namespace: str, name: str, uid: str, grace_s: int | None = None) -> None:
        self._check("delete", kind, namespace)
        await FakeKubeApi.delete(self, kind, namespace, name, uid, grace_s)

    def end_namespace(self, name: str) -> None:
        """Delete the namespace. Its Role is deleted at once, because it has no finalizer."""
        self.roles.pop(name, None)
        FakeKubeApi.end_namespace(self, name)
