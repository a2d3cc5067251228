"""Imports: a topic of a restore point or a backup becomes a new topic of the running cluster.

The importer (`offline.topic_import`) copies the objects itself, so brokers need no access to the source.

1. BeginImport creates the topic in the trash, settled, and leases object ids. A repeat finds that topic again,
   postpones its deadline and leases further ids. The leases belong to no broker, so they outlive restarts.
2. AddToImport gives each partition its leader epochs and its start offset, and then its ranges, in order. So the
   committed ends say where a later run continues.
   The source's offset gaps come last, and a new one if the topic keeps its name, by which consumers store offsets.
3. FinishImport restores the topic like a renamed one: on hold, at a higher leader epoch, and without its producers.

An unfinished import cannot be restored. The trash purges it at its deadline. `control.imports` has the rules.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from automq_broker.metadata.commands import Command, IdBlock
from automq_broker.metadata.rows import IMPORT_CONFIG, RENAMED_AT_CONFIG, ObjectRow, ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Topic

KEPT_MS: Final = 86_400_000
"""How long an unfinished import stays in the trash after its last BeginImport."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginImport(Command[IdBlock]):
    """Asks the controller to begin or resume the import of `origin` as `name`. It raises as CreateTopic does."""

    topic_id: UUID
    """Used only if the import is new."""
    name: str
    origin: str
    partitions: int
    configs: Mapping[str, str]
    replication_factor: int
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AddToImport(Command[None]):
    """Asks the controller to add either leader epochs and start offsets, or objects, or gaps. A repeat succeeds.

    Raises ClientFault UNKNOWN_TOPIC_ID unless the import is unfinished, and NotMine if an object has a retired id or
    does not continue its streams.
    """

    topic_id: UUID
    epochs: tuple[int, ...] = ()
    """Three numbers for each leader epoch: the stream id, the epoch and its first offset."""
    starts: tuple[int, ...] = ()
    """Two numbers for each stream without ranges: its id and its start offset."""
    objects: tuple[ObjectRow, ...] = ()
    gaps: tuple[int, ...] = ()
    """Three numbers for at most one offset gap of each stream: its id, and the gap's start and end. Gaps are added in
    ascending order, after the objects. One that starts beyond the committed end starts there."""
    now_ms: int


def is_unfinished(state: StateTables, topic_id: UUID) -> bool:
    """Whether a topic is in the trash because its import is not finished."""
    if (trashed := state.trash.get(topic_id)) is None:
        return False
    topic = state.stored_topics[topic_id]
    configs = state.configs(ResourceType.TOPIC, topic.name)
    # A rescue that repeats the last step sets no RENAMED_AT_CONFIG. A later deletion then differs by its time.
    return IMPORT_CONFIG in configs and RENAMED_AT_CONFIG not in configs and trashed.deleted_ms == topic.created_ms


def origin_config(state: StateTables, origin: str) -> str:
    """Return the value of IMPORT_CONFIG. With the cluster id, no import is resumed in a restored cluster."""
    return f"{origin} into {state.cluster_id}"


def find(state: StateTables, name: str, origin: str) -> Topic | None:
    """Return the live or unfinished topic with this name that is imported from `origin`."""
    live = [state.topic_ids[name]] if name in state.topic_ids else []
    unfinished = [each for each in state.trash_ids.get(name, ()) if is_unfinished(state, each)]
    for topic in map(state.stored_topics.__getitem__, (*live, *unfinished)):
        if state.configs(ResourceType.TOPIC, topic.name).get(IMPORT_CONFIG) == origin_config(state, origin):
            return topic
    return None
