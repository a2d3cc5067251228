"""Recognizes a retried metadata change that the controller refused only because its first attempt had succeeded.

Most commands are idempotent by a key that they carry, so a retry simply succeeds. A few get one of Kafka's errors the
second time. The sender, which knows that it retried, turns that error into the original result.
"""

from typing import Any

from automq_broker.kernel.errors import AutomqError, ClientFault, NotMine
from automq_broker.metadata.commands import Command, CreatePartitions, DeleteTopic, ReplaceObjects, TopicCreated
from automq_broker.metadata.state import State
from automq_broker.metadata.trash import PurgeTopic, RestoreTopic
from automq_broker.wire.codes import ErrorCode


def settle_repeat(command: Command[Any], refusal: AutomqError, state: State) -> object:
    """Return the first attempt's result if `refusal` shows that it was applied; otherwise raise `refusal`.

    `state` must include the commit at which the retry was refused.
    """
    code = refusal.code if isinstance(refusal, ClientFault) else None
    match command:
        case DeleteTopic() if code == ErrorCode.UNKNOWN_TOPIC_ID:
            return None
        case PurgeTopic() if code == ErrorCode.UNKNOWN_TOPIC_ID and command.topic_id not in state.stored_topics:
            return None
        case RestoreTopic() if code == ErrorCode.UNKNOWN_TOPIC_ID:
            has_old_id = state.topic_ids.get(command.name) == command.topic_id
            if has_old_id or (command.new_topic_id in state.stored_topics and command.new_topic_id != command.topic_id):
                return None
        case CreatePartitions() if code == ErrorCode.INVALID_PARTITIONS:
            topic = state.topic_by_id(command.topic_id)
            if topic is not None and len(topic.partitions) == command.total:
                return TopicCreated(topic=topic)
        case ReplaceObjects() if isinstance(refusal, NotMine):
            if command.added and all(state.object_or_deleting(row.object_id) is not None for row in command.added):
                return None
        case _:
            pass
    raise refusal
