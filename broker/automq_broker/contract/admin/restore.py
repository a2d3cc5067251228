"""Admin API models for a restored or rescued cluster: its origin, and the release of its holds."""

from pydantic import Field

from automq_broker.contract.admin.values import Answer, Question
from automq_broker.contract.restore import Hold


class RestoredFrom(Answer):
    """The restore point from which a cluster was created, and the work that is still on hold."""

    source_cluster_id: str
    point: int
    point_ms: int = Field(description="When the restore point was taken.")
    restored_ms: int
    holds: tuple[str, ...] = Field(description="The holds that are not released yet: retention, links and tables.")
    partitions_unplaced: int = Field(
        description="Number of partitions that wait for their first broker. A regional one needs a regional broker, "
        "or two brokers in a cluster that makes copies."
    )
    lacks_regional_broker: bool = Field(default=False, description="Whether that is why some of them wait.")


class TopicExpiry(Answer):
    """What a topic would lose without its hold."""

    topic: str
    records: int = Field(description="Upper bound of the expired records.")
    is_compacted: bool


class ReleaseEffects(Answer):
    """What the release of the cluster's holds would delete and start."""

    records: int = Field(default=0, description="Upper bound of the expired records.")
    topics: tuple[TopicExpiry, ...] = Field(default=(), description="The topics with the most.")
    compacted_topics: int = 0
    purged: tuple[str, ...] = Field(default=(), description="Trashed topics past their deadline.")
    links: tuple[str, ...] = ()
    tables: int = 0


class ReleaseClusterHoldsRequest(Question):
    """A request to release holds of a restored cluster. A repeat succeeds."""

    holds: tuple[Hold, ...] = Field(default=tuple(Hold), min_length=1, max_length=len(Hold))


class ClusterHolds(Answer):
    """The holds that remain."""

    holds: tuple[str, ...]
