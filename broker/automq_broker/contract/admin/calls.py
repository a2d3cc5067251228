"""The table of admin API calls, with the method, path, request model and response model of each.

Those of `views` are defined there, so that a command can make them without importing every model.
"""

from typing import Final

from automq_broker.contract.admin import imports, links, points, topic_policies, trash
from automq_broker.contract.admin.call import get, post
from automq_broker.contract.admin.changes import (
    Balanced,
    BalanceRequest,
    ClusterStopping,
    Configs,
    ConfigsRequest,
    Drained,
    DrainRequest,
    Features,
    FeaturesRequest,
    ForgetRequest,
    Forgotten,
    ScalingRequest,
    StopClusterRequest,
    SweepRequest,
    Swept,
)
from automq_broker.contract.admin.cost import Cost
from automq_broker.contract.admin.deaths import (
    AcceptWalLossRequest,
    AdoptDoneRequest,
    Done,
    FenceRequest,
    RescueGranted,
    RescueRequest,
    WalLossAccepted,
)
from automq_broker.contract.admin.erasure import EraseRequest, Erasure
from automq_broker.contract.admin.failover_readiness import FailoverReadinessNoted, FailoverReadinessRequest
from automq_broker.contract.admin.impact import IMPACT
from automq_broker.contract.admin.restore import ClusterHolds, ReleaseClusterHoldsRequest, ReleaseEffects
from automq_broker.contract.admin.tables import Tables
from automq_broker.contract.admin.topics import Topics, TopicsChanged, TopicsRequest
from automq_broker.contract.admin.users import UsersChanged, UsersRequest
from automq_broker.contract.admin.values import PAGE_ROWS_MAX
from automq_broker.contract.admin.views import BROKERS, CLUSTER, DECISIONS, MOVES, PARTITIONS, RECOVERIES, Decision

TOPICS = get(
    "topics",
    Topics,
    "List topics with their configs, one page at a time.",
    after={"type": "string", "pattern": "^[a-zA-Z0-9._-]{0,249}$"},
    limit={"type": "integer", "minimum": 1, "maximum": PAGE_ROWS_MAX},
)
TABLES = get(
    "tables",
    Tables,
    "List the state and bad rows of Iceberg tables, one page at a time.",
    after={"type": "string", "pattern": "^[a-zA-Z0-9._-]{0,249}$"},
    limit={"type": "integer", "minimum": 1, "maximum": PAGE_ROWS_MAX},
)
COST = get("cost", Cost, "Estimate the cluster's cost by item and by topic, compared with Apache Kafka.")
DRAIN = post("drain", DrainRequest, Drained, "Move all partitions off a broker. Repeat the call until none are left.")
BALANCE = post(
    "balance", BalanceRequest, Balanced, "Balance the load now. Only the active controller accepts this call."
)
FENCE = post("fence", FenceRequest, Done, "Fence an unresponsive broker until its next heartbeat.")
RESCUE = post(
    "rescue", RescueRequest, RescueGranted, "Grant an epoch for recovering the WAL of a dead or unreachable broker."
)
ADOPT_DONE = post(
    "adopt-done", AdoptDoneRequest, Done, "Finish a WAL recovery. The broker must have no open partitions."
)
ACCEPT_WAL_LOSS = post(
    "accept-wal-loss",
    AcceptWalLossRequest,
    WalLossAccepted,
    "Accept the loss of a dead broker's WAL, including all its records that are not in the bucket.",
)
STOP_CLUSTER = post(
    "stop-cluster",
    StopClusterRequest,
    ClusterStopping,
    "Announce that all brokers will stop. They keep their partitions and reopen them after the restart.",
)
FORGET = post(
    "forget",
    ForgetRequest,
    Forgotten,
    "Remove a permanently stopped broker from the list. Rejected while partitions depend on it.",
)
CONFIGS = post("configs", ConfigsRequest, Configs, "Change dynamic configs for all brokers.")
FEATURES = post(
    "features", FeaturesRequest, Features, "Raise feature levels. Rejected unless every broker supports them."
)
APPLY_TOPICS = post(
    "apply-topics", TopicsRequest, TopicsChanged, "Create, change and delete several topics in one call."
)
TOPIC_POLICIES = get(
    "topic-policies",
    topic_policies.TopicPolicies,
    "List topic policies with their usage and the topics that violate them.",
    prefix={"type": "string", "pattern": topic_policies.PREFIX_PATTERN},
)
APPLY_TOPIC_POLICIES = post(
    "apply-topic-policies",
    topic_policies.TopicPoliciesRequest,
    topic_policies.TopicPoliciesChanged,
    "Set and delete topic policies.",
)
USERS = post("users", UsersRequest, UsersChanged, "Create, change and delete users with their ACLs and quotas.")
SCALING = post("scaling", ScalingRequest, Decision, "Record a change in the number of brokers in the decision log.")
FAILOVER_READINESS = post(
    "failover-readiness",
    FailoverReadinessRequest,
    FailoverReadinessNoted,
    "Tell the web console which brokers could fail over unattended.",
)
SWEEP = post(
    "sweep", SweepRequest, Swept, "Find orphaned objects in the bucket, and delete them if the request confirms it."
)
RELEASE_EFFECTS = get(
    "release-effects", ReleaseEffects, "Show what releasing the cluster's holds would delete and start."
)
RELEASE_CLUSTER_HOLDS = post(
    "release-cluster-holds",
    ReleaseClusterHoldsRequest,
    ClusterHolds,
    "Start retention, links or table workers in a restored cluster.",
)
TRASH = get(
    "trash",
    trash.Trash,
    "List deleted topics that can be restored, one page at a time.",
    after={"type": "string", "pattern": "^([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?$"},
    limit={"type": "integer", "minimum": 1, "maximum": PAGE_ROWS_MAX},
)
RESTORE_TOPIC = post("restore-topic", trash.RestoreRequest, trash.Restored, "Restore a topic from the trash.")
PURGE_TOPIC = post("purge-topic", trash.PurgeRequest, trash.TrashChanged, "Remove a topic from the trash for good.")
RELEASE_HOLD = post(
    "release-hold", trash.ReleaseHoldRequest, trash.TrashChanged, "Let the records of a restored topic expire again."
)
BEGIN_IMPORT = post(
    "begin-import", imports.BeginImportRequest, imports.ImportState, "Begin or resume the import of a topic."
)
ADD_TO_IMPORT = post("add-to-import", imports.AddToImportRequest, imports.ImportState, "Add to an import.")
FINISH_IMPORT = post("finish-import", imports.FinishImportRequest, imports.ImportState, "Serve an imported topic.")
ERASE = post(
    "erase",
    EraseRequest,
    Erasure,
    "Erase deleted records now. Repeat the call until it is finished. Only the active controller accepts this call.",
)
POINTS = get("points", points.Points, "List restore points with their age and the bytes that only they keep.")
TAKE_POINT = post(
    "take-point",
    points.TakePointRequest,
    points.PointTaken,
    "Take a restore point. Repeat the call until it is finished. Only the active controller accepts this call.",
)
KEEP_POINT = post("keep-point", points.KeepPointRequest, points.RestorePoint, "Postpone a restore point's expiry.")
DELETE_POINT = post("delete-point", points.DeletePointRequest, points.PointDeleted, "Delete a restore point.")
LINKS = get("links", links.Links, "List links with a summary of their topics and groups.")
LINK_STATUS = get(
    "link-status",
    links.LinkStatus,
    "Get the state and progress of a link's topics, one page at a time.",
    link={"type": "string", "pattern": links.LINK_NAME_PATTERN},
    after={"type": "string", "pattern": "^[a-zA-Z0-9._-]{0,249}$"},
    limit={"type": "integer", "minimum": 1, "maximum": PAGE_ROWS_MAX},
)
CHECK_LINK = post("check-link", links.CheckLinkRequest, links.LinkChecked, "Report what a link would copy.")
APPLY_LINKS = post("apply-links", links.LinksRequest, links.LinksChanged, "Create, change and delete links.")
VERIFY_LINK = post(
    "verify-link", links.VerifyLinkRequest, links.LinkVerified, "Compare linked topics' batches with the source's."
)
PROMOTE_LINK = post("promote-link", links.PromoteRequest, links.LinkActed, "Start the cut-over of linked topics.")
FAILOVER_LINK = post(
    "failover-link", links.FailoverRequest, links.LinkActed, "Make linked topics writable without the source."
)
REVERSE_LINK = post(
    "reverse-link", links.ReverseRequest, links.LinkActed, "Stop writes to topics and make them copies of the source."
)
CHANGE_LINK = post(
    "change-link", links.ChangeLinkRequest, links.LinkActed, "Pause, resume, abort, recopy, drop, or move groups."
)

IMPORT_CALLS: Final = (BEGIN_IMPORT, ADD_TO_IMPORT, FINISH_IMPORT)
"""The calls of `automq topic import`, whose models are in `imports`."""

POINT_CALLS: Final = (POINTS, TAKE_POINT, KEEP_POINT, DELETE_POINT)
"""The calls about restore points, whose models are in `points`."""

LINK_CALLS: Final = (
    LINKS,
    LINK_STATUS,
    CHECK_LINK,
    APPLY_LINKS,
    VERIFY_LINK,
    PROMOTE_LINK,
    FAILOVER_LINK,
    REVERSE_LINK,
    CHANGE_LINK,
)
"""The calls about links, whose models are in `links`."""

CALLS: Final = (
    CLUSTER,
    BROKERS,
    PARTITIONS,
    TOPICS,
    TABLES,
    MOVES,
    RECOVERIES,
    IMPACT,
    DECISIONS,
    COST,
    DRAIN,
    BALANCE,
    FENCE,
    RESCUE,
    ADOPT_DONE,
    ACCEPT_WAL_LOSS,
    STOP_CLUSTER,
    FORGET,
    CONFIGS,
    FEATURES,
    APPLY_TOPICS,
    TOPIC_POLICIES,
    APPLY_TOPIC_POLICIES,
    SWEEP,
    ERASE,
    USERS,
    SCALING,
    FAILOVER_READINESS,
    TRASH,
    RESTORE_TOPIC,
    PURGE_TOPIC,
    RELEASE_HOLD,
    *IMPORT_CALLS,
    *POINT_CALLS,
    RELEASE_EFFECTS,
    RELEASE_CLUSTER_HOLDS,
    *LINK_CALLS,
)
"""All calls, in the order in which they are documented."""
