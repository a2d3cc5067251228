"""The Kafka admin requests of the table worker and of `automq tables`."""

import re
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec

from automq_broker.contract import offset_gaps
from automq_broker.contract.tables import CONFIG_PREFIX, GAPS_PREFIX, GROUP, Report
from automq_broker.tables.errors import UnavailableError

TIMEOUT_S: Final = 5.0
RETENTION_CONFIGS: Final = ("cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms")
_TOPICS_PER_REQUEST: Final = 500
_COORDINATOR_MOVES: Final = (
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
)
_UNKNOWN_RESOURCE: Final = (KafkaError.TOPIC_EXCEPTION, KafkaError.TOPIC_AUTHORIZATION_FAILED)
_COMMITTER: Final = {
    "group.id": GROUP,
    "group.protocol": "classic",
    "enable.auto.commit": False,
    "session.timeout.ms": 5000,  # how long a commit waits for a coordinator
    "socket.timeout.ms": 2500,
}
_CONNECTION_DETAILS: Final = re.compile(r" \(after \d+ms in state .*\)$")

Offsets = dict[int, int]
"""An offset for each partition of one topic."""


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic with its table and retention configs. `leaders` has each partition's broker address, or None."""

    name: str
    leaders: Mapping[int, tuple[str, int] | None]
    configs: Mapping[str, str | None]


@dataclass(frozen=True, slots=True)
class Published:
    """The offsets and the report that the worker has published for one topic."""

    offsets: Offsets
    report: Report | None


class Cluster:
    """A blocking, thread-safe admin client. Every request raises UnavailableError if it fails."""

    def __init__(self, config: Mapping[str, Any]) -> None:
        """Create the client without connecting. Raises UnavailableError if librdkafka refuses the config."""
        self._cause = ""
        self._config = config
        self._committer: Any = None
        try:
            self._admin = AdminClient({**config, "allow.auto.create.topics": False, "error_cb": self._note})
        except KafkaException as error:
            raise UnavailableError(f"invalid Kafka client settings: {error.args[0].str()}") from error

    def topics(self, names: Collection[str] | None = None) -> tuple[str, dict[str, Topic | None]]:
        """Return the cluster id and the topics. A topic is None if its configs cannot be read at the moment."""
        with self._failing_as("list the topics"):
            metadata = self._admin.list_topics(timeout=TIMEOUT_S)
        brokers = {number: (each.host, each.port) for number, each in metadata.brokers.items()}
        listed = sorted(name for name in metadata.topics if names is None or name in names)
        found: dict[str, Topic | None] = dict.fromkeys(listed)
        for start in range(0, len(listed), _TOPICS_PER_REQUEST):
            for name, configs in self._configs(listed[start : start + _TOPICS_PER_REQUEST]).items():
                if partitions := metadata.topics[name].partitions:
                    found[name] = Topic(name, {i: brokers.get(each.leader) for i, each in partitions.items()}, configs)
        return metadata.cluster_id or "", found

    def _configs(self, names: list[str]) -> dict[str, dict[str, str | None]]:
        resources = [ConfigResource(ConfigResource.Type.TOPIC, name) for name in names]
        found = {}
        with self._failing_as("describe the topics' configs"):
            for resource, future in self._admin.describe_configs(resources, request_timeout=TIMEOUT_S).items():
                error = future.exception(2 * TIMEOUT_S)
                if _code(error) not in (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.TOPIC_AUTHORIZATION_FAILED):
                    found[resource.name] = {
                        key: entry.value
                        for key, entry in future.result().items()
                        if key.startswith(CONFIG_PREFIX) or key in RETENTION_CONFIGS
                    }
        return found

    def topic_ids(self, names: Collection[str]) -> dict[str, str]:
        """Return the id of each of these topics that exists."""
        if not names:
            return {}
        with self._failing_as("describe the topics"):
            futures = self._admin.describe_topics(TopicCollection(list(names)), request_timeout=TIMEOUT_S)
            return {
                name: str(future.result().topic_id)
                for name, future in futures.items()
                if _code(future.exception(2 * TIMEOUT_S)) != KafkaError.UNKNOWN_TOPIC_OR_PART
            }

    def start_offsets(self, topic: str, partitions: Collection[int]) -> Offsets:
        """Return the log start offsets."""
        return self._offsets(topic, partitions, OffsetSpec.earliest(), IsolationLevel.READ_UNCOMMITTED)

    def end_offsets(self, topic: str, partitions: Collection[int], *, stable: bool) -> Offsets:
        """Return the last stable offsets, or the high watermarks."""
        level = IsolationLevel.READ_COMMITTED if stable else IsolationLevel.READ_UNCOMMITTED
        return self._offsets(topic, partitions, OffsetSpec.latest(), level)

    def offsets_at(self, topic: str, partitions: Collection[int], time_ms: int) -> Offsets:
        """Return the first offset with a timestamp of at least `time_ms`, or -1 where there is none."""
        return self._offsets(topic, partitions, OffsetSpec.for_timestamp(time_ms), IsolationLevel.READ_UNCOMMITTED)

    def gap_ends(self, topic: str) -> Offsets:
        """Return the offsets from which compaction has removed nothing. A broker of an earlier release names none."""
        resource = ConfigResource(ConfigResource.Type.TOPIC, GAPS_PREFIX + topic)
        with self._failing_as(f"ask what compaction has removed from {topic}"):
            future = self._admin.describe_configs([resource], request_timeout=TIMEOUT_S)[resource]
            if _code(future.exception(2 * TIMEOUT_S)) in _UNKNOWN_RESOURCE:
                return {}
            return {int(number): int(entry.value) for number, entry in future.result().items()}

    def skipped(self, topic: str, starts: Offsets, ends: Offsets) -> dict[int, offset_gaps.Gaps]:
        """Return the offset gaps by partition, if one may lie between these offsets."""
        if not any(offset_gaps.may_have_gap(starts.get(number, 0), end) for number, end in ends.items()):
            return {}
        return self.gaps(topic)

    def gaps(self, topic: str) -> dict[int, offset_gaps.Gaps]:
        """Return all offset gaps of a topic by partition."""
        resource = ConfigResource(ConfigResource.Type.TOPIC, offset_gaps.PREFIX + topic)
        with self._failing_as(f"ask which offsets {topic} has skipped"):
            future = self._admin.describe_configs([resource], request_timeout=TIMEOUT_S)[resource]
            if _code(future.exception(2 * TIMEOUT_S)) in (*_UNKNOWN_RESOURCE, KafkaError.UNKNOWN_TOPIC_OR_PART):
                return {}
            return {int(number): offset_gaps.decode(entry.value) for number, entry in future.result().items()}

    def _offsets(self, topic: str, partitions: Collection[int], spec: Any, level: Any) -> Offsets:
        wanted = {TopicPartition(topic, number): spec for number in partitions}
        with self._failing_as(f"list the offsets of {topic}", refreshes=topic):
            futures = self._admin.list_offsets(wanted, isolation_level=level, request_timeout=TIMEOUT_S)
            return {each.partition: future.result(2 * TIMEOUT_S).offset for each, future in futures.items()}

    def published(self) -> dict[str, Published]:
        """Return what the worker has published, by topic."""
        with self._failing_as(f"read the offsets of the group {GROUP}"):
            request = [ConsumerGroupTopicPartitions(GROUP)]
            deadline = time.monotonic() + TIMEOUT_S
            while True:
                future = self._admin.list_consumer_group_offsets(request, request_timeout=TIMEOUT_S)[GROUP]
                if _code(future.exception(2 * TIMEOUT_S)) not in _COORDINATOR_MOVES or time.monotonic() > deadline:
                    break
                time.sleep(0.2)
            rows = [each for each in future.result().topic_partitions if each.offset >= 0]
        reports = {each.topic: Report.from_metadata(each.metadata) for each in rows if each.partition == 0}
        found = {each.topic: Published({}, reports.get(each.topic)) for each in rows}
        for each in rows:
            found[each.topic].offsets[each.partition] = each.offset
        return found

    def publish(self, tables: Mapping[str, Published]) -> set[str]:
        """Commit offsets and reports to the worker's group, and return the topics for which a partition was refused."""
        rows = [
            TopicPartition(topic, number, offset, each.report.to_metadata() if each.report and number == 0 else "")
            for topic, each in tables.items()
            for number, offset in each.offsets.items()
        ]
        with self._failing_as(f"commit offsets to the group {GROUP}"):
            # A consumer commits, because librdkafka 2.16 can abort the process when a repeated admin request to a
            # frozen group coordinator times out.
            if self._committer is None:
                self._committer = Consumer({**self._config, **_COMMITTER})
            self._committer.poll(0)
            return {each.topic for each in self._committer.commit(offsets=rows, asynchronous=False) if each.error}

    def _note(self, error: Any) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._cause = _CONNECTION_DETAILS.sub("", error.str())

    @contextmanager
    def _failing_as(self, action: str, refreshes: str | None = None) -> Iterator[None]:
        try:
            yield
        except (KafkaException, TimeoutError) as error:
            self._cause = ""
            self._admin.poll(0)  # a failed request does not say why the connection failed, but error_cb does
            own = error.args[0].str() if isinstance(error, KafkaException) else "no response"
            cause = self._cause if self._cause and (_code(error) or -1) < 0 else own
            if refreshes:
                # librdkafka sends admin requests to its cached leaders. This request updates them for the next attempt.
                self._admin.describe_topics(TopicCollection([refreshes]), request_timeout=TIMEOUT_S)
            raise UnavailableError(f"cannot {action}: {cause}") from error
        self._admin.poll(0)  # events of earlier failures would pile up otherwise


def _code(error: BaseException | None) -> int | None:
    return error.args[0].code() if isinstance(error, KafkaException) else None
