"""CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (keys 38-41).

Create and Describe are served in versions 1-3, Renew and Expire in versions 1-2.

Checks:

- Anonymous clients, and clients that authenticated with a token, get DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
- Tokens are disabled unless `delegation.token.secret.key` is set.
- Creating a token for another owner needs CREATE_TOKENS on that user.
- The owner, the requester and the renewers may describe, renew and expire a token.
- More than 10 000 tokens get POLICY_VIOLATION. Expired tokens are removed when another token is created.
"""

import base64
from collections.abc import Mapping
from typing import Final

from automq_broker.handlers.authorization import Kind, Operation, Resource
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import keyspaces
from automq_broker.security.acls import ANONYMOUS
from automq_broker.security.delegation import Token, Tokens
from automq_broker.wire.apis.k38_create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from automq_broker.wire.apis.k39_renew_delegation_token import RenewDelegationTokenRequest, RenewDelegationTokenResponse
from automq_broker.wire.apis.k40_expire_delegation_token import (
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
)
from automq_broker.wire.apis.k41_describe_delegation_token import (
    DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)
from automq_broker.wire.codes import ErrorCode

_USER: Final = "User"
_NO_TIME: Final = -1
_REQUESTER_SINCE: Final = 3
_TOKEN_COST: Final = 20


async def create(request: CreateDelegationTokenRequest, context: RequestContext) -> CreateDelegationTokenResponse:
    """Create a token for the client, or for the owner that the request names."""
    named = request.owner_principal_name
    owner = f"{request.owner_principal_type}:{named}" if named else context.principal
    answer = CreateDelegationTokenResponse(
        issue_timestamp_ms=_NO_TIME, expiry_timestamp_ms=_NO_TIME, max_timestamp_ms=_NO_TIME
    )
    _name_principals(answer, owner, context.principal, context)
    try:
        tokens = _tokens(context)
        token = await _issue(request, owner, tokens, context)
    except ClientFault as refused:
        answer.error_code = refused.code
        return answer
    context.log_change("delegation token created", token_id=token.token_id, owner=owner)
    answer.token_id, answer.hmac = token.token_id, tokens.policy.hmac_of(token.token_id)
    answer.issue_timestamp_ms, answer.max_timestamp_ms = token.issued_ms, token.max_ms
    answer.expiry_timestamp_ms = token.expiry_ms
    return answer


async def _issue(request: CreateDelegationTokenRequest, owner: str, tokens: Tokens, context: RequestContext) -> Token:
    if owner != context.principal and not context.allows(Operation.CREATE_TOKENS, Resource(Kind.USER, owner)):
        raise ClientFault(ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED)
    renewers = [f"{each.principal_type}:{each.principal_name}" for each in request.renewers]
    if not all(each.startswith(f"{_USER}:") for each in (owner, *renewers)):
        raise ClientFault(ErrorCode.INVALID_PRINCIPAL_TYPE)
    token_id = base64.urlsafe_b64encode(context.services.make_uuid().bytes).decode().rstrip("=")
    token = await context.services.logins.run_in_worker(
        lambda: tokens.issue(token_id, owner, context.principal, renewers, request.max_lifetime_ms)
    )
    await _commit(tokens.entries(token), tokens.outdated(context.services.clock.deletion_ms()), context)
    return token


async def renew(request: RenewDelegationTokenRequest, context: RequestContext) -> RenewDelegationTokenResponse:
    """Extend a token that has not expired."""
    try:
        tokens = _tokens(context)
        token = tokens.renewed(tokens.managed(bytes(request.hmac), context.principal), request.renew_period_ms)
        await _commit(tokens.expiry_entry(token), (), context)
    except ClientFault as refused:
        return RenewDelegationTokenResponse(error_code=refused.code, expiry_timestamp_ms=_NO_TIME)
    context.log_change("delegation token renewed", token_id=token.token_id)
    return RenewDelegationTokenResponse(expiry_timestamp_ms=token.expiry_ms)


async def expire(request: ExpireDelegationTokenRequest, context: RequestContext) -> ExpireDelegationTokenResponse:
    """Set when a token expires; a negative period removes it at once."""
    is_removed = request.expiry_time_period_ms < 0
    try:
        tokens = _tokens(context)
        token = tokens.managed(bytes(request.hmac), context.principal)
        if is_removed:
            await _commit({}, tuple(tokens.entries(token)), context)
        else:
            token = tokens.expiring(token, request.expiry_time_period_ms)
            await _commit(tokens.expiry_entry(token), (), context)
    except ClientFault as refused:
        return ExpireDelegationTokenResponse(error_code=refused.code, expiry_timestamp_ms=_NO_TIME)
    context.log_change("delegation token expired", token_id=token.token_id)
    return ExpireDelegationTokenResponse(expiry_timestamp_ms=tokens.now_ms if is_removed else token.expiry_ms)


def describe(
    request: DescribeDelegationTokenRequest, context: RequestContext
) -> Steps[DescribeDelegationTokenResponse]:
    """Return the tokens of the named principals, or all tokens, that the client may see."""
    try:
        tokens = _tokens(context)
    except ClientFault as refused:
        return DescribeDelegationTokenResponse(error_code=refused.code)
    named = {f"{each.principal_type}:{each.principal_name}" for each in request.owners or ()}
    rows = []
    for token in (yield from tokens.all()):
        if (request.owners is None or not named.isdisjoint(token.managers)) and _is_visible(token, context):
            rows.append(_described(token, tokens, context))
        yield _TOKEN_COST
    return DescribeDelegationTokenResponse(tokens=rows)


def _is_visible(token: Token, context: RequestContext) -> bool:
    return (
        context.principal in token.managers
        or context.would_allow(Operation.DESCRIBE, Resource(Kind.DELEGATION_TOKEN, token.token_id))
        or context.would_allow(Operation.DESCRIBE_TOKENS, Resource(Kind.USER, token.owner))
    )


def _described(token: Token, tokens: Tokens, context: RequestContext) -> DescribedDelegationToken:
    row = DescribedDelegationToken(
        issue_timestamp=token.issued_ms,
        expiry_timestamp=token.expiry_ms,
        max_timestamp=token.max_ms,
        token_id=token.token_id,
        hmac=tokens.policy.hmac_of(token.token_id),
        renewers=[
            DescribedDelegationTokenRenewer(principal_type=_USER, principal_name=each.partition(":")[2])
            for each in token.renewers
        ],
    )
    _name_principals(row, token.owner, token.requester, context)
    return row


def _name_principals(
    row: CreateDelegationTokenResponse | DescribedDelegationToken, owner: str, requester: str, context: RequestContext
) -> None:
    row.principal_type, _, row.principal_name = owner.partition(":")
    if context.api_version >= _REQUESTER_SINCE:
        row.token_requester_principal_type, _, row.token_requester_principal_name = requester.partition(":")


def _tokens(context: RequestContext) -> Tokens:
    """Return the current tokens, if the client may use the token APIs. Raises ClientFault.

    A token must not be used to create tokens, or its holder could outlive every expiry.
    """
    if context.principal == ANONYMOUS or context.peer.is_delegated:
        raise ClientFault(ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
    tokens = context.services.logins.tokens
    if tokens is None:
        raise ClientFault(ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED)
    return tokens()


async def _commit(upserts: Mapping[str, str], deletes: tuple[str, ...], context: RequestContext) -> None:
    await context.services.submit(keyspaces.DELEGATION_TOKENS.command(upserts, deletes))
