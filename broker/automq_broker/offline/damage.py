"""Names the topics and offsets that damaged objects cost, for `automq backup`, `restore` and `verify`."""

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, replace

from automq_broker.kernel.ids import StreamId
from automq_broker.metadata.state import State
from automq_broker.objects.keys import data_key

_NAMED_MAX = 5


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class Loss:
    """The offsets of one partition whose records cannot be restored. Both ends are included."""

    topic: str
    partition: int
    first_offset: int
    last_offset: int
    is_transaction: bool = False
    """Whether only one transaction among these offsets is meant. It is aborted, because its outcome is lost."""

    def __str__(self) -> str:
        which = "a transaction in " if self.is_transaction else ""
        return f"{which}{self.topic}-{self.partition} offsets {self.first_offset}..{self.last_offset}"


def loss_of(state: State, stream_id: StreamId, start: int, end: int, *, is_transaction: bool = False) -> Loss:
    """Return the loss of a stream's offsets [start, end), without those that were deleted anyway."""
    stream = state.streams[stream_id]
    return Loss(
        topic=state.stored_topics[stream.topic_id].name,
        partition=stream.partition,
        first_offset=max(start, stream.start_offset),
        last_offset=end - 1,
        is_transaction=is_transaction,
    )


def losses_in(state: State, keys: Container[str]) -> tuple[Loss, ...]:
    """Return the offsets that the data objects with these keys hold."""
    damaged = {number for number in state.objects if data_key(number) in keys}
    ranges = (each for stream in state.streams.values() for each in stream.row().ranges) if damaged else ()
    return joined(loss_of(state, each.stream_id, each.start, each.end) for each in ranges if each.object_id in damaged)


def joined(losses: Iterable[Loss]) -> tuple[Loss, ...]:
    """Sort the losses, and join those that touch or overlap."""
    found: list[Loss] = []
    for each in sorted(losses):
        last = found[-1] if found else None
        if last is not None and _is_same_kind(last, each) and each.first_offset <= last.last_offset + 1:
            found[-1] = replace(last, last_offset=max(last.last_offset, each.last_offset))
        else:
            found.append(each)
    return tuple(found)


def _is_same_kind(one: Loss, other: Loss) -> bool:
    return (one.topic, one.partition, one.is_transaction) == (other.topic, other.partition, other.is_transaction)


def summary(losses: Sequence[Loss]) -> str:
    """Return the first losses in one line, which the operator shows in a cluster's status."""
    more = f" and {len(losses) - _NAMED_MAX} more ranges" if len(losses) > _NAMED_MAX else ""
    return ", ".join(map(str, losses[:_NAMED_MAX])) + more
