"""The requests (commands) that brokers send to the controller to change the cluster metadata, and their results.

A command is idempotent under a key that its sender chose: an incarnation, a topic id, a stream epoch or an object id.
After an unknown outcome, the sender repeats it unchanged. Refusals are exceptions:

- ClientFault: the request is invalid.
- Fenced: a newer broker epoch exists (EPOCH_GONE), and the process must exit.
- Retry: the node is temporarily fenced.
- Refused: an administrator must fix something.
- NotMine and CommitRefused: the sender's view is stale.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Generic, TypeVar
from uuid import UUID

from automq_broker.kernel.errors import NotMine
from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.metadata.rows import Endpoint, ObjectRow, ResourceType, TopicRow

R_co = TypeVar("R_co", covariant=True)


class Command(Generic[R_co]):
    """The base class of requests to the controller to change the cluster metadata.

    The type parameter is the result type.
    """

    __slots__ = ()


class CommitRefused(NotMine):
    """Raised when the controller rejects an uploaded S3 object because its offsets or its id are no longer valid.

    The object does not continue its streams, or has a retired id. Nothing was applied.

    `ends` has every stream of the object. Records below a stream's end are committed, or can be dropped because the
    sender no longer owns the stream (OFFSET_MAX; those streams are also in `gone`). The rest must go into a new object
    with a new id.
    """

    def __init__(self, message: str, ends: Mapping[StreamId, Offset], gone: tuple[StreamId, ...] = ()) -> None:
        super().__init__(message)
        self.ends = dict(ends)
        self.gone = gone


@dataclass(frozen=True, slots=True, kw_only=True)
class Registered:
    """The controller's response to a broker's registration: the new broker epoch.

    This is the result of RegisterNode. The process writes the epoch into its WAL and into every command.
    """

    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverGranted:
    """The controller's permission to recover a dead broker's WAL, with the new broker epoch to use for it.

    This is the result of TakeOverNode. The adopter acts for the node at that epoch, which is also a granted WAL epoch.
    """

    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicCreated:
    """The controller's response after it creates a topic or adds partitions: the topic's new metadata."""

    topic: TopicRow


@dataclass(frozen=True, slots=True, kw_only=True)
class Opened:
    """The controller's response to a broker that opens a partition's log: the new leader epoch and the log's offsets.

    This is the result of OpenStream.

    Recovery must use this `committed_end`, never an older one.
    """

    stream_epoch: StreamEpoch
    start_offset: Offset
    committed_end: Offset


@dataclass(frozen=True, slots=True, kw_only=True)
class IdBlock:
    """A range of S3 object ids or producer ids that the controller has reserved for one broker.

    The ids [first, end) are leased exclusively to the sender.
    """

    first: int
    end: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Committed:
    """The controller's response to the commit of an uploaded S3 object: the new end offsets of its partitions in S3.

    This is the result of CommitObject.
    """

    ends: Mapping[StreamId, Offset]


@dataclass(frozen=True, slots=True, kw_only=True)
class WalLossAccepted:
    """The controller's response when a broker's WAL is declared lost: a new broker epoch and the surviving end offsets.

    This is the result of AcceptWalLoss. The node's streams lost the records after the committed `ends`.

    A repeated command finds no open streams, so its `ends` is empty.
    """

    broker_epoch: BrokerEpoch
    ends: Mapping[StreamId, Offset]


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterNode(Command[Registered]):
    """Asks the controller to register a starting broker and give it a new broker epoch.

    The broker has locked its WAL and read the superblock. Idempotent per incarnation.

    `wal_epoch_found` is 0 for a newly formatted WAL. With `accept_wal_loss`, a newly formatted volume replaces the
    recorded volume of a node with open streams: records that were not uploaded are lost, and the old volume is refused
    from then on. `wal_kind` and `durability` may be empty from release 0.4.0.
    """

    node_id: NodeId
    incarnation: UUID
    volume_uuid: UUID
    volume_handle: str
    wal_epoch_found: BrokerEpoch
    rack: str = ""
    endpoints: tuple[Endpoint, ...] = ()
    accept_wal_loss: bool = False
    wal_kind: str = ""
    durability: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfirmWal(Command[None]):
    """Tells the controller that a broker has durably written its new broker epoch into its WAL's header (superblock)."""

    node_id: NodeId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRecovered(Command[None]):
    """Tells the controller that a starting broker has replayed its WAL and reopened its partitions.

    The status changes from RECOVERING to ACTIVE.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStopped(Command[None]):
    """Tells the controller that a broker is shutting down.

    `clean` means that its WAL is flushed and marked clean.

    Its closed partitions move to serving brokers, unless it `keeps_partitions` because the whole cluster stops and will
    return.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    clean: bool = True
    keeps_partitions: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StopCluster(Command[None]):
    """Tells the controller that the whole cluster is shutting down, so that stopping brokers keep their partitions.

    This applies to brokers that stop before `until_ms`.

    An `until_ms` of 0 cancels this, and so does any registration. The time affects only which broker serves, never
    safety.
    """

    until_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgetNode(Command[None]):
    """Unregisters a broker permanently, so that it is no longer listed.

    Raises Refused unless it is STOPPED and has no open or assigned partition, and ClientFault
    (BROKER_ID_NOT_REGISTERED) if it is unknown. Its volumes stay on record, so their restrictions still apply.
    """

    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class FenceNode(Command[None]):
    """Fences a broker whose session expired: ACTIVE -> FENCED. This is reversible, and applies only at `broker_epoch`."""

    node_id: NodeId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfenceNode(Command[None]):
    """Unfences a broker after a heartbeat at the same epoch: FENCED -> ACTIVE."""

    node_id: NodeId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeOverNode(Command[TakeoverGranted]):
    """Asks the controller for a new broker epoch with which another process can recover a dead broker's WAL.

    That process is the adopter, which needs exclusive access to the WAL. Refused unless the node is at `expected_epoch`.

    A repeat with the same `takeover` key returns the same epoch.
    """

    node_id: NodeId
    expected_epoch: BrokerEpoch
    takeover: UUID


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverDone(Command[None]):
    """Tells the controller that a dead broker's WAL has been uploaded to S3, so its partitions can be reassigned.

    The adopter sends it, and the status changes from RESCUING to STOPPED. Refused while any stream of the node is OPEN.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch


@dataclass(frozen=True, slots=True, kw_only=True)
class AcceptWalLoss(Command[WalLossAccepted]):
    """Declares a broker's WAL volume lost, and continues without the records that were not uploaded. Idempotent per volume.

    The node gets a new epoch that no process holds. Its streams close at their committed ends and move to other nodes,
    and the volume is refused forever. Raises NotMine for another epoch or volume, and for an ACTIVE node.
    """

    node_id: NodeId
    expected_epoch: BrokerEpoch
    volume_uuid: UUID
    volume_handle: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateTopic(Command[TopicCreated]):
    """Asks the controller to create a topic with at least one partition.

    The sender chooses `topic_id`; a repeat with the same id and name
    succeeds.

    A `replication_factor` above 1 asks for a second copy of the records that are not in the bucket yet (`durability`).
    `owners` has each partition's node if the client chose them; otherwise partitions are placed by load and rack.
    """

    name: str
    topic_id: UUID
    partitions: int
    configs: Mapping[str, str] = field(default_factory=dict)
    is_internal: bool = False
    replication_factor: int = 1
    created_ms: int = 0
    owners: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteTopic(Command[None]):
    """Asks the controller to delete a topic and its partitions' logs. The controller moves it to the trash if that is on.

    Otherwise, objects without live ranges become deletable at `now_ms` plus the grace period.
    """

    topic_id: UUID
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CreatePartitions(Command[TopicCreated]):
    """Asks the controller to increase a topic's partition count to `total`.

    `owners` is as in CreateTopic, for the new partitions.
    """

    topic_id: UUID
    total: int
    owners: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SetConfigs(Command[None]):
    """Asks the controller to set and delete configs of a topic, broker or other resource.

    Topic values are validated here, and broker values by the code that knows the settings.
    """

    resource_type: int
    resource_name: str
    upserts: Mapping[str, str] = field(default_factory=dict)
    deletes: tuple[str, ...] = ()
    now_ms: int = field(default=0, compare=False)
    """It is not sent. The controller sets it for a topic, to date the values that the command replaces."""


CATCH_UP: Final = SetConfigs(resource_type=ResourceType.BROKER, resource_name="")
"""A no-op command. Once it completes, the sender's image has everything that was confirmed anywhere before it was sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignStreams(Command[None]):
    """Asks the controller to assign partitions to a broker.

    An open stream stays open until its owner closes it.
    """

    stream_ids: tuple[StreamId, ...]
    node_id: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenStream(Command[Opened]):
    """Asks the controller to let a broker open a partition's log for writing, at the next leader epoch.

    `stream_epoch` must be the current epoch + 1, or after a restore up to `trash.next_epoch`. A repeat succeeds.

    The assigned node may open a CLOSED stream, and a node may reopen a stream that its earlier process left open.
    `log_end` is the end of the stream's records in the WAL, or 0. The new epoch starts there in the leader epoch
    history, not at the committed end.
    """

    stream_id: StreamId
    node_id: NodeId
    broker_epoch: BrokerEpoch
    stream_epoch: StreamEpoch
    log_end: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class CloseStream(Command[None]):
    """Tells the controller that a broker has uploaded all of a partition's log and no longer writes to it.

    The stream is committed up to `final_end`, including appends in flight, and changes from OPEN to CLOSED.

    A repeat succeeds.
    """

    stream_id: StreamId
    node_id: NodeId
    broker_epoch: BrokerEpoch
    stream_epoch: StreamEpoch
    final_end: Offset


@dataclass(frozen=True, slots=True, kw_only=True)
class AllocateObjectIds(Command[IdBlock]):
    """Asks the controller to reserve a range of ids with which a broker process names the S3 objects that it uploads.

    A repeat leases another block, since ids are plentiful.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    count: int
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CommitObject(Command[Committed]):
    """Asks the controller to add the records of an uploaded S3 object to their partitions' logs, atomically.

    A repeat with the same content succeeds.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    object: ObjectRow


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceObjects(Command[None]):
    """Asks the controller to replace S3 objects with the objects into which their records were rewritten.

    This commits an object compaction: `added` replace exactly the live ranges of `removed`, or it raises NotMine.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    removed: tuple[ObjectId, ...]
    added: tuple[ObjectRow, ...]
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AdvanceStart(Command[None]):
    """Asks the controller to advance a partition's log start offset, at most to the end of its data in S3.

    A lower value changes nothing.
    """

    stream_id: StreamId
    start_offset: Offset
    now_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AllocateProducerIds(Command[IdBlock]):
    """Asks the controller to reserve a range of producer ids that a broker hands out in InitProducerId.

    A repeat leases another block.
    """

    node_id: NodeId
    broker_epoch: BrokerEpoch
    count: int = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class RetireBlock(Command[None]):
    """Asks the controller to end a broker's reservation of S3 object ids, so that uncommitted uploads can be deleted.

    The block of ids begins at `first`.

    Its ids can no longer be committed, so its orphans can be deleted.
    """

    first: ObjectId


@dataclass(frozen=True, slots=True, kw_only=True)
class ForgetObjects(Command[None]):
    """Asks the controller to remove the metadata entries of S3 objects that have been deleted from the bucket.

    Raises Refused if one of them is live.
    """

    object_ids: tuple[ObjectId, ...]
