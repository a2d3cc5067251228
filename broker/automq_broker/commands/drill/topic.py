"""Creates and removes the topic and the group of a drill."""

import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Final

from automq_broker.commands.common.kafka_client import NEVER_DESTROYED, TIMEOUT_S, Cluster, explain, library
from automq_broker.commands.common.partitions import offsets_at
from automq_broker.commands.common.retry import is_transient
from automq_broker.contract import trash
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused

_ATTEMPT_S: Final = 5.0
_PAUSE_S: Final = 0.2
_REFRESH_S: Final = 1.0
_RETRIED_ERRORS: Final = ("NOT_CONTROLLER", "REQUEST_TIMED_OUT", "THROTTLING_QUOTA_EXCEEDED")


class DrillTopic:
    """The admin requests of a drill.

    SAFETY: the name ends in 48 random bits, so a topic or a group with that name belongs to this drill.
    """

    def __init__(self, cluster: Cluster, name: str) -> None:
        """Connect to the cluster. Raises Refused if that fails."""
        self._cluster = cluster
        self._name = name
        self._admin = cluster.admin()
        NEVER_DESTROYED.append(self._admin)
        self._may_exist = False

    def create(
        self, partitions: int, replication_factor: int | None, configs: Mapping[str, str], gives_up: Callable[[], bool]
    ) -> None:
        """Create the topic so that it skips the trash, or else without that config, which Kafka lacks. Raises Refused."""
        from confluent_kafka.admin import NewTopic  # noqa: PLC0415 - an optional extra

        self._may_exist = True
        for extra in ({trash.RETENTION_CONFIG: "0"}, {}):
            new = NewTopic(self._name, partitions, replication_factor or -1, config={**extra, **configs})
            error = self._request(self._admin.create_topics, new, "TOPIC_ALREADY_EXISTS", gives_up)
            if error is None or _is_retried(error):
                break
        if error is not None:
            self._may_exist = _is_retried(error)
            raise Refused(f"cannot create topic {self._name}: {explain(self._cluster, error)}")

    def offsets(self, partitions: Collection[int], where: str) -> dict[int, int]:
        """Return the "earliest" or "latest" offset of the partitions, or nothing if a leader does not respond."""
        try:
            return offsets_at(self._cluster, self._admin, self._name, partitions, where)
        except Refused:
            return {}

    def remove(self, gives_up: Callable[[], bool]) -> list[str]:
        """Delete the topic and the group, and return a message for each that may remain.

        ORDER: the topic first. After that, a late offset commit cannot create the group again.
        """
        if not self._may_exist:
            return []
        errors = {
            "topic": self._request(self._admin.delete_topics, self._name, "UNKNOWN_TOPIC_OR_PART", gives_up),
            "group": self._request(self._admin.delete_consumer_groups, self._name, "GROUP_ID_NOT_FOUND", gives_up),
        }
        return [
            f"the {kind} may remain ({error.name()}); remove it with `{shell_command(f'automq {kind} delete', self._name)}`"
            for kind, error in errors.items()
            if error is not None
        ]

    def _request(
        self, send: Callable[..., Mapping[str, "Future[Any]"]], item: object, done: str, gives_up: Callable[[], bool]
    ) -> Any:
        """Send a request at least once, and return its last KafkaError or None. The error named `done` is a success."""
        while True:
            (response,) = send([item], request_timeout=_ATTEMPT_S).values()
            try:
                response.result(TIMEOUT_S)
            except TimeoutError:
                error = library().KafkaError(library().KafkaError._TIMED_OUT)
            except library().KafkaException as failure:
                error = failure.args[0]
            else:
                return None
            if error.name() == done:
                return None
            if not _is_retried(error) or gives_up():
                return error
            time.sleep(_PAUSE_S)
            # The client would keep waiting for a dead broker that it knows as the controller.
            with suppress(library().KafkaException):
                self._admin.list_topics(timeout=_REFRESH_S)


def _is_retried(error: Any) -> bool:
    return is_transient(error) or error.name() in _RETRIED_ERRORS
