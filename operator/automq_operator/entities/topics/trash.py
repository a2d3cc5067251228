"""Finds an AutoMQTopic's deleted topics in the trash, and decides on its requests to restore one or to release a hold.

A spec stays as it is after the operator has acted on it. So each request applies to one deletion or one hold, and a
field that is left in a manifest has no effect on a later one.
"""

import base64
from collections.abc import Mapping
from typing import Final
from uuid import UUID

from automq_broker.contract.admin.trash import TrashedTopic

from automq_operator.entities.conditions import ReadyCondition
from automq_operator.entities.topics.planner import CONFLICT, LOST, Topic, TopicResource
from automq_operator.status import TopicRestoreStatus, TrashedTopicStatus, stamp

RESTORING: Final = "Restoring"
RESTORE_REFUSED: Final = "RestoreRefused"
_LISTED_MAX: Final = 10
_LAST_S: Final = 253_402_300_799
"""The end of the year 9999."""


def has_lost_topics(entity: TopicResource, topic: Topic | None) -> bool:
    """Whether the trash may hold a topic that the resource has managed."""
    return any(topic is None or each != topic.topic_id for each in entity.managed_ids)


class TopicTrash:
    """The part of the trash that belongs to one AutoMQTopic. `topic` is the topic that has the resource's name now."""

    def __init__(self, entity: TopicResource, topic: Topic | None, trash: Mapping[UUID, TrashedTopic]) -> None:
        self._entity = entity
        self._topic = topic
        # SAFETY: the ids come from the status, and the namespace's prefixes were checked for the name. A spec alone
        # therefore never reaches a topic of another team, or an earlier topic of the same name.
        found = (trash[each] for each in entity.managed_ids if each in trash and trash[each].name == entity.topic)
        rows = sorted(found, key=lambda each: each.deleted_ms)
        # The first deletion usually took the records that matter, so it stays listed however many follow.
        del rows[_LISTED_MAX - 1 : -1]
        self._rows = {each.topic_id: each for each in rows}

    @property
    def status(self) -> list[TrashedTopicStatus]:
        """The value of `status.trash`."""
        return [
            TrashedTopicStatus(
                topic_id=id_text(each.topic_id), deleted_at=_time(each.deleted_ms), purge_at=_time(each.purge_ms)
            )
            for each in self._rows.values()
        ]

    @property
    def restore(self) -> TopicRestoreStatus | None:
        """The value of `status.restore`. It is None without a request, or if the request can never succeed."""
        wanted, recorded = self._entity.restore_from, self._entity.restore
        if wanted is None:
            return None
        if recorded is not None and recorded.topic_id != id_text(wanted):
            recorded = None
        done = TopicRestoreStatus(topic_id=id_text(wanted), state="Done")
        if recorded == done or (self._topic is not None and self._topic.topic_id == wanted):
            return done
        if wanted not in self._rows:
            return None
        deleted_at = _time(self._rows[wanted].deleted_ms)
        pending = TopicRestoreStatus(topic_id=id_text(wanted), state="Pending", deleted_at=deleted_at)
        # Another time of deletion means that the topic was restored and deleted again since the request.
        return pending if recorded in (None, pending) else done

    @property
    def _requested(self) -> TrashedTopic | None:
        wanted, restore = self._entity.restore_from, self.restore
        return self._rows[wanted] if wanted is not None and restore and restore.state == "Pending" else None

    @property
    def to_restore(self) -> UUID | None:
        """The id of the topic to restore now."""
        row = self._requested
        is_name_available = self._topic is None or self._entity.may_swap
        return row.topic_id if row is not None and is_name_available else None

    @property
    def is_newly_restored(self) -> bool:
        """Whether the topic exists and the resource's status still has it in the trash."""
        if self._topic is None:
            return False
        recorded, topic_id = self._entity.restore, self._topic.topic_id
        is_pending = recorded is not None and (recorded.topic_id, recorded.state) == (id_text(topic_id), "Pending")
        return is_pending or topic_id in self._entity.trashed

    @property
    def held_since(self) -> str | None:
        """The value of `status.heldSince`."""
        since_ms = self._topic.held_since_ms if self._topic is not None else None
        return None if since_ms is None else _time(since_ms)

    @property
    def to_release(self) -> UUID | None:
        """The id of the topic whose hold is to be released now."""
        return self._topic.topic_id if self._topic and self._entity.release_hold == self.held_since else None

    def how_to_restore(self, topic_id: UUID | None) -> str:
        """Return the deadline and the instructions for restoring this topic, or "" if it is not in the trash."""
        if topic_id is None or topic_id not in self._rows:
            return ""
        steps = f"set spec.restoreFrom to {id_text(topic_id)}"
        if self._topic is not None:
            steps += " and spec.restoreSwap to true"
        if self._entity.restore_from == topic_id and self._requested is None:
            steps = f"remove spec.restoreFrom, which was used already, wait until status.restore is gone, and {steps}"
        return f"it is in the trash until {_time(self._rows[topic_id].purge_ms)}; to restore it, {steps}"

    def condition(self, verdict: ReadyCondition, refusal: str) -> ReadyCondition:
        """Return the Ready condition, given the one that ignores the trash and the brokers' refusal of a request."""
        if verdict.reason == CONFLICT or self._entity.is_going:
            return verdict
        if self._entity.restore_from is not None and ((restore := self.restore) is None or restore.state != "Done"):
            return self._restore_condition(self._entity.restore_from, refusal)
        if refusal:
            return ReadyCondition(False, "Refused", f"the hold was not released: {refusal}")
        advice = next(filter(None, map(self.how_to_restore, self._rows)), "")
        if verdict.reason == LOST and advice:
            return ReadyCondition(False, LOST, f"the topic was deleted outside the operator; {advice}")
        note = f"; an earlier topic of this name was deleted; {advice}" if advice else ""
        if self.held_since is not None:
            note = f"; no record expires until you set spec.releaseHold to {self.held_since}"
        return ReadyCondition(True, verdict.reason, verdict.message + note) if verdict.is_ready else verdict

    def _restore_condition(self, wanted: UUID, refusal: str) -> ReadyCondition:
        row = self._requested
        if row is None:
            # The message is the same whether or not the trash has this id, because it may be another team's.
            return ReadyCondition(
                False,
                RESTORE_REFUSED,
                f"topic {id_text(wanted)} is not in status.trash: it was purged, or this resource never managed it, as "
                "after the resource was recreated. Remove spec.restoreFrom, or ask an administrator to run automq topic "
                "restore",
            )
        deadline = f"the deleted topic is in the trash until {_time(row.purge_ms)}"
        if self._topic is not None and not self._entity.may_swap:
            why = "another topic has the name; set spec.restoreSwap to true to move that one to the trash"
            return ReadyCondition(False, RESTORE_REFUSED, f"{deadline}, but {why}")
        if refusal:
            return ReadyCondition(False, RESTORE_REFUSED, f"{deadline}, but the brokers refuse: {refusal}")
        return ReadyCondition(False, RESTORING, f"{deadline}, and the operator waits for the brokers to restore it")


def id_text(topic_id: UUID) -> str:
    """Return a topic id as Kafka's tools show it."""
    return base64.urlsafe_b64encode(topic_id.bytes).decode().rstrip("=")


def parse_id(text: str) -> UUID:
    """Parse a topic id as Kafka's tools show it. Raises ValueError."""
    return UUID(bytes=base64.urlsafe_b64decode(f"{text}=="))


def _time(epoch_ms: int) -> str:
    # A retention of "forever" is beyond the years that a timestamp can have.
    return stamp(min(epoch_ms // 1000, _LAST_S))
