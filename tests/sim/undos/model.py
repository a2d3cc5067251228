"""What a story's user expects: the records of each topic, and each group's position and the records that it has read."""

from dataclasses import dataclass, field
from uuid import UUID


@dataclass(slots=True, eq=False)
class Log:
    """One partition. It keeps the values of its removed records too."""

    topic: "Topic"
    index: int
    values: dict[int, bytes] = field(default_factory=dict)
    start: int = 0
    """The first offset that clients see."""

    @property
    def first(self) -> int:
        """The offset of the first record that was ever written."""
        return min(self.values, default=0)

    @property
    def end(self) -> int:
        """The offset after the last record."""
        return max(self.values, default=-1) + 1

    def visible(self) -> dict[int, bytes]:
        """Return the values that a consumer gets, by offset."""
        return {offset: value for offset, value in self.values.items() if offset >= self.start}

    def __repr__(self) -> str:
        return f"{self.topic.name}-{self.index}"


class Topic:
    """A topic, which keeps its identity in the trash. Another topic may have its name meanwhile."""

    def __init__(self, name: str, partitions: int) -> None:
        self.name = name
        self.topic_id = UUID(int=0)
        self.logs = [Log(self, index) for index in range(partitions)]
        self.is_trashed = False
        self.was_trashed = False
        self.has_low_retention = False

    @property
    def has_removed(self) -> bool:
        """Whether an undeletion would bring records back."""
        return any(log.start > log.first for log in self.logs)


@dataclass(slots=True, eq=False)
class Group:
    """A consumer group. It keeps its positions in trashed topics too."""

    name: str
    positions: dict[Log, int] = field(default_factory=dict)
    read: set[tuple[Log, int]] = field(default_factory=set)
    jumped: set[tuple[Log, int]] = field(default_factory=set)
    """The records that were removed when the group passed them last. After a rewind, it may have read them earlier."""

    def visible(self) -> dict[tuple[str, int], int]:
        """Return the committed offsets that a client gets, by topic name and partition."""
        return {(log.topic.name, log.index): at for log, at in self.positions.items() if not log.topic.is_trashed}

    def move(self, log: Log, origin: int | None, end: int) -> None:
        """Continue from `origin` up to `end`, and read the records that are visible. Without an origin, begin at the start."""
        visible = {(log, each) for each in range(max(origin or 0, log.start), end)}
        self.read |= visible
        if origin is not None:  # else no broker can tell that the group has not begun at the end
            self.jumped -= visible
            self.jumped |= {(log, each) for each in range(origin, min(log.start, end))}
        self.positions[log] = end

    def missed(self, log: Log) -> tuple[range, range]:
        """Return the span of the records that the group has passed and never read, and that span with its jumps."""
        passed = [at for at in log.values if at < self.positions.get(log, 0)]
        unread = [at for at in passed if (log, at) not in self.read]
        jumped = [at for at in passed if (log, at) in self.jumped]
        return _span(unread), _span(unread + jumped)


def _span(offsets: list[int]) -> range:
    return range(min(offsets), max(offsets) + 1) if offsets else range(0)
