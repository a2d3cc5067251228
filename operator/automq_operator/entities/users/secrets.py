"""Reads and writes the Secrets of AutoMQUsers: generated or supplied passwords, and client connection settings.

SAFETY: the operator writes only a Secret that the resource owns, never another one with the same name. It may not list
Secrets, so it cannot watch them. It reads each Secret about once a minute, and when the resource changes.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Final

from automq_broker.contract.text import NotUtf8Error, decode_text
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from automq_operator import kube, names
from automq_operator.act.write_scheduler import WriteScheduler
from automq_operator.kube import KubeApi, NotFoundError, Object
from automq_operator.manifests.client_secret import CERTIFICATE, OPTIONAL_KEYS, PASSWORD, USERNAME
from automq_operator.spec.user import SecretTemplate

_MAX_AGE_S: Final = 50.0
"""Cache lifetime in seconds.

It is shorter than the idle reconcile interval, so each idle reconcile notices a deleted Secret. COST: one GET per
Secret.
"""
_LETTERS: Final = "abcdefghijkmnopqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789"
"""The password alphabet. It omits look-alike characters and those that are special in a shell or a properties file."""
_LENGTH: Final = 32
CERTIFICATE_ERRORS: Final = (
    ValueError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
"""What reading a malformed certificate raises. One team's edit of its Secret must not stop the work for other teams."""


class NotOursError(Exception):
    """Raised when an AutoMQUser's Secret belongs to something else, or a Secret that it requires is missing or unusable."""


class UserSecrets:
    """Cached access to the Secrets of one cluster's users.

    SAFETY: a Secret that a resource names is read only from that resource's namespace.
    """

    def __init__(
        self, api: KubeApi, now: Callable[[], float], random: Callable[[int], bytes], scheduler: WriteScheduler
    ) -> None:
        self._scheduler = scheduler
        self._api = api
        self._now = now
        self._random = random
        self._seen: dict[tuple[str, str], tuple[float, Object | None]] = {}

    async def read(self, namespace: str, name: str, *, is_fresh: bool = False) -> Object | None:
        """Return a Secret, cached for under a minute; None if it does not exist."""
        seen = self._seen.get((namespace, name))
        if seen is None or is_fresh or self._now() - seen[0] >= _MAX_AGE_S:
            try:
                found: Object | None = await self._api.get(kube.SECRET, namespace, name)
            except NotFoundError:
                found = None
            seen = self._seen[namespace, name] = (self._now(), found)
        return seen[1]

    def forget_old(self) -> None:
        """Drop expired cache entries, so that the Secrets of deleted users do not accumulate."""
        self._seen = {key: each for key, each in self._seen.items() if self._now() - each[0] < _MAX_AGE_S}

    async def own(self, resource: Object, name: str, login: str, *, is_fresh: bool) -> Object | None:
        """Return the resource's own Secret, or None if it does not exist yet. Raises NotOursError or kube.KubeError."""
        secret = await self.read(_namespace(resource), name, is_fresh=is_fresh)
        if secret is not None and _is_left_behind(secret, resource, login):
            secret = await self._patch(secret, {"/metadata/ownerReferences": [_owner(resource)]})
        self._check(secret, resource, name)
        return secret

    async def carry_over(self, resource: Object, before: str, name: str, login: str) -> None:
        """Copy the login from the resource's Secret `before` to the Secret `name`, once.

        Raises NotOursError or kube.KubeError.
        """
        old = await self.read(_namespace(resource), before, is_fresh=True)
        if old is None or not _is_owned(old, resource):
            return
        new = await self.own(resource, name, login, is_fresh=True)
        source = f"{before}/{old['metadata']['resourceVersion']}"
        if new is not None and _annotations(new).get(names.COPIED_FROM) == source:
            return
        login_data = {key: each for key, each in (old.get("data") or {}).items() if key in OPTIONAL_KEYS}
        noted = {names.COPIED_FROM: source} | {key: _annotations(old).get(key, "") for key in names.PASSWORD_REQUESTS}
        if new is None:
            await self._create(
                resource, name, {"labels": _labels(resource), "annotations": noted}, old.get("data") or {}
            )
        else:
            # The user had this Secret earlier. Its password may have been replaced since and must not become valid
            # again.
            await self._patch(
                new, {"/metadata/annotations": _annotations(new) | noted, "/data": _with(new, login_data)}
            )

    async def given(self, resource: Object, name: str, key: str, *, is_fresh: bool) -> str:
        """Return a password that the user supplies in a Secret. Raises NotOursError while it is missing or not UTF-8."""
        try:
            if password := supplied_text(await self.read(_namespace(resource), name, is_fresh=is_fresh), key):
                return password
            raise NotOursError(f"waiting for Secret {name} with a password in its key {key}")
        except NotOursError:
            self._seen.pop((_namespace(resource), name), None)
            raise

    def made(self, resource: Object, secret: Object | None) -> str:
        """Return the password in the resource's Secret, or a new password if there is none or a rotation was requested."""
        if text_of(secret, PASSWORD) and not is_renewal_requested(resource, secret):
            return supplied_text(secret, PASSWORD)  # users may edit it
        return "".join(_LETTERS[int.from_bytes(self._random(4)) % len(_LETTERS)] for _ in range(_LENGTH))

    async def write(
        self, resource: Object, name: str, texts: Mapping[str, str], template: SecretTemplate | None
    ) -> None:
        """Write these values and the template's metadata to the resource's Secret.

        Raises NotOursError or kube.KubeError.
        """
        secret = await self.read(_namespace(resource), name)
        self._check(secret, resource, name)
        data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
        before: Object = {"labels": _labels(resource)} if secret is None else secret["metadata"]
        metadata = _with_template(before, template or SecretTemplate())
        metadata["annotations"] |= _requests(resource)
        if secret is None:
            await self._create(resource, name, metadata, data)
            return
        changes = {f"/metadata/{part}": each for part, each in metadata.items() if each != (before.get(part) or {})}
        after = _with(secret, data)
        if changes or after != secret.get("data"):
            await self._patch(secret, changes | {"/data": after})

    async def _create(self, resource: Object, name: str, metadata: Object, data: Mapping[str, str]) -> None:
        key = _namespace(resource), name
        with self._scheduler.take(kube.SECRET.kind, "/".join(key)):
            self._seen.pop(key, None)
            made = await self._api.create(kube.SECRET, _manifest(resource, name, metadata) | {"data": dict(data)})
        self._seen[key] = (self._now(), made)

    async def _patch(self, secret: Object, values: Mapping[str, object]) -> Object:
        """Set values by JSON path, provided that the Secret has not changed since it was read."""
        metadata, namespace, name = secret["metadata"], _namespace(secret), secret["metadata"]["name"]
        tests = [
            {"op": "test", "path": f"/metadata/{key}", "value": metadata[key]} for key in ("uid", "resourceVersion")
        ]
        changes = [{"op": "add", "path": path, "value": each} for path, each in values.items()]
        with self._scheduler.take(kube.SECRET.kind, f"{namespace}/{name}"):
            # Whatever the outcome, the cached Secret may be stale afterwards.
            self._seen.pop((namespace, name), None)
            latest = await self._api.patch(kube.SECRET, namespace, name, [*tests, *changes])
        self._seen[namespace, name] = (self._now(), latest)
        return latest

    def _check(self, secret: Object | None, resource: Object, name: str) -> None:
        if secret is not None and not _is_owned(secret, resource):
            # The Secret may be about to disappear, for example if its resource was deleted and applied again.
            self._seen.pop((_namespace(resource), name), None)
            raise NotOursError(
                f"Secret {name} already exists and does not belong to this resource: set another name in secretName"
            )


def text_of(secret: Object | None, key: str) -> str:
    """Return a value that the operator has written to a Secret, or "" if it is missing."""
    return _data(secret, key).decode("utf-8-sig", "replace").strip("\r\n")


def supplied_text(secret: Object | None, key: str) -> str:
    """Return a value that a user has written to a Secret, or "" if it is missing. Raises NotOursError unless it is UTF-8."""
    if secret is None:
        return ""
    try:
        return decode_text(_data(secret, key), secret["metadata"]["name"]).strip("\r\n")
    except NotUtf8Error as error:
        raise NotOursError(f"cannot read the key {key} of Secret {error.filename}: {error.strerror}") from None


def _data(secret: Object | None, key: str) -> bytes:
    return base64.b64decode(((secret or {}).get("data") or {}).get(key, ""))


def is_renewal_requested(resource: Object, secret: Object | None) -> bool:
    """Whether an annotation asks for a new password or certificate."""
    return bool(_open_requests(resource, secret))


def is_revocation_requested(resource: Object, secret: Object | None) -> bool:
    """Whether an annotation asks that replaced passwords stop working at once."""
    return names.REVOKE_PASSWORD in _open_requests(resource, secret)


def _open_requests(resource: Object, secret: Object | None) -> set[str]:
    """Return the annotations that differ from the values that the Secret was made for. Removing one requests nothing."""
    done = _requests(secret or resource)
    return {key for key, value in _requests(resource).items() if value != done.get(key)}


def _with_template(metadata: Object, template: SecretTemplate) -> dict[str, dict[str, str]]:
    """Return a Secret's labels and annotations, with the template's in place of those from an earlier template."""
    found = {part: dict(metadata.get(part) or {}) for part in ("labels", "annotations")}
    for part, given in (("labels", template.labels), ("annotations", template.annotations)):
        record = names.TEMPLATE_KEYS.format(part)
        for key in found["annotations"].pop(record, "").split(","):
            found[part].pop(key, None)
        wanted = {key: each for key, each in given.items() if not _is_reserved(key)}
        found[part] |= wanted
        if wanted:
            found["annotations"][record] = ",".join(sorted(wanted))
    return found


def _is_reserved(key: str) -> bool:
    return key.startswith(f"{names.PREFIX}/") or key == names.MANAGER_LABEL


def _namespace(obj: Object) -> str:
    return str(obj["metadata"]["namespace"])


def _requests(obj: Object) -> dict[str, str]:
    return {key: value for key in names.PASSWORD_REQUESTS if (value := _annotations(obj).get(key))}


def _annotations(obj: Object) -> dict[str, str]:
    return dict(obj["metadata"].get("annotations") or {})


def _with(secret: Object, data: Mapping[str, str]) -> dict[str, str]:
    """Return the Secret's data with its login keys replaced by `data`."""
    return {key: each for key, each in (secret.get("data") or {}).items() if key not in OPTIONAL_KEYS} | dict(data)


def _is_owned(secret: Object, resource: Object) -> bool:
    return any(each["uid"] == resource["metadata"]["uid"] for each in secret["metadata"].get("ownerReferences") or ())


def _is_left_behind(secret: Object, resource: Object, login: str) -> bool:
    """Whether an operator created the Secret for this user and cluster, and it has lost its owner, as in a restored backup."""
    return names.is_orphan(secret, _labels(resource)) and _login_of(secret) == login


def _login_of(secret: Object) -> str:
    try:
        return x509.load_pem_x509_certificate(text_of(secret, CERTIFICATE).encode()).subject.rfc4514_string()
    except CERTIFICATE_ERRORS:
        return text_of(secret, USERNAME)


def _labels(resource: Object) -> dict[str, str]:
    cluster = resource["metadata"]["labels"][names.CLUSTER_LABEL]
    return {"app.kubernetes.io/managed-by": names.FIELD_MANAGER, names.CLUSTER_LABEL: cluster}


def _owner(resource: Object) -> Object:
    return {
        "apiVersion": kube.USER.api_version,
        "kind": kube.USER.kind,
        "name": resource["metadata"]["name"],
        "uid": resource["metadata"]["uid"],
        "controller": True,
    }


def _manifest(resource: Object, name: str, metadata: Object) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": name,
            "namespace": _namespace(resource),
            **metadata,
            "ownerReferences": [_owner(resource)],
        },
        "type": "Opaque",
    }
