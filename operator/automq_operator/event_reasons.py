"""The reason and severity of each Kubernetes Event that the operator posts about an AutoMQCluster.

Users filter Events by reason, so a released reason keeps its name. docs/reference/events.md is generated from this file.
"""

from enum import StrEnum
from typing import Final, Self


class Severity(StrEnum):
    """The `type` of a Kubernetes Event. Warning means that something has failed or may need an administrator."""

    NORMAL = "Normal"
    WARNING = "Warning"


_NORMAL: Final = Severity.NORMAL
_WARNING: Final = Severity.WARNING


class EventReason(StrEnum):
    """The `reason` of an Event, with its severity and its meaning for the manual."""

    severity: Severity
    meaning: str

    def __new__(cls, value: str, severity: Severity, meaning: str) -> Self:
        """Create a member from its row below."""
        member = str.__new__(cls, value)
        member._value_, member.severity, member.meaning = value, severity, meaning
        return member

    BROKER_UNRESPONSIVE = "BrokerUnresponsive", _WARNING, "A broker or its node does not respond"
    BROKER_RESPONSIVE = "BrokerResponsive", _NORMAL, "An unresponsive broker is back and needed no failover"
    BROKER_EXITED = "BrokerExited", _WARNING, "A broker's container has exited, and the kubelet may restart it in place"
    FENCING_PENDING = "FencingPending", _WARNING, "A failover needs proof that a broker is dead"
    FAILOVER_STARTED = "FailoverStarted", _WARNING, "The operator has begun to recover a failed broker"
    FAILOVER_PROGRESSING = "FailoverProgressing", _NORMAL, "A failover has reached its next stage"
    FAILOVER_WAITING = "FailoverWaiting", _NORMAL, "A failover waits for a volume, a pod or another failover"
    FAILOVER_PAUSED = "FailoverPaused", _WARNING, "Many brokers failed at once, so takeovers are delayed"
    FAILOVER_COMPLETED = "FailoverCompleted", _NORMAL, "A failed broker is replaced. Its partitions were back earlier"
    BROKER_FENCED = "BrokerFenced", _NORMAL, "A failed broker is locked out, so that its WAL can be taken over"
    RELEASING_VOLUME = (
        "ReleasingVolume",
        _NORMAL,
        "A stopped or failed broker's pod is removed, or its volume is detached",
    )
    VOLUME_DETACH_FORCED = "VolumeDetachForced", _WARNING, "A node is back after a forced detach; reboot or replace it"
    ADOPTER_CREATED = "AdopterCreated", _NORMAL, "A pod was created to upload a failed broker's WAL"
    ADOPTER_DELETED = "AdopterDeleted", _NORMAL, "An adopter has finished, is stuck or is no longer needed"
    WAL_RECOVERED = "WALRecovered", _NORMAL, "The operator has told the controller that a WAL is uploaded"
    WAL_UNAVAILABLE = "WALUnavailable", _WARNING, "A failed broker's WAL cannot be recovered yet"
    ZONE_UNREACHABLE = "ZoneUnreachable", _WARNING, "No broker of a zone serves"
    NODE_OUT_OF_SERVICE = "NodeOutOfService", _WARNING, "A node is Ready again but still tainted out-of-service"

    STARTING_BROKER = "StartingBroker", _NORMAL, "A broker's pod is being replaced so that the broker starts"
    DRAINING_BROKER = "DrainingBroker", _NORMAL, "A broker's partitions are moving to other brokers"
    DRAIN_WAITING = "DrainWaiting", _NORMAL, "A drain waits for other work"
    STOPPING_BROKER = "StoppingBroker", _NORMAL, "A broker is being shut down"
    BROKER_UNCORDONED = "BrokerUncordoned", _NORMAL, "A drained broker can get partitions again"
    BROKER_RETIRED = "BrokerRetired", _NORMAL, "A removed broker's epoch was revoked"
    BROKER_UNREGISTERED = "BrokerUnregistered", _NORMAL, "A removed broker whose volume is deleted was unregistered"
    BROKER_NOT_READY = "BrokerNotReady", _WARNING, "A broker is unready, and its restart on a new revision has to wait"
    BROKER_UNSCHEDULABLE = "BrokerUnschedulable", _WARNING, "A broker's pod has no node or cannot be created"
    POD_CANNOT_START = "PodCannotStart", _WARNING, "A broker or an adopter cannot start, or keeps exiting"
    POD_INITIALIZING = "PodInitializing", _NORMAL, "A pod waits for an init container that a webhook added"

    ROLLOUT_WAITING = "RolloutWaiting", _NORMAL, "A rollout waits for other work, a maintenance window or a pause"
    ROLLOUT_HALTED = "RolloutHalted", _WARNING, "A rollout has stopped, because the next restart would be unsafe"
    CONFIG_CHANGED = "ConfigChanged", _NORMAL, "Dynamic configs were changed on all brokers"
    TOPIC_POLICIES_CHANGED = "TopicPoliciesChanged", _NORMAL, "The policies in `topicPolicies` were applied"
    HOLDS_RELEASED = "HoldsReleased", _NORMAL, "The holds in `restore.release` were released"
    FEATURES_UPGRADED = "FeaturesUpgraded", _NORMAL, "Feature levels were raised"

    SCALING = "Scaling", _NORMAL, "The autoscaler has changed the number of brokers"
    SCALING_WAITING = "ScalingWaiting", _NORMAL, "The autoscaler waits for metrics, other work or a lower load"
    SCALING_LIMITED = "ScalingLimited", _WARNING, "A scale-out has reached a limit, or an autoscaler's range is invalid"
    BROKERS_SATURATED = "BrokersSaturated", _WARNING, "The brokers are at their limit, and the autoscaler is off"

    OBJECT_APPLIED = "ObjectApplied", _NORMAL, "Kubernetes objects were created or updated"
    OBJECT_DELETED = "ObjectDeleted", _NORMAL, "A Kubernetes object that is no longer needed was deleted"
    WAITING_FOR_RESOURCES = "WaitingForResources", _NORMAL, "The brokers wait for an address, a Secret or the like"
    DELETING_VOLUME = "DeletingVolume", _NORMAL, "A WAL volume whose records are all in the bucket is being deleted"
    VOLUME_DELETED = "VolumeDeleted", _WARNING, "A failing pod is kept, because its deleted volume may hold records"
    VOLUME_KEPT = "VolumeKept", _WARNING, "A volume remains after the cluster's deletion"
    WAL_RETAINED = "WALRetained", _WARNING, "Volumes are not deleted, because they are not known to be empty"
    DELETION_WAITING = "DeletionWaiting", _NORMAL, "The cluster's deletion waits for its pods or volumes"
    FINALIZER_REMOVED = "FinalizerRemoved", _NORMAL, "The cluster's deletion is complete"

    BROKER_PAUSED = "BrokerPaused", _NORMAL, "An action is skipped, because its broker is in `brokers.paused`"
    RECONCILIATION_PAUSED = "ReconciliationPaused", _NORMAL, "The cluster is paused, or another one uses its bucket"
    STEP_FAILED = "StepFailed", _WARNING, "An action has failed. The message names it and quotes the error"
    RECONCILIATION_FAILED = "ReconciliationFailed", _WARNING, "Reconciles fail, and the status cannot be written"
