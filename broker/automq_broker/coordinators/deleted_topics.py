"""Deletes the committed offsets of deleted topics, a few groups at a time.

If a topic is in the trash or was restored, `groups.saved_offsets` moves its offsets instead.

ORDER: a group is cleaned before its next request at the latest. No request therefore sees an offset of a deleted topic,
and no tombstone erases a commit for a new topic of the same name.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import chain
from typing import Final
from uuid import UUID

from automq_broker.concurrency.time_slicer import run_slice, run_sliced
from automq_broker.coordinators.runtime import StartTask
from automq_broker.coordinators.shard import Shard, ShardState
from automq_broker.groups.coordinator import Coordinator
from automq_broker.kernel.steps import Steps

_GROUP_COST: Final = 15
_NAME_COST: Final = 1
_TOPIC_COST: Final = 8
_DELETED_TOPIC_COST: Final = 60
_MOVE_STEP_COST: Final = 50


@dataclass(slots=True)
class _Backlog:
    """The groups of one shard that may have offsets of deleted topics. The values are numbers of metadata changes."""

    groups: dict[str, int] = field(default_factory=dict)
    """The first deletion since each group was last cleaned."""
    created: dict[str, int] = field(default_factory=dict)
    """The last creation of each topic since this backlog began."""
    restored: dict[str, int] = field(default_factory=dict)
    """The last restore under each name since this backlog began."""
    unknown: int = 0
    """The last change that may have restored any topic."""


class DeletedTopicCleaner:
    """Deletes the offsets of topics that no longer exist, or that were created again, from the groups of this broker."""

    def __init__(self, is_topic: Callable[[str], bool], start_task: StartTask) -> None:
        self._is_topic = is_topic
        self._start_task = start_task
        self._backlogs: dict[Shard[Coordinator], _Backlog] = {}
        self._changes = 0

    def topics_changed(
        self,
        shards: Iterable[Shard[Coordinator]],
        created: frozenset[str],
        *,
        is_any_gone: bool,
        departed: Mapping[UUID, str | None] | None = None,
    ) -> None:
        """Apply a metadata change to active shards. See `GroupCoordinators.topics_changed`."""
        self._changes += 1
        is_running, creations = bool(self._backlogs), dict.fromkeys(created, self._changes)
        restores = dict.fromkeys(filter(None, (departed or {}).values()), self._changes)
        for shard in shards:
            if is_any_gone:
                backlog = self._backlogs.setdefault(shard, _Backlog())
                group_ids = chain(shard.machine.groups, shard.machine.saved.group_ids())
                backlog.groups = dict.fromkeys(group_ids, self._changes) | backlog.groups
                backlog.restored |= restores
                backlog.unknown = self._changes if departed is None else backlog.unknown
                shard.machine.saved.trash_changed(departed)
            if shard in self._backlogs:
                self._backlogs[shard].created |= creations
        if not is_running and not run_slice(steps := self._clean_all()).is_done:
            self._start_task("delete offsets of deleted topics", run_sliced(steps, has_begun=True))

    def clean(self, shard: Shard[Coordinator], group_id: str) -> int:
        """Clean a group now if it is in the backlog, and return the cost."""
        backlog = self._backlogs.get(shard)
        if backlog is None or not (since := backlog.groups.pop(group_id, 0)) or shard.state is not ShardState.ACTIVE:
            return 0
        named = shard.machine.topic_names(group_id)
        gone = frozenset(name for name in named if backlog.created.get(name, 0) >= since or not self._is_topic(name))
        is_restored = backlog.unknown >= since or any(
            backlog.restored[name] >= since for name in backlog.restored.keys() & named
        )
        if not gone and not is_restored and not shard.machine.saved.may_be_released(group_id):
            return _GROUP_COST + _NAME_COST * len(named)
        if deleted := gone and gone - shard.machine.saved.recoverable(group_id, gone):
            shard.feed(shard.machine.on_topics_deleted, group_id, deleted)
        shard.feed(shard.machine.on_trash_changed, group_id, deleted, shard.handle.open_epoch)
        cost = _GROUP_COST + _TOPIC_COST * len(named) + _DELETED_TOPIC_COST * len(gone)
        return cost + shard.machine.saved.cost(group_id)

    def continue_move(self, shard: Shard[Coordinator], group_id: str) -> None:
        """Take the next step of a group's move of offsets in a later time slice."""

        def step() -> Steps[None]:
            if shard.state is ShardState.ACTIVE:
                shard.feed(shard.machine.on_move_due, group_id)
                yield _MOVE_STEP_COST + shard.machine.saved.cost(group_id)

        self._start_task("move offsets of trashed topics", run_sliced(step(), has_begun=True))

    def _clean_all(self) -> Steps[None]:
        while self._backlogs:
            for shard, backlog in list(self._backlogs.items()):
                for group_id in list(backlog.groups):
                    yield self.clean(shard, group_id)
                if not backlog.groups:
                    del self._backlogs[shard]
