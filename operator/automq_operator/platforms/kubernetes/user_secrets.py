"""Secrets of AutoMQUsers: passwords that the operator makes or is given, and what clients connect with.

SAFETY: only a Secret that belongs to the resource is written; another one of its name is not ours. Secrets cannot be
followed, since the operator may not list them: each is read again after some minutes, and when its resource changes.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Final

from cryptography import x509

from automq_operator import kube, names
from automq_operator.kube import KubeApi, NotFoundError, Object
from automq_operator.shapes.client_secret import CERTIFICATE, OPTIONAL_KEYS, PASSWORD, USERNAME

_MAX_AGE_S: Final = 300.0
_LETTERS: Final = "abcdefghijkmnopqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789"
"""Without those that look like others, and without any that a shell or a file of settings takes for something else."""
_LENGTH: Final = 32


class NotOursError(Exception):
    """The message says whose it is, or what is missing."""


class UserSecrets:
    """Those of one namespace."""

    def __init__(self, api: KubeApi, namespace: str, now: Callable[[], float], random: Callable[[int], bytes]) -> None:
        self._api = api
        self._namespace = namespace
        self._now = now
        self._random = random
        self._seen: dict[str, tuple[float, Object | None]] = {}

    async def read(self, name: str, *, is_fresh: bool = False) -> Object | None:
        """Some minutes old at most; None if there is none."""
        seen = self._seen.get(name)
        if seen is None or is_fresh or self._now() - seen[0] >= _MAX_AGE_S:
            try:
                found: Object | None = await self._api.get(kube.SECRET, self._namespace, name)
            except NotFoundError:
                found = None
            seen = self._seen[name] = (self._now(), found)
        return seen[1]

    async def own(self, resource: Object, name: str, login: str, *, is_fresh: bool) -> Object | None:
        """The resource's Secret, if it is there yet. Raises NotOursError or kube.KubeError."""
        secret = await self.read(name, is_fresh=is_fresh)
        if secret is not None and _is_left_behind(secret, resource, login):
            secret = await self._patch(secret, {"/metadata/ownerReferences": [_owner(resource)]})
        self._check(secret, resource, name)
        return secret

    async def given(self, name: str, key: str, *, is_fresh: bool) -> str:
        """A password of the user's own; "" while it is missing."""
        text = text_of(await self.read(name, is_fresh=is_fresh), key)
        if not text:
            self._seen.pop(name, None)
        return text

    def made(self, resource: Object, secret: Object | None) -> str:
        """The password in the resource's Secret, or a new one: if there is none, or if another was asked for."""
        password = text_of(secret, PASSWORD)
        if password and not is_renewal_asked(resource, secret):
            return password
        return "".join(_LETTERS[int.from_bytes(self._random(4)) % len(_LETTERS)] for _ in range(_LENGTH))

    async def write(self, resource: Object, name: str, cluster: str, texts: Mapping[str, str]) -> None:
        """Have the resource's Secret hold these. Raises NotOursError or kube.KubeError."""
        secret = await self.read(name)
        self._check(secret, resource, name)
        data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
        asked = _asked(resource)
        noted = {names.NEW_PASSWORD: asked} if asked else {}
        if secret is None:
            self._seen.pop(name)
            made = await self._api.create(kube.SECRET, _manifest(resource, name, cluster, noted) | {"data": data})
            self._seen[name] = (self._now(), made)
            return
        after = {key: each for key, each in (secret.get("data") or {}).items() if key not in OPTIONAL_KEYS} | data
        if after != secret.get("data") or is_renewal_asked(resource, secret):
            annotations = (secret["metadata"].get("annotations") or {}) | noted
            await self._patch(secret, {"/metadata/annotations": annotations, "/data": after})

    async def _patch(self, secret: Object, values: Mapping[str, object]) -> Object:
        """Set these, by their paths, if it still is as it was read."""
        metadata, name = secret["metadata"], secret["metadata"]["name"]
        tests = [
            {"op": "test", "path": f"/metadata/{key}", "value": metadata[key]} for key in ("uid", "resourceVersion")
        ]
        changes = [{"op": "add", "path": path, "value": each} for path, each in values.items()]
        # Whatever comes of it, what is known may not be the present any more.
        self._seen.pop(name, None)
        latest = await self._api.patch(kube.SECRET, self._namespace, name, [*tests, *changes])
        self._seen[name] = (self._now(), latest)
        return latest

    def _check(self, secret: Object | None, resource: Object, name: str) -> None:
        owners = (secret or {"metadata": {}})["metadata"].get("ownerReferences") or ()
        if secret is not None and all(each["uid"] != resource["metadata"]["uid"] for each in owners):
            # It may be about to go, as that of a resource which was deleted and applied again.
            self._seen.pop(name, None)
            raise NotOursError(
                f"Secret {name} is there already, and not this resource's: give another name in secretName"
            )


def text_of(secret: Object | None, key: str) -> str:
    """What the Secret has there; "" if nothing."""
    return (
        base64.b64decode(((secret or {}).get("data") or {}).get(key, "")).decode("utf-8-sig", "replace").strip("\r\n")
    )


def is_renewal_asked(resource: Object, secret: Object | None) -> bool:
    """Whether the resource's annotation has a value that the Secret was not made for. Taking it away asks for nothing."""
    return _asked(resource) not in ("", _asked(secret or resource))


def _asked(obj: Object) -> str:
    return str((obj["metadata"].get("annotations") or {}).get(names.NEW_PASSWORD, ""))


def _is_left_behind(secret: Object, resource: Object, login: str) -> bool:
    """Whether an operator made it for this user of this cluster, and it has lost its owner, as in a restored backup."""
    labels = _labels(resource["metadata"]["labels"][names.CLUSTER_LABEL])
    return names.is_orphan(secret, labels) and _login_of(secret) == login


def _login_of(secret: Object) -> str:
    try:
        return x509.load_pem_x509_certificate(text_of(secret, CERTIFICATE).encode()).subject.rfc4514_string()
    except ValueError:
        return text_of(secret, USERNAME)


def _labels(cluster: str) -> dict[str, str]:
    return {"app.kubernetes.io/managed-by": names.FIELD_MANAGER, names.CLUSTER_LABEL: cluster}


def _owner(resource: Object) -> Object:
    return {
        "apiVersion": kube.USER.api_version,
        "kind": kube.USER.kind,
        "name": resource["metadata"]["name"],
        "uid": resource["metadata"]["uid"],
        "controller": True,
    }


def _manifest(resource: Object, name: str, cluster: str, annotations: Mapping[str, str]) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": name,
            "namespace": resource["metadata"]["namespace"],
            "labels": _labels(cluster),
            "annotations": dict(annotations),
            "ownerReferences": [_owner(resource)],
        },
        "type": "Opaque",
    }


__all__ = ["NotOursError", "UserSecrets", "is_renewal_asked", "text_of"]
