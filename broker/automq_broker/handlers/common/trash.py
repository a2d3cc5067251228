"""Lists the trash, restores and purges topics, and releases holds, for Kafka clients and for the admin API.

The callers authorize first. They also bring the broker's metadata up to date before a change.
"""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Protocol
from uuid import UUID, uuid5

from automq_broker.contract.admin.trash import Restored, RestoreRequest, TrashedTopic
from automq_broker.handlers.common.schema_validation import check_registry_is_on
from automq_broker.handlers.context import BrokerConfigs
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import successor_topic_id
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import trash
from automq_broker.metadata.commands import Command
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.codes import ErrorCode

_ROW_COST = 20


class AuditLog(Protocol):
    """The interface for writing an audit line that names the caller."""

    def __call__(self, event: str, **what: object) -> None: ...


def described(state: State, topic_ids: Iterable[UUID]) -> Steps[list[TrashedTopic]]:
    """Describe those of the topics that are still in the trash."""
    found = []
    for topic_id in topic_ids:
        if (entry := (yield from trash.entry(state, topic_id))) is not None:
            found.append(TrashedTopic(**entry._asdict(), is_name_taken=entry.name in state.topic_ids))
        yield _ROW_COST
    return found


def not_in_trash(topic_id: UUID) -> ClientFault:
    """Return the error for a topic that cannot be restored or purged."""
    return ClientFault(ErrorCode.UNKNOWN_TOPIC_ID, f"The topic with the id {topic_id} is not in the trash.")


@dataclass(frozen=True, slots=True, kw_only=True)
class TrashActions:
    """Changes the trash for one caller. Each method can be repeated, and raises ClientFault or what `submit` raises."""

    metadata: Metadata
    submit: Callable[[Command[None]], Awaitable[None]]
    clock: Clock
    is_deletion_enabled: bool
    broker_configs: BrokerConfigs
    audit: AuditLog

    async def restore(self, request: RestoreRequest) -> Restored:
        """Restore a topic, and return its name and id. See `trash.RestoreTopic` for the errors."""
        state, topic_id = self.metadata.state, request.topic_id
        trashed = state.trash.get(topic_id)
        if trashed is None:
            return self._restored_earlier(request)
        name = request.name or trashed.name
        swapped = state.topic_ids.get(name) if request.swap else None
        if swapped is not None:
            self._check_deletion_enabled()
        if name != trashed.name:
            configs = state.configs(ResourceType.TOPIC, state.stored_topics[topic_id].name)
            check_registry_is_on(configs, self.broker_configs)
        # The new id depends only on the request, so two brokers that get the same request agree on it.
        new_id = topic_id if name == trashed.name else successor_topic_id(topic_id, uuid5(topic_id, name))
        await self.submit(
            trash.RestoreTopic(
                topic_id=topic_id, name=name, new_topic_id=new_id, swaps=swapped is not None, now_ms=self.clock.now_ms()
            )
        )
        if swapped is not None:
            self.audit("topic deleted", topic=name, topic_id=swapped)
        self.audit("topic restored", topic=name, topic_id=new_id, old_name=trashed.name, old_topic_id=topic_id)
        return Restored(name=name, topic_id=new_id)

    async def purge(self, topic_id: UUID) -> bool:
        """Purge a topic. Return False if it is gone already. Raises UNKNOWN_TOPIC_ID if it still exists elsewhere."""
        state = self.metadata.state
        if trash.current_id(state, topic_id) is None:
            return False
        if (trashed := state.trash.get(topic_id)) is None:
            raise not_in_trash(topic_id)
        self._check_deletion_enabled()
        await self.submit(
            trash.PurgeTopic(topic_id=topic_id, now_ms=self.clock.now_ms(), deleted_ms=trashed.deleted_ms)
        )
        self.audit("topic purged", topic=trashed.name, topic_id=topic_id)
        return True

    async def release(self, topic_id: UUID) -> bool:
        """Release a topic's hold. Return False if it has none."""
        state = self.metadata.state
        topic = state.live_topic(topic_id)
        if topic is None or trash.held_since_ms(state.configs(ResourceType.TOPIC, topic.name)) is None:
            return False
        await self.submit(trash.ReleaseHold(topic_id=topic_id))
        self.audit("hold released", topic=topic.name, topic_id=topic_id)
        return True

    def _restored_earlier(self, request: RestoreRequest) -> Restored:
        """Return the result of a repeated request. Raises ClientFault unless the topic exists under the wanted name."""
        state = self.metadata.state
        current = trash.current_id(state, request.topic_id)
        topic = None if current is None else state.live_topic(current)
        if topic is None or not (topic.name == request.name if request.name else current == request.topic_id):
            raise not_in_trash(request.topic_id)
        return Restored(name=topic.name, topic_id=topic.topic_id)

    def _check_deletion_enabled(self) -> None:
        if not self.is_deletion_enabled:
            raise ClientFault(ErrorCode.TOPIC_DELETION_DISABLED, "delete.topic.enable is false")
