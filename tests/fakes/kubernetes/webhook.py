"""A hanging admission webhook in front of the in-memory API server, for tests on virtual time."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from automq_operator.kube import Kind, KubeError, Object, UnavailableError
from fakes.kubernetes.api import FakeKubeApi


@dataclass(frozen=True, slots=True)
class Webhook:
    """A hanging webhook.

    `selects` receives "verb Kind[/part] name". Without an error the call passes after the wait (failurePolicy Ignore).
    """

    selects: Callable[[str], object]
    seconds: float = 10.0
    error: type[KubeError] | None = UnavailableError


class FakeWebhookApi(FakeKubeApi):
    """A fake API server behind webhooks. As on Kubernetes 1.34, access reviews pass through admission like writes."""

    webhook: Webhook | None = None

    async def _admit(self, call: str) -> None:
        if (webhook := self.webhook) is not None and webhook.selects(call):
            await asyncio.sleep(webhook.seconds)
            if webhook.error is not None:
                raise webhook.error("failed calling webhook")

    async def create(self, kind: Kind, obj: Object) -> Object:
        await self._admit(f"create {kind.kind} {obj['metadata'].get('name', '')}")
        return await super().create(kind, obj)

    async def apply(self, kind: Kind, obj: Object) -> Object:
        await self._admit(f"apply {kind.kind} {obj['metadata']['name']}")
        return await super().apply(kind, obj)

    async def replace(self, kind: Kind, obj: Object) -> Object:
        await self._admit(f"replace {kind.kind} {obj['metadata']['name']}")
        return await super().replace(kind, obj)

    async def patch(self, kind: Kind, namespace: str, name: str, operations: list[Object], part: str = "") -> Object:
        await self._admit(f"patch {kind.kind}{part and '/'}{part} {name}")
        return await super().patch(kind, namespace, name, operations, part)

    async def delete(self, kind: Kind, namespace: str, name: str, *rest: Any) -> None:
        await self._admit(f"delete {kind.kind} {name}")
        await super().delete(kind, namespace, name, *rest)

    async def may(self, verb: str, kind: Kind, namespace: str = "", part: str = "") -> bool:
        await self._admit("create SelfSubjectAccessReview ")
        return await super().may(verb, kind, namespace, part)
