"""Serves POST /v1/users, which sets the credentials, ACLs and quotas of many Kafka users at once.

A rejected user does not block the others.
"""

import asyncio
import base64
import hashlib
import ipaddress
import logging
import secrets
from collections.abc import Mapping
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract import admin
from automq_broker.handlers.authorization import THE_CLUSTER
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.keyspace import Keyspace
from automq_broker.ports import Metadata
from automq_broker.security import acls, credentials, managed_users, quotas
from automq_broker.security.acls import Acl, Kind, Operation, Pattern, Permission
from automq_broker.security.scram import MECHANISMS, Mechanism, Verifier

log = logging.getLogger("automq.audit")

_ACLS: Final = keyspaces.ACLS.as_text()
_ALL: Final = "all"
_USER_COST: Final = 50
_RULE_COST: Final = 10


async def apply(request: admin.UsersRequest, metadata: Metadata) -> admin.UsersChanged:
    """Apply the users.

    Raises ClientFault, Retry or NotMine if not everything was done; the request may then be repeated.
    """
    # A request is small. Behind other long work, it could take effect after its caller has sent a newer one.
    slicer = TimeSlicer(priority=Priority.URGENT)
    desired: list[managed_users.DesiredUser | str] = []
    for user in request.wanted:
        try:
            desired.append(_wanted(user))
        except (ClientFault, Refused) as refused:
            desired.append(str(refused))
        await slicer.spend(_USER_COST + _RULE_COST * len(user.rules))
    if request.gone:
        await metadata.submit(CATCH_UP)  # SAFETY: a deletion is requested only once, so it must see current metadata
    now = _tables(metadata)
    plan = managed_users.UserPlan(now, {*request.gone, *(each.owner for each in request.wanted)})
    for owner in request.gone:
        plan.remove(owner)
    results = tuple(_result(*each, plan) for each in zip(request.wanted, desired, strict=True))
    if credentials.DECOY_SECRET not in now.credentials and any(plan.credentials.values()):
        plan.credentials[credentials.DECOY_SECRET] = secrets.token_hex(32)
    ended = {name for name, owner in plan.owners.items() if owner is None and now.owners[name] in request.gone}
    await _store(plan, ended, metadata)
    if plan.size:
        changed = [each.name for each in results if each.is_changed]
        log.info("users changed", extra={"users": changed, "owners_gone": list(request.gone)})
    owners = keyspaces.USER_OWNERS.read(metadata.state)
    return admin.UsersChanged(results=results, owners={owner: name for name, owner in owners.items()})


async def _store(plan: managed_users.UserPlan, ended: set[str], metadata: Metadata) -> None:
    """Store the plan. ORDER: a deleted user's owner entry is removed last, because a retry finds the password only through
    it.
    """
    # Concurrent commands share one commit.
    tables = {
        keyspaces.USER_OWNERS: {name: owner for name, owner in plan.owners.items() if name not in ended},
        _ACLS: plan.acls,
        keyspaces.QUOTAS: plan.quotas,
        keyspaces.SCRAM_CREDENTIALS: plan.credentials,
    }
    await asyncio.gather(*(_change(keyspace, texts, metadata) for keyspace, texts in tables.items() if texts))
    if ended:
        await _change(keyspaces.USER_OWNERS, dict.fromkeys(sorted(ended)), metadata)


def _tables(metadata: Metadata) -> managed_users.UserTables:
    tables = keyspaces.USER_OWNERS, keyspaces.SCRAM_CREDENTIALS, _ACLS, keyspaces.QUOTAS
    return managed_users.UserTables(*(each.read(metadata.state) for each in tables))


async def _change(keyspace: Keyspace[str, str], texts: Mapping[str, str | None], metadata: Metadata) -> None:
    upserts = {text: value for text, value in texts.items() if value is not None}
    await metadata.submit(keyspace.command(upserts, [text for text, value in texts.items() if value is None]))


def _result(
    user: admin.WantedUser, desired: managed_users.DesiredUser | str, plan: managed_users.UserPlan
) -> admin.UserResult:
    """Plan one user. For an invalid user, `desired` is the reason."""
    before, want = plan.size, plan.want_rights if user.is_rights_only else plan.want
    conflict = desired if isinstance(desired, str) else want(desired)
    return admin.UserResult(owner=user.owner, name=user.name, conflict=conflict, is_changed=plan.size != before)


def _wanted(user: admin.WantedUser) -> managed_users.DesiredUser:
    """Convert a user to its stored representation. Raises Refused or ClientFault for invalid input."""
    wish = quotas.QuotaAlteration([(quotas.USER, user.name)], list(user.quotas.items()))
    return managed_users.DesiredUser(
        owner=user.owner,
        name=user.name,
        credentials={}
        if user.credential is None
        else _credential(user.name, user.credential, user.previous_credential),
        acls=frozenset(_acl(user.name, rule).text() for rule in user.rules),
        quotas={text: value for text, value in quotas.texts_of(wish).items() if value is not None},
        is_adopted=user.is_adopted,
    )


def _credential(name: str, given: admin.Credential, previous: admin.Credential | None) -> Mapping[str, str]:
    mechanism = next(each for each in MECHANISMS if each.name == given.mechanism)
    if previous is not None and (previous.salt, previous.iterations) != (given.salt, given.iterations):
        raise Refused("the previous credential needs the salt and the iterations of the current one")
    verifier = _verifier(mechanism, given, None if previous is None else _verifier(mechanism, previous, None))
    return {credentials.key_of(mechanism, name): credentials.text_of(verifier)}


def _verifier(mechanism: Mechanism, given: admin.Credential, previous: Verifier | None) -> Verifier:
    keys = [base64.b64decode(text) for text in (given.stored_key, given.server_key)]
    if any(len(key) != hashlib.new(mechanism.digest).digest_size for key in keys):
        raise Refused(f"the keys are not of the length that {mechanism.name} has")
    salt = base64.b64decode(given.salt)
    return Verifier(iterations=given.iterations, salt=salt, stored_key=keys[0], server_key=keys[1], previous=previous)


def _acl(name: str, rule: admin.Rule) -> Acl:
    kind = Kind[rule.kind.upper()]
    return Acl(
        kind=kind,
        name=THE_CLUSTER.name if kind is Kind.CLUSTER else rule.name,
        pattern=Pattern.PREFIXED if rule.is_prefix and kind is not Kind.CLUSTER else Pattern.LITERAL,
        principal=f"User:{name}",
        host=_address(rule.host),
        operation=acls.ALL if rule.operation == _ALL else Operation[rule.operation.upper()],
        permission=Permission.DENY if rule.is_denied else Permission.ALLOW,
    )


def _address(host: str) -> str:
    """Normalise an ACL's host as connections report it.

    A CIDR range is rejected: ranges need a level of metadata.version that the cluster may lack.
    """
    if host == acls.ANYWHERE:
        return host
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        raise Refused("the host of a rule is an address, or * for all") from None
