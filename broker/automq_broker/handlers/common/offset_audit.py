"""Names the client that changes a group's offsets, and formats the change for the audit log."""

import textwrap
from collections.abc import Sequence
from itertools import groupby
from typing import Final

from automq_broker.contract.console_client import CONSOLE_CLIENT_ID, GROUP_COMMAND_CLIENT_ID
from automq_broker.groups.messages import Committer
from automq_broker.groups.record_values import ChangeKind, Move
from automq_broker.handlers.context import RequestContext

_LISTED_MAX: Final = 100
_FIELD_CHARACTERS: Final = 256
"""The log cuts longer values."""


def committer_of(context: RequestContext) -> Committer:
    """Return the client of a request."""
    kind = ChangeKind.RESET if context.client_id in (CONSOLE_CLIENT_ID, GROUP_COMMAND_CLIENT_ID) else None
    return Committer(context.principal, context.client_id, context.connection_id, kind)


def log_moves(event: str, group_id: str, moves: Sequence[Move], context: RequestContext) -> None:
    """Write one audit line with the first moves, as `offsets="orders: 0:17->90 1:5->none"`, continued in `offsets_2`."""
    words = []
    for topic_id, of_topic in groupby(moves[:_LISTED_MAX], lambda each: each.topic_id):
        topic = context.services.metadata.state.live_topic(topic_id)
        words.append(f"{topic.name if topic else topic_id}:")
        words += [f"{each.partition}:{_text(each.before)}->{_text(each.after)}" for each in of_topic]
    parts = textwrap.wrap(" ".join(words), _FIELD_CHARACTERS, break_on_hyphens=False)
    fields = {"offsets" if number == 1 else f"offsets_{number}": part for number, part in enumerate(parts, 1)}
    omitted = max(0, len(moves) - _LISTED_MAX) or None
    context.log_change(
        event, group=group_id, partitions=len(moves), **fields, omitted=omitted, client_id=context.client_id
    )


def _text(offset: int) -> str:
    return "none" if offset < 0 else str(offset)
