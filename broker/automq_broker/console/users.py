"""The web console's API calls that manage the SCRAM credentials, ACLs and quotas of Kafka users."""

import asyncio
import secrets
from collections.abc import Awaitable, Iterable, Mapping
from typing import Annotated, Any, Final, Literal

from pydantic import Field

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console.kafka.client import Client
from automq_broker.console.rights import denied
from automq_broker.console.values import ROW_COST, EmptyRequest, Json, Name
from automq_broker.contract.admin import Question
from automq_broker.contract.user_names import PRINCIPAL_PREFIX
from automq_broker.kafka_client.connection import checked
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.steps import mapped
from automq_broker.security import scram
from automq_broker.security.acl_mistakes import mistake_in, mistake_in_principal, mistake_in_quota_name
from automq_broker.security.quotas import USER
from automq_broker.wire.apis import k29_describe_acls as k29
from automq_broker.wire.apis import k30_create_acls as k30
from automq_broker.wire.apis import k31_delete_acls as k31
from automq_broker.wire.apis import k48_describe_client_quotas as k48
from automq_broker.wire.apis import k49_alter_client_quotas as k49
from automq_broker.wire.apis import k50_describe_user_scram_credentials as k50
from automq_broker.wire.apis import k51_alter_user_scram_credentials as k51
from automq_broker.wire.apis.k60_describe_cluster import DescribeClusterRequest
from automq_broker.wire.codes import ErrorCode

_ANY: Final = 1
"""The value of an ACL filter field that matches everything."""
_MECHANISMS: Final = {each.number: each for each in scram.MECHANISMS}

_Text = Annotated[Name, Field(min_length=1)]
_AclCode = Annotated[int, Field(gt=_ANY, lt=128)]


class UserRequest(Question):
    """The body of a web console request about one Kafka user, which it names."""

    user: str = Field(min_length=1, max_length=1024, pattern=r"^[^\x00]*$")


class SetPassword(UserRequest):
    """A request to change a user's password."""

    password: str = Field(min_length=1, max_length=4096, pattern=r"^[^\x00]*$", repr=False)


class CreateUser(SetPassword):
    """A request to create a user's first SCRAM credential."""

    mechanism: Literal["SCRAM-SHA-512", "SCRAM-SHA-256"]


class Acl(Question):
    """A Kafka ACL that a web console user creates or deletes, with its types and operation as Kafka's numeric codes.

    No field can hold a wildcard filter, so a deletion matches only this ACL.
    """

    principal: _Text
    host: Name
    resource_type: _AclCode
    resource_name: _Text
    pattern_type: Literal[3, 4]
    operation: _AclCode
    permission: Literal[2, 3]


class CreateAcls(Question):
    """A web console request to create one or more Kafka ACLs."""

    acls: list[Acl] = Field(min_length=1)


class SetQuotas(Question):
    """A web console request to change the client quotas of one user, client id or IP address.

    In `entity`, a name of None means the default for that entity type. In `quotas`, None removes the quota.
    """

    entity: dict[Literal["user", "client-id", "ip"], _Text | None] = Field(min_length=1)
    quotas: dict[Name, float | None]


async def listing(client: Client, _: EmptyRequest) -> Json:
    """Return all SCRAM credentials (without secrets), ACLs and quotas, and the operations `denied` on the cluster.

    The lists need different permissions. One that is unavailable is None, with the reason in `unavailable`. Raises
    ClientFault if none is available.
    """
    unavailable: dict[str, str] = {}

    async def optional(name: str, permission: str, rows: Awaitable[list[Json]]) -> list[Json] | None:
        try:
            return await rows
        except ClientFault as fault:
            if fault.code == ErrorCode.SECURITY_DISABLED:
                unavailable[name] = "this cluster has no authorizer, so ACLs are off and every client may do everything"
            elif fault.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                unavailable[name] = f"you need the {permission} permission on the cluster to see this list"
            else:
                raise
            return None

    found = {
        "credentials": await optional("credentials", "DESCRIBE", _credentials(client)),
        "acls": await optional("acls", "DESCRIBE", list_acls(client)),
        "quotas": await optional("quotas", "DESCRIBE_CONFIGS", list_quotas(client)),
    }
    if len(unavailable) == len(found):
        raise ClientFault(
            ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            "users and ACLs need the DESCRIBE permission on the cluster, and quotas need DESCRIBE_CONFIGS",
        )
    cluster = await client.send_request(DescribeClusterRequest(include_cluster_authorized_operations=True))
    return {**found, "unavailable": unavailable, "denied": denied(cluster.cluster_authorized_operations)}


async def _credentials(client: Client) -> list[Json]:
    response = checked(await client.send_request(k50.DescribeUserScramCredentialsRequest(users=None)))
    return await _listed(
        {"user": row.user, "mechanism": _MECHANISMS[each.mechanism].name, "iterations": each.iterations}
        for row in response.results
        for each in row.credential_infos
    )


async def list_acls(client: Client) -> list[Json]:
    """Return all ACLs."""
    everything = k29.DescribeAclsRequest(
        resource_type_filter=_ANY,
        resource_name_filter=None,
        pattern_type_filter=_ANY,
        principal_filter=None,
        host_filter=None,
        operation=_ANY,
        permission_type=_ANY,
    )
    return await _listed(
        {
            "principal": acl.principal,
            "host": acl.host,
            "resource_type": resource.resource_type,
            "resource_name": resource.resource_name,
            "pattern_type": resource.pattern_type,
            "operation": acl.operation,
            "permission": acl.permission_type,
        }
        for resource in checked(await client.send_request(everything)).resources
        for acl in resource.acls
    )


async def list_quotas(client: Client) -> list[Json]:
    """Return the quotas of all entities."""
    return await _listed(
        {
            "entity": {each.entity_type: each.entity_name for each in entry.entity},
            "quotas": {each.key: each.value for each in entry.values},
        }
        for entry in checked(await client.send_request(k48.DescribeClientQuotasRequest())).entries
    )


async def _listed(rows: Iterable[Json]) -> list[Json]:
    return await run_sliced(mapped(lambda row: row, rows, ROW_COST))


async def create(client: Client, request: CreateUser) -> Json:
    """Create a user. Raises Refused if it has a credential, because Kafka's API would replace the password silently."""
    if await _credentials_of(client, request.user):
        raise Refused(f'the user "{request.user}" already exists; change the password on its page instead')
    mechanism = next(each for each in scram.MECHANISMS if each.name == request.mechanism)
    await _upsert(client, request, mechanism, scram.ITERATIONS_MIN)
    return {}


async def set_password(client: Client, request: SetPassword) -> Json:
    """Change the password of every credential of a user, so that no mechanism still accepts the old one."""
    # Kafka accepts only one change per user in a request.
    for each in await _existing_credentials_of(client, request.user):
        await _upsert(client, request, _MECHANISMS[each.mechanism], each.iterations)
    return {}


async def delete(client: Client, request: UserRequest) -> Json:
    """Delete every credential of a user. As in Kafka, its ACLs and quotas remain."""
    for each in await _existing_credentials_of(client, request.user):
        deletion = k51.ScramCredentialDeletion(name=request.user, mechanism=each.mechanism)
        checked((await client.send_request(k51.AlterUserScramCredentialsRequest(deletions=[deletion]))).results[0])
    return {}


async def _credentials_of(client: Client, user: str) -> list[Any]:
    response = checked(
        await client.send_request(k50.DescribeUserScramCredentialsRequest(users=[k50.UserName(name=user)]))
    )
    (result,) = response.results
    return [] if result.error_code == ErrorCode.RESOURCE_NOT_FOUND else list(checked(result).credential_infos)


async def _existing_credentials_of(client: Client, user: str) -> list[Any]:
    if not (found := await _credentials_of(client, user)):
        raise ClientFault(ErrorCode.RESOURCE_NOT_FOUND, f'the user "{user}" has no SCRAM credential')
    return found


async def _upsert(client: Client, request: SetPassword, mechanism: scram.Mechanism, iterations: int) -> None:
    """Store a credential. The broker receives only the salted hash of the password."""
    salt = secrets.token_hex(16).encode()
    upsertion = k51.ScramCredentialUpsertion(
        name=request.user,
        mechanism=mechanism.number,
        iterations=iterations,
        salt=salt,
        salted_password=await asyncio.to_thread(scram.salted, mechanism, request.password, salt, iterations),
    )
    checked((await client.send_request(k51.AlterUserScramCredentialsRequest(upsertions=[upsertion]))).results[0])


async def principal_mistake(client: Client, principals: Iterable[str]) -> str | None:
    """Return why one of these principals of new ACLs would match no client, or None."""
    for principal in dict.fromkeys(principals):
        mistake = mistake_in_principal(principal)
        if mistake is None:
            continue
        if not principal.startswith(PRINCIPAL_PREFIX):
            return mistake
        if not await _has_password(client, principal.removeprefix(PRINCIPAL_PREFIX)):
            return mistake
    return None


async def entity_mistake(client: Client, entity: Mapping[Any, str | None]) -> str | None:
    """Return why a quota for this entity would limit no client, or None."""
    for kind, name in entity.items():
        if name is None:
            continue
        mistake = mistake_in_quota_name(kind, name)
        if mistake and not (kind == USER and await _has_password(client, name)):
            return mistake
    return None


async def _has_password(client: Client, user: str) -> bool:
    """Whether the user is known to have a SCRAM credential. Such a user can log in, however unusual its name is."""
    try:
        return bool(user and await _credentials_of(client, user))
    except ClientFault as fault:
        if fault.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            return False
        raise


async def create_acls(client: Client, request: CreateAcls) -> Json:
    """Create ACLs. One that already exists is not an error. If one would match nothing, none is created."""
    for acl in request.acls:
        if mistake := mistake_in(acl.resource_type, acl.resource_name, acl.pattern_type, acl.host):
            raise ClientFault(ErrorCode.INVALID_REQUEST, mistake)
    if mistake := await principal_mistake(client, [acl.principal for acl in request.acls]):
        raise ClientFault(ErrorCode.INVALID_REQUEST, mistake)
    creations = [
        k30.AclCreation(
            resource_type=acl.resource_type,
            resource_name=acl.resource_name,
            resource_pattern_type=acl.pattern_type,
            principal=acl.principal,
            host=acl.host,
            operation=acl.operation,
            permission_type=acl.permission,
        )
        for acl in request.acls
    ]
    for result in (await client.send_request(k30.CreateAclsRequest(creations=creations))).results:
        checked(result)
    return {}


async def delete_acl(client: Client, acl: Acl) -> Json:
    """Delete one ACL. One that no longer exists is not an error."""
    exact = k31.DeleteAclsFilter(
        resource_type_filter=acl.resource_type,
        resource_name_filter=acl.resource_name,
        pattern_type_filter=acl.pattern_type,
        principal_filter=acl.principal,
        host_filter=acl.host,
        operation=acl.operation,
        permission_type=acl.permission,
    )
    checked((await client.send_request(k31.DeleteAclsRequest(filters=[exact]))).filter_results[0])
    return {}


async def set_quotas(client: Client, request: SetQuotas) -> Json:
    """Set or remove the given quotas of an entity atomically. Its other quotas are unchanged.

    An entity that matches no client gets no quota, but its quotas can be removed.
    """
    is_removal = all(value is None for value in request.quotas.values())
    if not is_removal and (mistake := await entity_mistake(client, request.entity)):
        raise ClientFault(ErrorCode.INVALID_REQUEST, mistake)
    entry = k49.AlterClientQuotasRequestEntryData(
        entity=[
            k49.AlterClientQuotasRequestEntityData(entity_type=kind, entity_name=name)
            for kind, name in request.entity.items()
        ],
        ops=[k49.OpData(key=key, value=value or 0.0, remove=value is None) for key, value in request.quotas.items()],
    )
    checked((await client.send_request(k49.AlterClientQuotasRequest(entries=[entry]))).entries[0])
    return {}
