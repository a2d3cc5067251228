"""Admin API models for failed brokers: fencing, WAL recovery and accepting the loss of a WAL."""

from uuid import UUID

from pydantic import Field

from automq_broker.contract.admin.values import PAGE_ROWS_MAX, Answer, EpochField, NodeIdField, Question
from automq_broker.contract.admin.views import BrokerStatus


class FenceRequest(Question):
    """A request to mark an unresponsive broker as unavailable (fenced) until it sends its next heartbeat."""

    node_id: NodeIdField
    broker_epoch: EpochField


class RescueRequest(Question):
    """A request to revoke a dead broker's epoch, so that another process can recover its WAL.

    That process, the adopter, is granted a new epoch.

    The broker may be alive if its WAL is in a bucket, or on a volume that it cannot write once the adopter can read it.
    Otherwise it must be confirmed dead.
    """

    node_id: NodeIdField
    broker_epoch: EpochField
    rescue: UUID = Field(description="Idempotency key of this recovery. The same key gets the same response.")


class RescueGranted(Answer):
    """The response that authorizes the recovery of a dead broker's WAL, with the broker id and epoch to use.

    The adopter (`automq adopt`) performs the recovery.
    """

    node_id: int
    broker_epoch: int


class AdoptDoneRequest(Question):
    """A request that tells the controller that a dead broker's WAL has been recovered by `automq adopt`.

    Rejected while the broker has an open partition.
    """

    node_id: NodeIdField
    broker_epoch: EpochField


class AcceptWalLossRequest(Question):
    """A request to give up a dead broker's WAL and reopen its partitions without the records that were not yet in S3.

    Only for a permanently lost volume, which is rejected from then on.
    """

    node_id: NodeIdField
    broker_epoch: EpochField
    volume_uuid: UUID = Field(description="The lost volume, as shown by GET /v1/brokers.")
    volume_handle: str = Field(max_length=1024)


class LostBehind(Answer):
    """A partition affected by a lost WAL. Its acknowledged records from offset `committed_end` on are lost."""

    topic: str
    partition: int
    committed_end: int
    continues_at: int | None = Field(
        default=None, description="The offset of the next record. Null if new records reuse the lost offsets."
    )


class WalLossAccepted(Answer):
    """The response that lists the partitions affected by giving up a dead broker's WAL.

    The partitions serve again, and the broker can use a new volume.
    """

    node_id: int
    broker_epoch: int
    lost: tuple[LostBehind, ...] = Field(
        description="The affected partitions. Empty if the loss had already been accepted."
    )
    total: int = Field(description=f"Number of affected partitions. At most {PAGE_ROWS_MAX} are listed.")


class Done(Answer):
    """The response to a request to fence a broker or to complete its WAL recovery, with the broker's resulting status.

    An earlier call may already have changed the status.
    """

    node_id: int
    status: BrokerStatus
