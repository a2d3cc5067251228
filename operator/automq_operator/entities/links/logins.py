"""Copies the logins of AutoMQLinks from the users' Secrets into the cluster's internal Secret.

Every broker has always mounted that Secret, and looks for logins beside its admin token. So a link changes neither the
pod template nor the config file, and restarts no broker. The kubelet delivers a changed login as files.

A link without a login gets an empty file. The keys thus record which links have had a resource, also after that resource
is gone.
"""

from collections.abc import Mapping
from typing import Final

from automq_operator import kube, names
from automq_operator.kube import ForbiddenError, InvalidError, KubeApi, NotFoundError, Object
from automq_operator.observe.api.snapshot import SharedCaches

Files = Mapping[str, str]
"""The files of one login by name, in base64."""

_BYTES_MAX: Final = 512 * 1024
"""Maximum size of all logins in base64. A Secret holds 1 MiB, and the rotation of its other keys must never fail."""
_KEY_MAX: Final = 253


class LoginError(Exception):
    """Raised when a link's login cannot be read or stored. `reason` is the reason for the Ready condition."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class LinkLogins:
    """The logins in one cluster's internal Secret. All methods may raise KubeError."""

    def __init__(self, api: KubeApi, shared: SharedCaches, namespace: str, cluster: str) -> None:
        self._api = api
        self._shared = shared
        self._namespace = namespace
        self._cluster = cluster

    async def links(self) -> set[str]:
        """Return the names of the links that have a login here."""
        secret = await self._shared.internal_secret(self._namespace, self._cluster)
        return {link for key in _data(secret) if (link := _link_of(key))}

    async def copy(self, link: str, secret_name: str | None) -> None:
        """Make the link's login equal to this Secret. Raises LoginError, and then keeps the previous copy."""
        await self._store(link, await self._read(secret_name) if secret_name else {names.LOGIN_KEY: ""})

    async def remove(self, link: str) -> None:
        """Remove the link's login. Raises LoginError."""
        await self._store(link, {})

    async def _read(self, name: str) -> Files:
        try:
            files = _data(await self._api.get(kube.SECRET, self._namespace, name))
        except NotFoundError:
            raise LoginError("SecretMissing", f"there is no Secret {name} in namespace {self._namespace}") from None
        if not files.get(names.LOGIN_KEY):
            raise LoginError(
                "SecretMissing", f"Secret {name} needs the key {names.LOGIN_KEY}, with the client settings"
            )
        return files

    async def _store(self, link: str, files: Files) -> None:
        name = names.internal_secret(self._cluster)
        secret = await self._shared.internal_secret(self._namespace, self._cluster)
        if secret is None:
            raise LoginError("SecretMissing", f"the cluster's Secret {name} does not exist yet")
        own = {f"{names.login(link)}.{file}": content for file, content in files.items()}
        data = {key: content for key, content in _data(secret).items() if _link_of(key) != link} | own
        if data == _data(secret):
            return
        if own and sum(len(content) for key, content in data.items() if _link_of(key)) > _BYTES_MAX:
            limit = _BYTES_MAX * 3 // 4 // 1024
            raise LoginError("SecretRefused", f"the logins of all links together may have at most {limit} KiB")
        if any(len(key) > _KEY_MAX for key in own):
            raise LoginError("SecretRefused", "the name of a key in the Secret is too long")
        tests = [
            {"op": "test", "path": f"/metadata/{key}", "value": secret["metadata"][key]}
            for key in ("uid", "resourceVersion")
        ]
        change = {"op": "add", "path": "/data", "value": data}
        try:
            await self._api.patch(kube.SECRET, self._namespace, name, [*tests, change])
        except (ForbiddenError, InvalidError) as error:
            raise LoginError("SecretRefused", f"the login cannot be written to Secret {name}: {error}") from error
        finally:
            self._shared.expire_secret(self._namespace, self._cluster)


def _data(secret: Object | None) -> dict[str, str]:
    return dict((secret or {}).get("data") or {})


def _link_of(key: str) -> str:
    """Return the link that a key of the internal Secret belongs to, or ""."""
    return key.removeprefix(names.LOGIN_PREFIX).partition(".")[0] if key.startswith(names.LOGIN_PREFIX) else ""
