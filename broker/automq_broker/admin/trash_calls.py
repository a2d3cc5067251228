"""The admin API calls that list the trash, restore and purge topics, and release holds."""

import re
from bisect import bisect_right
from operator import attrgetter
from uuid import UUID

from automq_broker.contract import admin
from automq_broker.contract.admin import refusals
from automq_broker.contract.admin.trash import (
    PurgeRequest,
    ReleaseHoldRequest,
    Restored,
    RestoreRequest,
    Trash,
    TrashChanged,
)
from automq_broker.handlers.common.trash import TrashActions, described
from automq_broker.kernel.errors import ClientFault, Refused, Retry
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import trash
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.state import State
from automq_broker.wire.codes import ErrorCode

TrashRequest = RestoreRequest | PurgeRequest | ReleaseHoldRequest

_NUMBER = attrgetter("int")
_REFUSALS: dict[int, str] = {
    ErrorCode.UNKNOWN_TOPIC_ID: refusals.NOT_IN_TRASH,
    ErrorCode.TOPIC_ALREADY_EXISTS: refusals.NAME_TAKEN,
    ErrorCode.POLICY_VIOLATION: refusals.POLICY_VIOLATION,
    ErrorCode.TOPIC_DELETION_DISABLED: refusals.POLICY_VIOLATION,
}


class TrashRefused(Refused):
    """Raised when a call about the trash is refused. `code` is one of `contract.admin.refusals`."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code


def trash_page(state: State, *, after: str = "", limit: int = admin.PAGE_ROWS_MAX) -> Steps[Trash]:
    """GET /v1/trash: up to `limit` topics whose ids sort after `after`. Raises ClientFault if that is not an id."""
    if not re.fullmatch(admin.TRASH.query["after"]["pattern"], after):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "after: this is not a topic id")
    ids = sorted(state.trash, key=_NUMBER)
    if after:
        del ids[: bisect_right(ids, UUID(after).int, key=_NUMBER)]
    return Trash(
        topics=tuple((yield from described(state, ids[:limit]))),
        next=str(ids[limit - 1]) if len(ids) > limit else None,
        retention_ms=trash.cluster_retention_ms(state),
    )


async def change_trash(actions: TrashActions, request: TrashRequest) -> Restored | TrashChanged:
    """Carry out a request. Raises TrashRefused, ClientFault for an invalid name, or Retry if it may succeed later."""
    await actions.submit(CATCH_UP)
    try:
        if isinstance(request, RestoreRequest):
            return await actions.restore(request)
        change = actions.purge if isinstance(request, PurgeRequest) else actions.release
        return TrashChanged(is_changed=await change(request.topic_id))
    except ClientFault as fault:
        if (refusal := refusal_of(fault)) is not None:
            raise refusal from fault
        raise


def refusal_of(fault: ClientFault) -> Retry | TrashRefused | None:
    """Return the admin API's error for a refusal by the controller, or None if the request is simply invalid."""
    if fault.code in (trash.NOT_SETTLED, ErrorCode.BROKER_NOT_AVAILABLE):
        return Retry(fault.message, 1.0)
    return TrashRefused(fault.message, _REFUSALS[fault.code]) if fault.code in _REFUSALS else None
