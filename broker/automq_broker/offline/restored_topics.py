"""Gives each topic one current name before `automq rescue` plans, although deletions and restores have changed it.

An object names a topic as it was at the upload: by its name, by its stored name in the trash, or by the name and id from
before a restore. All of these ids have one `topic_lineage`. The older metadata decides, unless an upload is newer.

Among several topics with one name, only one can keep it. In a cluster that may have a trash, the others are kept too,
because a restore leaves no trace in the bucket until the topic's next upload.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.ids import successor_topic_id, topic_lineage
from automq_broker.metadata import features, trash
from automq_broker.metadata.configs.table import is_table_config
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.records import ConfigsChanged, TopicRestored, TopicTrashed
from automq_broker.metadata.rows import ResourceType, is_trash_name, original_name, trash_name
from automq_broker.metadata.state import State
from automq_broker.object_plans.recreated_topics import present_topics
from automq_broker.objects.object_types import ObjectIndex, SliceIndex
from automq_broker.offline.survey import Survey

REPLACED_TOPIC: Final = "rescued-topic-{}"
"""The name for a replaced topic where nothing shows that all brokers know the trash. The number is its first stream id."""


class _Label(NamedTuple):
    """The id and the stored name of a topic."""

    topic_id: UUID
    name: str


class CurrentNames:
    """Renames the topics in a survey. `survey` is the result, and `notes` says what the user should check."""

    def __init__(self, survey: Survey, cluster_id: str | None, new_ids: Iterator[UUID], now_ms: int) -> None:
        self._cluster_id = cluster_id
        self._new_ids = new_ids
        self._now_ms = now_ms
        self._older = None if survey.older is None else survey.older.state.draft()
        self._labels: dict[bytes, _Label] = {}
        """The current label of each lineage."""
        self.notes: list[str] = []
        uploads = _last_uploads(self._own_objects(survey))
        self.has_trash = _shows_trash(uploads, self._older)
        """Whether the cluster certainly had the feature level of the trash."""
        self._follow_uploads(uploads)
        if self.has_trash or self._older is None:
            self._keep_replaced(self._own_objects(self._renamed(survey)))
        self.survey = self._renamed(survey)

    def _own_objects(self, survey: Survey) -> list[ObjectIndex]:
        return [index for _, index, _ in survey.objects if self._cluster_id in (None, index.header.cluster_id)]

    def _follow_uploads(self, uploads: Sequence[SliceIndex]) -> None:
        older = self._older
        for topic in older.stored_topics.values() if older else ():
            self._labels[topic_lineage(topic.topic_id)] = _Label(topic.topic_id, topic.name)
        for piece in uploads:
            lineage = topic_lineage(piece.topic_id)
            known = self._labels.get(lineage)
            if older is None or known is None or known.topic_id not in older.stored_topics:
                self._labels[lineage] = _Label(piece.topic_id, piece.topic)
            elif known != (piece.topic_id, piece.topic) and _is_newer(piece, known, older):
                self._move_to_trash(known)
                if not is_trash_name(piece.topic):
                    self._restore(older, known.topic_id, _Label(piece.topic_id, piece.topic))

    def _move_to_trash(self, label: _Label) -> None:
        if is_trash_name(label.name):
            return
        self._labels[topic_lineage(label.topic_id)] = label._replace(name=trash_name(label.name, label.topic_id))
        if self._older is not None and label.topic_id in self._older.stored_topics:
            self._older.replay(TopicTrashed(deleted_ms=self._now_ms, purge_ms=self._now_ms, topic_id=label.topic_id))

    def _restore(self, older: State, topic_id: UUID, label: _Label) -> None:
        """Repeat a restore that the older metadata lacks. SAFETY: without the hold, the restored records could expire."""
        if (swapped := older.topic_ids.get(label.name)) is not None:
            self._move_to_trash(_Label(swapped, label.name))
        older.replay(TopicRestored(topic_id=topic_id, new_topic_id=label.topic_id, name=label.name))
        configs = older.configs(ResourceType.TOPIC, label.name)
        older.replay(
            ConfigsChanged(
                resource_type=ResourceType.TOPIC,
                resource_name=label.name,
                upserts=(HOLD_CONFIG, str(self._now_ms)),
                deletes=() if label.topic_id == topic_id else tuple(filter(is_table_config, configs)),
            )
        )
        self._labels[topic_lineage(topic_id)] = label
        self.notes.append(
            f"topic {label.name} was restored from the trash: its retention is on hold until it is released"
        )

    def _keep_replaced(self, objects: Sequence[ObjectIndex]) -> None:
        """Give other names to the topics that lose theirs. `diverged_histories` decides if a stream id was used twice."""
        older = self._older
        owners = {each.stream_id: each.topic_id for each in older.streams.values()} if older else {}
        first_streams: dict[_Label, int] = {}
        for piece in (piece for index in objects for piece in index.slices):
            if older is not None and piece.stream_id < older.next_stream_id and piece.stream_id not in older.streams:
                continue  # purged
            if owners.setdefault(piece.stream_id, piece.topic_id) != piece.topic_id:
                return
            label = _Label(piece.topic_id, piece.topic)
            first_streams[label] = min(piece.stream_id, first_streams.get(label, piece.stream_id))
        candidates = [(name, topic_id) for topic_id, name in first_streams if name not in INTERNAL_TOPICS]
        present = present_topics(candidates, objects, is_forked=False, may_be_restored=True)
        for label, stream_id in first_streams.items():
            if present.get(label.name, label.topic_id) == label.topic_id:
                continue
            if self.has_trash:
                self._move_to_trash(label)
                place = "is in the trash: if it is the right one, restore it with --swap"
            else:
                name = REPLACED_TOPIC.format(stream_id)
                new_id = successor_topic_id(label.topic_id, next(self._new_ids))
                self._labels[topic_lineage(label.topic_id)] = _Label(new_id, name)
                place = f"comes back as topic {name}: check it, and delete it if it is not needed"
            self.notes.append(f"several topics had the name {label.name}, and the one with id {label.topic_id} {place}")

    def _renamed(self, survey: Survey) -> Survey:
        objects = tuple((key, self._renamed_index(index), size) for key, index, size in survey.objects)
        older = None if survey.older is None or self._older is None else replace(survey.older, state=self._older)
        return replace(survey, objects=objects, older=older)

    def _renamed_index(self, index: ObjectIndex) -> ObjectIndex:
        slices = tuple(map(self._renamed_slice, index.slices))
        return index if slices == index.slices else replace(index, slices=slices)

    def _renamed_slice(self, piece: SliceIndex) -> SliceIndex:
        """Rename a slice. Only the trash changes a topic's name without changing its id."""
        label = self._labels.get(topic_lineage(piece.topic_id))
        if label is None or label == (piece.topic_id, piece.topic):
            return piece
        if label.topic_id == piece.topic_id and original_name(label.name) != original_name(piece.topic):
            return piece
        return replace(piece, topic_id=label.topic_id, topic=label.name)


def _last_uploads(objects: Sequence[ObjectIndex]) -> list[SliceIndex]:
    """Return each topic's last slice, the oldest first.

    Only a stream's highest epoch counts, because a fenced broker may upload late and under an old name.
    """
    by_stream: dict[tuple[bytes, int], list[tuple[int, int, SliceIndex]]] = defaultdict(list)
    for index in objects:
        for piece in index.slices:
            key = topic_lineage(piece.topic_id), piece.stream_id
            by_stream[key].append((piece.stream_epoch, index.header.created_ms, piece))
    of_streams = sorted((max(each, key=lambda row: row[:2]) for each in by_stream.values()), key=lambda row: row[1])
    last = {topic_lineage(piece.topic_id): piece for _, _, piece in of_streams}
    return [piece for _, _, piece in of_streams if last[topic_lineage(piece.topic_id)] is piece]


def _shows_trash(uploads: Sequence[SliceIndex], older: State | None) -> bool:
    if older is not None and features.is_on(older, features.TOPIC_VERSION):
        return True
    return any(is_trash_name(piece.topic) for piece in uploads)


def _is_newer(piece: SliceIndex, known: _Label, older: State) -> bool:
    """Whether a slice was written after the older metadata. A restore begins a new epoch, and a deletion does not."""
    stream = older.streams.get(piece.stream_id)
    if stream is None:
        return piece.stream_id >= older.next_stream_id
    if not is_trash_name(piece.topic):
        return piece.stream_epoch > stream.epoch
    return piece.stream_epoch >= max(stream.epoch, trash.restored_epoch(older.configs(ResourceType.TOPIC, known.name)))
