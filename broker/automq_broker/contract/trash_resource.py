"""How Kafka clients reach the trash: through topic resources of the config APIs whose names begin with `trash:`.

Kafka has no API for a trash. Every admin client can send DescribeConfigs and IncrementalAlterConfigs, with every kind
of login, and a topic's name cannot contain a colon.

- DescribeConfigs of `trash:` lists the trash, and of `trash:NAME` the topics that had this name. Each entry has a topic
  id and a `TrashedTopic` as JSON. One more entry, RETENTION_CONFIG, says how long a deleted topic would stay.
- IncrementalAlterConfigs of `trash:NAME` sets one entry, whose name is the action: RESTORE, PURGE or RELEASE.

Such a request has no other resource.
"""

from typing import Final
from uuid import UUID

from automq_broker.contract.admin.trash import PurgeRequest, RestoreRequest, TrashedTopic
from automq_broker.contract.trash import RETENTION_CONFIG

PREFIX: Final = "trash:"

RESTORE: Final = "restore"
"""The entry that restores a topic. Its value is a `CheckedRestore` as JSON."""
PURGE: Final = "purge"
"""The entry that purges a topic. Its value is a `CheckedPurge` as JSON."""
RELEASE: Final = "release"
"""The entry that releases the hold of the existing topic NAME. Its value is empty, or the id that the topic must have."""

HOLD_MEANING: Final = "retention and compaction are paused since a restore or an undo"
_SAME_NAME_ADVICE: Final = (
    "Consumer groups rejoin and resume at their restored offsets. If consumers store their own offsets, discard those "
    "of a newer topic with this name."
)
_NEW_NAME_ADVICE: Final = "Groups have their offsets under the new name. Subscribe the consumers to it."


class CheckedPurge(PurgeRequest):
    """A purge that is refused unless the topic was deleted at `deleted_ms`, if that is given.

    A topic keeps its id when it is restored and deleted again, so the id alone does not identify what a user saw.
    """

    deleted_ms: int | None = None


class CheckedRestore(RestoreRequest):
    """A restore with the condition of `CheckedPurge`. With `swapped_id`, only that topic may be moved to the trash."""

    deleted_ms: int | None = None
    swapped_id: UUID | None = None


def client_advice(old_name: str, name: str) -> str:
    """Return what the user must do about a restored topic's clients."""
    return _SAME_NAME_ADVICE if name == old_name else _NEW_NAME_ADVICE


def parse_entry(name: str, value: str | None) -> TrashedTopic | None:
    """Return the topic in an entry of DescribeConfigs, or None if the entry is not about a topic."""
    return None if name == RETENTION_CONFIG or value is None else TrashedTopic.model_validate_json(value)
