"""Compares AutoMQTopics with the cluster's topics: plans creations, changes and deletions, and each resource's condition.

A resource manages only what it names: configs that others set stay, and so do topics that others created. A deleted
topic is not recreated automatically, because an empty topic would hide that the records are gone.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

from automq_broker.contract import durability_report, trash
from automq_broker.contract.admin import TopicDurability, refusals
from automq_broker.contract.durability import TOPIC_CONFIG

from automq_operator.entities.conditions import ReadyCondition, first_of
from automq_operator.entities.topics.topic_ids import is_made_by_operator, new_id
from automq_operator.status import TopicRestoreStatus

CONFLICT: Final = "Conflict"
"""The condition reason of a resource whose topic is managed by an older resource."""
LOST: Final = "TopicLost"
"""The condition reason of a resource whose topic was deleted by somebody else."""
LINKED: Final = "Linked"
"""The condition reason of a resource whose topic belongs to a link, which alone may create and change it."""
_REFUSAL_REASONS: Final = {refusals.LINKED: LINKED, refusals.POLICY_VIOLATION: "PolicyViolation"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Topic:
    """A topic that exists in the cluster."""

    name: str
    topic_id: UUID
    partitions: int
    replicas: int | None = None
    """None if the broker runs release 0.5.0."""
    configs: Mapping[str, str] = field(default_factory=dict)
    link: str = ""
    """The link that copies the topic; empty once it is promoted."""
    durability: TopicDurability | None = None
    held_since_ms: int | None = None
    """When the topic was restored, while its retention is paused."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicResource:
    """The desired partition count and configs of one Kafka topic, as read from an AutoMQTopic resource.

    `name` and `uid` identify the resource, and `topic` is the Kafka topic that it manages.
    """

    name: str
    uid: str
    topic: str
    made_at: str
    partitions: int | None = None
    replicas: int | None = None
    configs: Mapping[str, str] = field(default_factory=dict)
    is_deleting: bool = False
    """Whether the topic is deleted with the resource."""
    is_going: bool = False
    """Whether the resource is being deleted."""
    was: UUID | None = None
    """The id of the topic that the resource has managed in this cluster."""
    configured: tuple[str, ...] = ()
    """The names of the configs that the resource has set."""
    pending_link: str = ""
    """An AutoMQLink that the brokers do not know yet and that may select this name. The topic is not created meanwhile."""
    trashed: tuple[UUID, ...] = ()
    """The ids of the topics that the resource has managed and that were last seen in the trash."""
    restore_from: UUID | None = None
    may_swap: bool = False
    restore: TopicRestoreStatus | None = None
    """The recorded progress of `restore_from`."""
    release_hold: str = ""

    @property
    def managed_ids(self) -> tuple[UUID, ...]:
        """The ids of the topics that the resource has managed and that may still exist, also in the trash."""
        return self.trashed if self.was is None or self.was in self.trashed else (*self.trashed, self.was)

    @property
    def about(self) -> str:
        """The name of the managed topic; see conditions.EntityResource."""
        return self.topic


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateTopic:
    """A planned action that creates a Kafka topic.

    It is safe to repeat, because the id identifies the topic.
    """

    topic: str
    topic_id: UUID
    partitions: int | None
    replicas: int | None = None
    configs: Mapping[str, str]

    def __str__(self) -> str:
        return f"topic {self.topic} is created"


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeTopic:
    """A planned action that sets and removes a topic's configs, and may change its partitions and replicas.

    A count that is None stays.
    """

    topic: str
    topic_id: UUID
    partitions: int | None
    replicas: int | None = None
    upserts: Mapping[str, str]
    deletes: tuple[str, ...]

    def __str__(self) -> str:
        parts = [f"{name}={value}" for name, value in sorted(self.upserts.items())]
        parts += [f"{name} unset" for name in self.deletes]
        parts += [f"{self.partitions} partitions"] if self.partitions else []
        parts += [f"replication factor {self.replicas}"] if self.replicas else []
        return f"topic {self.topic} is changed: {', '.join(parts)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteTopic:
    """A planned action that deletes a Kafka topic with its records."""

    topic: str
    topic_id: UUID

    def __str__(self) -> str:
        return f"topic {self.topic} is deleted with its records"


TopicStep = CreateTopic | ChangeTopic | DeleteTopic


def plan_topics(
    claims: Sequence[TopicResource], topics: Mapping[str, Topic], seed: bytes, unread: Sequence[TopicResource] = ()
) -> dict[str, TopicStep]:
    """Return the steps by resource uid. The resources in `unread` keep their priority in conflicts, but get no steps."""
    first = first_of([*claims, *unread])
    steps: dict[str, TopicStep] = {}
    for claim in claims:
        topic = topics.get(claim.topic)
        if _why_linked(claim, topic):
            continue
        step: TopicStep | None = None
        if claim.is_going:
            step = _drop(claim, topic) if claim.topic not in first else None
        elif first[claim.topic] is claim:
            step = _make(claim, seed) if topic is None else _change(claim, topic)
        if step is not None:
            steps[claim.uid] = step
    return steps


def _why_linked(claim: TopicResource, topic: Topic | None) -> str:
    if topic is not None and topic.link:
        return f"link {topic.link} copies this topic; the spec applies once the topic is promoted"
    if topic is None and claim.was is None and claim.pending_link:
        return f"AutoMQLink {claim.pending_link} may copy this topic, and the brokers have not accepted its spec yet"
    return ""


def _drop(claim: TopicResource, topic: Topic | None) -> DeleteTopic | None:
    if topic is None or not claim.is_deleting or not is_made_by_operator(topic.name, topic.topic_id):
        return None
    return None if is_protected(claim, topic) else DeleteTopic(topic=topic.name, topic_id=topic.topic_id)


def is_protected(claim: TopicResource, topic: Topic) -> bool:
    """Whether the topic has deletion protection, or is about to get it from the resource.

    The resource's deletion then keeps the topic and does not wait. A waiting deletion would block the deletion of the
    namespace, and would delete the topic whenever someone removes the protection.
    """
    values = (each.get(trash.PROTECTION_CONFIG, "") for each in (topic.configs, claim.configs))
    return any(each.strip().lower() == "true" for each in values)


def _make(claim: TopicResource, seed: bytes) -> CreateTopic | None:
    if claim.was is not None or claim.restore_from is not None:
        return None
    topic_id = new_id(claim.topic, seed)
    return CreateTopic(
        topic=claim.topic,
        topic_id=topic_id,
        partitions=claim.partitions,
        replicas=claim.replicas,
        configs=claim.configs,
    )


def _change(claim: TopicResource, topic: Topic) -> ChangeTopic | None:
    upserts = {name: value for name, value in claim.configs.items() if topic.configs.get(name) != value}
    deletes = tuple(name for name in claim.configured if name not in claim.configs and name in topic.configs)
    more = claim.partitions if claim.partitions is not None and claim.partitions > topic.partitions else None
    replicas = claim.replicas if claim.replicas != topic.replicas else None
    if not upserts and not deletes and more is None and replicas is None:
        return None
    return ChangeTopic(
        topic=topic.name, topic_id=topic.topic_id, partitions=more, replicas=replicas, upserts=upserts, deletes=deletes
    )


def pending_durability(claim: TopicResource, topic: Topic | None) -> str:
    """Return why the topic does not have the durability that the resource sets yet, or ""."""
    if topic is None or topic.durability is None or TOPIC_CONFIG not in claim.configs:
        return ""
    found = topic.durability
    if found.wanted != claim.configs[TOPIC_CONFIG].strip():
        return f"the brokers have not applied {TOPIC_CONFIG} yet"
    return "" if found.effective is found.wanted else durability_report.meaning(found)


def judge(
    claim: TopicResource, first: Mapping[str, TopicResource], topic: Topic | None, refusal: refusals.Refusal | None
) -> ReadyCondition:
    """Return the resource's condition after the steps were tried. `refusal` says why the brokers rejected its step."""
    owner = first.get(claim.topic, claim)
    if owner is not claim:
        return ReadyCondition(
            False, CONFLICT, f"the older AutoMQTopic {owner.name} already manages topic {claim.topic}"
        )
    if linked := _why_linked(claim, topic):
        return ReadyCondition(False, LINKED, linked)
    if refusal is not None:
        return ReadyCondition(False, reason_of(refusal), refusal.message)
    if topic is None:
        if claim.was is None:
            return ReadyCondition(False, "Making", "the topic does not exist yet")
        return ReadyCondition(
            False,
            LOST,
            "the topic and its records were deleted outside the operator; "
            "delete this resource and apply it again for an empty one",
        )
    return _judge_existing(claim, topic)


def reason_of(refusal: refusals.Refusal) -> str:
    """Return the reason of the condition and the Event that report a refusal."""
    return _REFUSAL_REASONS.get(refusal.code, "Refused")


def _judge_existing(claim: TopicResource, topic: Topic) -> ReadyCondition:
    if claim.partitions is not None and claim.partitions < topic.partitions:
        return ReadyCondition(
            False,
            "PartitionsCannotShrink",
            f"the topic has {topic.partitions} partitions, and Kafka cannot reduce that to {claim.partitions}",
        )
    if why := pending_durability(claim, topic):
        return ReadyCondition(False, "DurabilityPending", why)
    made = (
        ""
        if is_made_by_operator(topic.name, topic.topic_id)
        else "; the operator did not create the topic, so deleting this resource keeps it"
    )
    return ReadyCondition(True, "AsWanted", f"{topic.partitions} partitions{made}")
