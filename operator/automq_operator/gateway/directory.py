"""Finds the clusters of a namespace and the brokers that can serve each cluster's console."""

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Final

from automq_operator import kube, names
from automq_operator.broker_api import Trust
from automq_operator.kube import KubeApi, KubeError, Object

log = logging.getLogger("automq_operator.gateway.directory")

_BROKERS: Final = names.selector_text({k: v for k, v in names.selector("").items() if k != names.INSTANCE_LABEL})
_OWN: Final = names.selector_text({names.MANAGER_LABEL: names.FIELD_MANAGER})
_FRESH_S: Final = 5.0
_TRUSTED_S: Final = 60.0
"""Maximum age of a pod list in seconds.

SAFETY: Kubernetes reuses a deleted pod's IP address for other pods, which must not receive the visitors' passwords.
"""


class Directory:
    """A cache of the ready broker pods of each cluster. It lists pods only on demand, at most once in five seconds."""

    def __init__(self, api: KubeApi, namespace: str, now: Callable[[], float] = time.monotonic) -> None:
        self.namespace = namespace
        self._api = api
        self._now = now
        self._lock = asyncio.Lock()
        self._requested_at = self._listed_at = float("-inf")
        self._clusters: dict[str, list[str]] = {}
        self._trust: dict[tuple[str, str], Trust | None] = {}

    async def clusters(self) -> dict[str, list[str]] | None:
        """Return the addresses of each cluster's ready brokers, or None if no pod list succeeded in the last minute.

        The oldest pod comes first and stays first when brokers are added. That matters because a console session lives
        in one broker's memory.
        """
        # A slow API server delays only one request. Requests that arrive meanwhile use the cached list.
        if not (self._lock.locked() and self._is_trusted()):
            async with self._lock:
                if self._now() >= self._requested_at + _FRESH_S:
                    await self._list()
        return self._clusters if self._is_trusted() else None

    def trust_of(self, cluster: str, address: str) -> Trust | None:
        """Return what to verify at an address that `clusters` has just returned; None if that broker has no TLS."""
        return self._trust[cluster, address]

    def _is_trusted(self) -> bool:
        return self._now() < self._listed_at + _TRUSTED_S

    async def _list(self) -> None:
        try:
            pods = await self._api.list_all(kube.POD, self.namespace, _BROKERS)
            has_tls = any(names.internal_tls_of(each) is not names.InternalTls.OFF for each in pods)
            services = await self._api.list_all(kube.SERVICE, self.namespace, _OWN) if has_tls else []
            self._clusters, self._trust = _by_cluster(pods), _trust_by_address(pods, services)
            self._listed_at = self._now()
        except KubeError as error:
            log.warning("cannot list the pods or Services of %s: %s", self.namespace, error)
        self._requested_at = self._now()


def _by_cluster(pods: list[Object]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {names.cluster_of(pod): [] for pod in pods}
    for pod in sorted(pods, key=lambda each: (each["metadata"]["creationTimestamp"], each["metadata"]["name"])):
        if _serves(pod):
            found[names.cluster_of(pod)].append(pod["status"]["podIP"])
    return found


def _trust_by_address(pods: list[Object], services: list[Object]) -> dict[tuple[str, str], Trust | None]:
    annotations = {each["metadata"]["name"]: each["metadata"].get("annotations") or {} for each in services}
    found = {}
    for pod in filter(_serves, pods):
        cluster = names.cluster_of(pod)
        authorities = annotations.get(names.headless_service(cluster), {}).get(names.INTERNAL_CA, "")
        found[cluster, pod["status"]["podIP"]] = Trust.of(pod, authorities)
    return found


def _serves(pod: Object) -> bool:
    status = pod.get("status", {})
    is_ready = any(each["type"] == "Ready" and each["status"] == "True" for each in status.get("conditions", ()))
    return is_ready and bool(status.get("podIP")) and "deletionTimestamp" not in pod["metadata"]
