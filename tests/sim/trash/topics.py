"""Follows each topic of the workload through the committed metadata, and checks R1 to R3 there.

A command may take effect long after its sender gave up, and twice. So the model follows the metadata and not the commands.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field

from automq_broker.contract.trash import HOLD_CONFIG, RETENTION_CONFIG
from automq_broker.metadata.rows import TopicRow, is_hidden_config
from automq_broker.metadata.state import State

from sim.checks.history import Violation
from sim.workload.clients import Scene, TopicModel

_FOLLOW_INTERVAL_S = 0.1


@dataclass(slots=True, eq=False, kw_only=True)
class FollowedTopic(TopicModel):
    """A topic that keeps its identity through the trash. `name` and `topic_id` are the latest that were committed."""

    configs: Mapping[str, str]
    first_stream: int | None = None
    """Identifies the topic once it exists, because a restore keeps the streams."""
    is_trashed: bool = False
    is_gone: bool = False
    hold: str | None = None
    held_starts: list[int] = field(default_factory=list)
    """The start offsets of the partitions when the hold was first seen."""

    @property
    def is_briefly_in_trash(self) -> bool:
        """Whether the topic's deadline in the trash passes during the run."""
        return RETENTION_CONFIG in self.configs


class Topics:
    """All topics of a run. `counts` says how often each change was committed."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self.all: list[FollowedTopic] = []
        self.counts = dict.fromkeys(("trashed", "restored", "renamed", "swapped", "released", "purged"), 0)

    def trashed(self) -> list[FollowedTopic]:
        """Return the topics in the trash."""
        return [topic for topic in self.all if topic.is_trashed]

    def give_up(self, topic: FollowedTopic) -> None:
        """Allow the topic to leave the metadata."""
        for key in topic.all_keys():
            self._scene.history.of(key).is_deleted = True

    def is_given_up(self, topic: FollowedTopic) -> bool:
        """Whether the topic may leave the metadata."""
        return self._scene.history.of((topic.topic_id, 0)).is_deleted

    async def run(self) -> None:
        """Follow the metadata until the workload ends."""
        while not self._scene.is_ending:
            self.follow()
            await asyncio.sleep(_FOLLOW_INTERVAL_S)

    def follow(self) -> None:
        """Update every topic from the committed metadata. Raises Violation."""
        if (state := self._scene.world.agreed_on()) is None:
            return
        for topic in self.all:
            if topic.first_stream is None and (created := state.stored_topics.get(topic.topic_id)) is not None:
                topic.first_stream = created.streams[0]
            if topic.first_stream is not None and not topic.is_gone:
                self._follow(topic, state)

    def _follow(self, topic: FollowedTopic, state: State) -> None:
        was_trashed, stream = topic.is_trashed, state.streams.get(topic.first_stream)
        if stream is None:
            if not self.is_given_up(topic):
                raise Violation(f"R1: topic {topic.name} is gone without a purge")
            topic.is_gone, topic.is_live, topic.is_trashed = True, False, False
            self.counts["purged"] += 1
            return
        row = state.topic_by_id(stream.topic_id)
        topic.is_live, topic.is_trashed = row is not None and not self.is_given_up(topic), row is None
        if topic.is_trashed != was_trashed:
            self.counts["trashed" if topic.is_trashed else "restored"] += 1
        if row is not None:
            self._follow_name(topic, row)
            self._check_configs(topic, row, state)

    def _follow_name(self, topic: FollowedTopic, row: TopicRow) -> None:
        if row.topic_id != topic.topic_id:
            history = self._scene.history
            for key in topic.all_keys():
                history.partitions[row.topic_id, key[1]] = history.of(key)
            topic.topic_id, topic.name = row.topic_id, row.name
            self.counts["renamed"] += 1

    def _check_configs(self, topic: FollowedTopic, row: TopicRow, state: State) -> None:
        configs = {name: value for name, value in row.configs.items() if not is_hidden_config(name)}
        hold = row.configs.get(HOLD_CONFIG)
        if configs != topic.configs:
            raise Violation(f"R2: topic {topic.name} was created with {topic.configs}, and has {configs}")
        starts = [state.streams[each.stream_id].start_offset for each in row.partitions]
        if hold != topic.hold:
            self.counts["released"] += hold is None
            topic.hold, topic.held_starts = hold, starts
        if hold is not None and topic in self._scene.topics:
            for key, before, start in zip(topic.all_keys(), topic.held_starts, starts, strict=True):
                if start > max(before, self._scene.history.of(key).start_requested):
                    raise Violation(f"R3: {topic.name}-{key[1]} is held, and its start went from {before} to {start}")
