"""A model of the cut of a restore point (`cluster_jobs.point_cut`), small enough to visit every reachable state.

Two brokers have three logs. Any log may be uploaded, any hold may expire, the data partition may move, and a broker may be
replaced while it still answers. One of two applications runs meanwhile. Each confirmed snapshot is restored and checked.
"""

from collections.abc import Callable, Iterator
from enum import Enum, IntEnum, auto
from itertools import chain
from typing import Any, NamedTuple

OFFSETS, DATA, OTHER = range(3)
"""The logs. OTHER is `__transaction_state`, or the input of the at-least-once application."""

_ROUNDS = 2
_NO_LIMIT = 99


class Rule(Enum):
    """A rule that the cut depends on."""

    HOLD_COMMITS = auto()
    """No commit is decided during the hold."""
    WAIT_FOR_MARKERS = auto()
    """A broker reports its hold only when its earlier commits are complete."""
    CUT_OFFSETS_FIRST = auto()
    """Group offsets are cut on all brokers before any broker uploads its data."""
    LIMIT_UPLOADS = auto()
    """Offsets beyond the cut are not uploaded. The alternative is to truncate them in the restore."""
    HOLD_DELETIONS = auto()
    """DeleteRecords waits during the hold."""
    CONFIRM_HOLDS = auto()
    """A point counts only if every broker still held after the snapshot."""
    CHECK_EPOCHS = auto()
    """A point counts only if no broker was replaced."""


ALL = frozenset(Rule)


class Step(IntEnum):
    """How far a broker has come."""

    IDLE = 0
    HOLDING = 1
    HELD = 2
    CUT = 3
    UPLOADED = 4


Log = tuple[Any, ...]


class Bucket(NamedTuple):
    """The uploaded records, and the start offset of OTHER. The cleaner replaces a record with None."""

    logs: tuple[Log, ...] = ((), (), ())
    start: int = 0


class World(NamedTuple):
    """A state of the model. The point's snapshot is checked as soon as it is taken, because later events only fail it."""

    logs: tuple[Log, ...] = ((), (), ())
    bucket: Bucket = Bucket()
    owners: tuple[int, ...] = (0, 1, 1)
    steps: tuple[Step, ...] = (Step.IDLE, Step.IDLE)
    is_holding: tuple[bool, ...] = (False, False)
    replaced: int | None = None
    """The broker whose logs another process has taken over. That process holds nothing."""
    cut: int = _NO_LIMIT
    promised: int | None = None
    """The application's acknowledged progress when the point began."""


class Application(NamedTuple):
    """A workload: its next states, its acknowledged progress, and what is wrong with a restored bucket."""

    moves: Callable[[World, frozenset[Rule]], Iterator[World]]
    progress: Callable[[World], int]
    is_busy: Callable[[World], bool]
    fault: Callable[[Bucket, int], str | None]


def explore(application: Application, rules: frozenset[Rule]) -> Iterator[str | None]:
    """Visit all states, and yield the fault of each point that would be confirmed, or None if it is consistent."""
    seen, waiting = {World()}, [World()]
    while waiting:
        world = waiting.pop()
        if world.promised is not None and min(world.steps) is Step.UPLOADED:
            yield application.fault(_restored(world, rules), world.promised)
        for after in chain(
            _brokers(world, rules), application.moves(world, rules), _protocol(world, application, rules)
        ):
            if after not in seen and not _has_failed(after, rules):
                seen.add(after)
                waiting.append(after)


def _has_failed(world: World, rules: frozenset[Rule]) -> bool:
    """Whether the point can no longer be confirmed."""
    if world.replaced is not None and Rule.CHECK_EPOCHS in rules:
        return True
    has_expired = (step and not is_holding for step, is_holding in zip(world.steps, world.is_holding, strict=True))
    return Rule.CONFIRM_HOLDS in rules and any(has_expired)


def _restored(world: World, rules: frozenset[Rule]) -> Bucket:
    logs = world.bucket.logs
    if Rule.LIMIT_UPLOADS not in rules:
        logs = _with(logs, OFFSETS, logs[OFFSETS][: world.cut])
    return world.bucket._replace(logs=logs)


def _protocol(world: World, application: Application, rules: frozenset[Rule]) -> Iterator[World]:
    if world.promised is None:
        yield world._replace(promised=application.progress(world))
        return
    for broker, step in enumerate(world.steps):
        if world.is_holding[broker]:
            yield world._replace(is_holding=_with(world.is_holding, broker, False))
        if step is Step.UPLOADED or (step is not Step.IDLE and not world.is_holding[broker]):
            continue
        if step is not Step.HOLDING and step > min(world.steps):
            continue
        after = world._replace(steps=_with(world.steps, broker, Step(step + 1)))
        if step is Step.IDLE:
            yield after._replace(is_holding=_with(world.is_holding, broker, True))
        elif step is Step.HOLDING:
            if not (Rule.WAIT_FOR_MARKERS in rules and _is_held(world, OTHER, broker) and application.is_busy(world)):
                yield after
        elif step is Step.HELD:
            is_cut = Rule.CUT_OFFSETS_FIRST in rules and world.owners[OFFSETS] == broker
            yield after._replace(cut=len(world.logs[OFFSETS])) if is_cut else after
        else:
            for log in (each for each, owner in enumerate(world.owners) if owner == broker != world.replaced):
                after = _uploaded(after, log, rules)
            yield after


def _brokers(world: World, rules: frozenset[Rule]) -> Iterator[World]:
    for log in range(len(world.logs)):
        yield _uploaded(world, log, rules)
    if world.owners[DATA] == 1:
        yield _uploaded(world, DATA, rules)._replace(owners=_with(world.owners, DATA, 0))
    if world.replaced is None and world.promised is not None:
        for broker in range(len(world.steps)):
            after = world._replace(replaced=broker)
            for log in (each for each, owner in enumerate(world.owners) if owner == broker):
                after = _uploaded(after, log, rules)
            yield after


def _is_held(world: World, log: int, broker: int | None = None) -> bool:
    owner = world.owners[log]
    return world.is_holding[owner] and owner != world.replaced and broker in (None, owner)


def _uploaded(world: World, log: int, rules: frozenset[Rule]) -> World:
    is_limited = log == OFFSETS and Rule.LIMIT_UPLOADS in rules and _is_held(world, log)
    stored = world.bucket.logs[log]
    stored += world.logs[log][len(stored) : world.cut if is_limited else _NO_LIMIT]
    return world._replace(bucket=world.bucket._replace(logs=_with(world.bucket.logs, log, stored)))


def _appended(world: World, log: int, record: object) -> World:
    return world._replace(logs=_with(world.logs, log, (*world.logs[log], record)))


def _with(values: tuple[Any, ...], index: int, value: object) -> tuple[Any, ...]:
    return (*values[:index], value, *values[index + 1 :])


# --- a producer whose transactions each write one record and one offset ---


def _transact(world: World, rules: frozenset[Rule]) -> Iterator[World]:
    """An abort stands for a timeout or a fencing too. Markers carry no epoch, as before KIP-890."""
    number, is_decided = divmod(len(world.logs[OTHER]), 2)
    if number == _ROUNDS:
        return
    behind = [log for log in (OFFSETS, DATA) if len(world.logs[log]) == 2 * number + is_decided]
    for log in behind:
        yield _appended(world, log, world.logs[OTHER][-1] if is_decided else "record")
    if behind:
        return
    if is_decided:
        yield _appended(world, OTHER, "complete")
        return
    yield _appended(world, OTHER, "abort")
    if not (Rule.HOLD_COMMITS in rules and _is_held(world, OTHER)):
        yield _appended(world, OTHER, "commit")


def _transaction_fault(bucket: Bucket, promised: int) -> str | None:
    """The restore aborts what has no marker."""
    offsets, data = ([at for at, each in enumerate(bucket.logs[log]) if each == "commit"] for log in (OFFSETS, DATA))
    if offsets != data:
        return "a transaction is torn"
    if len(data) < promised:
        return "an acknowledged commit is missing"
    if bucket.logs[OTHER][-1:] == ("commit",):
        return "the coordinator would repeat a commit marker"
    return None


TRANSACTIONS = Application(
    moves=_transact,
    progress=lambda world: world.logs[OTHER].count("commit"),
    is_busy=lambda world: world.logs[OTHER][-1:] == ("commit",),
    fault=_transaction_fault,
)


# --- an at-least-once application that deletes its input once it has committed, as Kafka Streams does ---


def _process(world: World, rules: frozenset[Rule]) -> Iterator[World]:
    committed, written, available = map(len, world.logs)
    if available < _ROUNDS:
        yield _appended(world, OTHER, "input")
    if written < available:
        yield _appended(world, DATA, "output")
    if committed < written:
        yield _appended(world, OFFSETS, committed + 1)
    if not (Rule.HOLD_DELETIONS in rules and _is_held(world, OTHER)):
        after = _uploaded(world, OTHER, rules)
        yield after._replace(bucket=after.bucket._replace(start=committed))
    if stored := world.bucket.logs[OFFSETS]:
        cleaned = (*[None] * (len(stored) - 1), stored[-1])
        yield world._replace(bucket=world.bucket._replace(logs=_with(world.bucket.logs, OFFSETS, cleaned)))


def _pipeline_fault(bucket: Bucket, promised: int) -> str | None:
    offset = max(filter(None, bucket.logs[OFFSETS]), default=0)
    if offset < promised:
        return "an acknowledged offset is missing"
    if offset > len(bucket.logs[DATA]):
        return "an offset lacks its output"
    if offset > len(bucket.logs[OTHER]):
        return "an offset is beyond the end"
    return "unprocessed input is deleted" if offset < bucket.start else None


AT_LEAST_ONCE = Application(
    moves=_process, progress=lambda world: len(world.logs[OFFSETS]), is_busy=lambda _: False, fault=_pipeline_fault
)
