"""Converts AutoMQUsers to admin API requests (SCRAM credentials, ACLs and quotas), and sends them in batches."""

import base64
import hashlib
import hmac
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from automq_broker.contract import admin

from automq_operator.act.context import Brokers
from automq_operator.broker_api import REQUEST_BYTES_MAX, encoded
from automq_operator.spec import AutoMQUserSpec

ITERATIONS: Final = 4096
_DIGESTS: Final = {"ScramSha256": ("SCRAM-SHA-256", "sha256"), "ScramSha512": ("SCRAM-SHA-512", "sha512")}
_BATCH_USERS: Final = 100


def credential(kind: str, password: str, salt: bytes) -> admin.Credential:
    """Derive the SCRAM credential (RFC 5802), which verifies a password but cannot log in.

    COST: milliseconds, by design.
    """
    mechanism, digest = _DIGESTS[kind]
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), salt, ITERATIONS)
    client_key = hmac.digest(salted, b"Client Key", digest)
    return admin.Credential.model_validate(
        {
            "mechanism": mechanism,
            "iterations": ITERATIONS,
            "salt": base64.b64encode(salt).decode(),
            "stored_key": base64.b64encode(hashlib.new(digest, client_key).digest()).decode(),
            "server_key": base64.b64encode(hmac.digest(salted, b"Server Key", digest)).decode(),
        }
    )


def wanted(
    owner: str,
    name: str,
    spec: AutoMQUserSpec,
    proof: admin.Credential | None = None,
    previous: admin.Credential | None = None,
) -> admin.WantedUser:
    """Return the admin API's description of a user. Raises ValueError if it exceeds the brokers' limits."""
    quotas = spec.quotas.model_dump(exclude_none=True) if spec.quotas is not None else {}
    return admin.WantedUser(
        owner=owner,
        name=name,
        credential=proof,
        previous_credential=previous,
        rules=tuple(_rules(spec)),
        quotas={key: float(value) for key, value in quotas.items()},
        is_adopted=spec.adopt,
    )


def rights_only(owner: str, name: str, spec: AutoMQUserSpec) -> admin.WantedUser:
    """Return only the ACLs and quotas of a user whose password is not available."""
    return wanted(owner, name, spec).model_copy(update={"is_rights_only": True})


def _rules(spec: AutoMQUserSpec) -> Iterator[admin.Rule]:
    for each in spec.allow:
        things = [("topic", name) for name in each.topics]
        things += [("group", name) for name in each.groups]
        things += [("transactional_id", name) for name in each.transactional_ids]
        things += [("cluster", "*")] if each.cluster else []
        for kind, name in things:
            is_prefix = name.endswith("*") and name != "*"
            rule: dict[str, Any] = {"kind": kind, "name": name.removesuffix("*") if is_prefix else name}
            for operation in each.to:
                yield admin.Rule.model_validate(
                    rule | {"is_prefix": is_prefix, "operation": _snake(operation), "host": each.host}
                )


def _snake(operation: str) -> str:
    return "".join(f"_{each.lower()}" if each.isupper() else each for each in operation).lstrip("_")


async def apply(
    brokers: Brokers, answering: Sequence[int], users: Iterable[admin.WantedUser], gone: Sequence[str]
) -> tuple[dict[str, str], dict[str, str]]:
    """Create or update `users` and delete the users of the owners in `gone`. Return conflicts and user names, by owner.

    Raises NoAnswerError or RefusedError.
    """
    conflicts: dict[str, str] = {}
    owners: dict[str, str] = {}
    for request in _requests(users, gone):
        response = await brokers.change(answering, admin.USERS, admin.UsersChanged, request)
        conflicts |= {each.owner: each.conflict for each in response.results if each.conflict}
        owners = response.owners
    return conflicts, owners


async def take_over(brokers: Brokers, answering: Sequence[int], user: admin.WantedUser, former_owner: str) -> None:
    """Pass a user to a new owner in one request, so that its login and ACLs have no gap. Raises as `apply` does.

    SAFETY: brokers would delete the user even if they reject its new description. So a request that changes nothing
    checks the description first.
    """
    conflicts, _ = await apply(brokers, answering, [user.model_copy(update={"is_rights_only": True})], ())
    if not conflicts:
        request = admin.UsersRequest(wanted=(user,), gone=(former_owner,))
        await brokers.change(answering, admin.USERS, admin.UsersChanged, request)


def _requests(users: Iterable[admin.WantedUser], gone: Sequence[str]) -> Iterator[admin.UsersRequest]:
    """Yield as few requests as possible, but at least one, whose response lists the users.

    ORDER: deletions first, to make room.
    """
    for first in range(0, len(gone), _BATCH_USERS):
        yield admin.UsersRequest(gone=tuple(gone[first : first + _BATCH_USERS]))
    batch: list[admin.WantedUser] = []
    size = 0
    for each in users:
        added = len(encoded(each)) + 2
        if batch and (size + added > REQUEST_BYTES_MAX or len(batch) == _BATCH_USERS):
            yield admin.UsersRequest(wanted=tuple(batch))
            batch, size = [], 0
        batch.append(each)
        size += added
    if batch or not gone:
        yield admin.UsersRequest(wanted=tuple(batch))
