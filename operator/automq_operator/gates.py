"""The gates: every cause for which the operator defers an action, with the Event and the condition that report it.

To add a gate, add a row to `Gate`. A gate's value appears in `status.blocked`, in metric labels and in alerts, so it must
not change.
"""

from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Self

from automq_operator.event_reasons import EventReason

ROLLOUT: Final = "rollout"
SCALING: Final = "scaling"
"""The subjects of the rollout planner's and the autoscaler's deferrals."""

ROLLOUT_HALTED: Final = "RolloutHalted"
SCALING_LIMITED: Final = "ScalingLimited"
_WAL_UNAVAILABLE: Final = "WALUnavailable"
_CONFIG_NOT_APPLIED: Final = "ConfigNotApplied"


@dataclass(frozen=True, slots=True)
class Report:
    """How a closed gate is shown to users."""

    event: EventReason | None
    """The Event's reason, which includes its severity. None if another Event already reports the cause."""
    condition: str = ""
    """The type of the condition that is True while the gate is closed, or ""."""
    condition_reason: str = ""
    not_ready_reason: str = ""
    """The reason of the Ready condition, if the gate can keep a broker down for a long time."""
    subject: str = ""
    """The only subject that this report applies to, for a gate that several planners use; "" for all others."""


class Gate(StrEnum):
    """The cause of a deferral. Each row has the public name, the meaning for the manual, and the reports.

    The first report that applies is used.
    """

    meaning: str
    reports: tuple[Report, ...]

    def __new__(cls, value: str, meaning: str, *reports: Report) -> Self:
        """Create a member from its row below."""
        member = str.__new__(cls, value)
        member._value_ = value
        member.meaning = meaning
        member.reports = reports
        return member

    def report(self, subject: str) -> Report:
        """Return how to report this gate for a deferral's subject."""
        return next(each for each in self.reports if each.subject in ("", subject))

    # Failover
    NO_PROOF = (
        "no proof",
        "The broker is silent but not proven dead",
        Report(EventReason.BROKER_UNRESPONSIVE, not_ready_reason="FencingPending"),
    )
    SILENCE = (
        "silence",
        "The broker has not been silent for long enough, or no other broker serves",
        Report(EventReason.BROKER_UNRESPONSIVE),
    )
    UNREACHABLE = (
        "unreachable",
        "Other brokers serve the silent broker's partitions. It starts when its node returns or is proven dead",
        Report(EventReason.BROKER_UNRESPONSIVE),
    )
    NODE_NOT_READY = (
        "node not ready",
        "The broker still serves, but its kubelet does not respond. Fix the node, or stop its machine",
        Report(EventReason.BROKER_UNRESPONSIVE),
    )
    CONTROLLER_CUT_OFF = (
        "controller cut off",
        "The broker is healthy, but a controller that it cannot reach has fenced it",
        Report(EventReason.FAILOVER_WAITING),
    )
    ZONE_UNREACHABLE = ("zone unreachable", "A whole zone is down", Report(None))
    RESTART_GRACE = ("restart grace", "The container may restart in place", Report(EventReason.BROKER_EXITED))
    BRAKE = ("brake", "Half of the brokers failed at once", Report(EventReason.FAILOVER_PAUSED))
    SURVIVORS_BUSY = (
        "survivors busy",
        "The surviving brokers run other takeovers",
        Report(EventReason.FAILOVER_WAITING),
    )
    VOLUME = ("volume", "The adopter waits for the volume", Report(EventReason.FAILOVER_WAITING))
    UNTRIED_FORM = (
        "untried form",
        "The broker gets 15 s to start with its previous pod revision",
        Report(EventReason.FAILOVER_WAITING),
    )
    NOT_WANTED = (
        "not wanted",
        "The broker was scaled away, so it is not started again",
        Report(EventReason.FAILOVER_WAITING),
    )
    ZONE_WITHOUT_SURVIVOR = (
        "zone without survivor",
        "The zone has no Ready node or no other broker serves, so the broker must recover its own WAL",
        Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "NoSurvivor", not_ready_reason="NoSurvivor"),
    )
    ADOPTER_WITHOUT_A_MACHINE = (
        "adopter without a machine",
        "No node has accepted the adopter",
        Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "Unschedulable", not_ready_reason="Unschedulable"),
    )
    LOG_OUT_OF_REACH = (
        "log out of reach",
        "A removed broker has open partitions, and its PVC is gone or was never in this Kubernetes cluster",
        Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "OutOfReach"),
    )
    MISSED = (
        "missed",
        "A removed broker has no PVC and no open partitions. `automq cluster accept-wal-loss` then loses nothing",
        Report(EventReason.WAL_UNAVAILABLE),
    )
    LOG_AT_STAKE = (
        "log at stake",
        "A failing broker or adopter has a deleted PVC, which would disappear with its pod",
        Report(EventReason.VOLUME_DELETED, "VolumeDeleted", "LogAtStake"),
    )

    # Pods that do not start
    CANNOT_START = (
        "cannot start",
        "An image cannot be pulled or a Secret is missing. The pod is recreated only for a new pod revision",
        Report(EventReason.POD_CANNOT_START),
    )
    BACKOFF = ("backoff", "The broker or its adopter keeps exiting", Report(EventReason.POD_CANNOT_START))
    INIT_CONTAINER = (
        "init container",
        "A webhook's init container fails or hangs. The pod is recreated within ten minutes",
        Report(EventReason.POD_INITIALIZING),
    )
    NOT_READY = (
        "not ready",
        "A broker is unready, and waits for a new pod revision",
        Report(EventReason.BROKER_NOT_READY),
    )
    NOT_PLACED = (
        "not placed",
        "A broker has no node, and waits for a new pod revision",
        Report(EventReason.BROKER_UNSCHEDULABLE),
    )

    # Rollouts and dynamic configs
    NOT_WELL = (
        "not well",
        "A broker is unhealthy",
        Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "BrokerNotWell"),
    )
    FAILED_FORM = (
        "failed form",
        "Only one broker is left, and another failed on the new pod revision",
        Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "BrokerNotWell"),
    )
    RETENTION = (
        "retention",
        "A retention setting is not in force",
        Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "RetentionNotApplied"),
    )
    VOLUME_DELETED = (
        "volume deleted",
        "No other broker can take the partitions of one whose PVC was deleted",
        Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "VolumeDeleted"),
    )
    GROWING = (
        "growing",
        "Volumes are being expanded, for at most 30 minutes",
        Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "VolumesGrow"),
    )
    FORM = (
        "form",
        "Kubernetes has not accepted the new pod template or its ConfigMap; `Degraded` quotes the error",
        Report(EventReason.ROLLOUT_WAITING),
    )
    MOVING = ("moving", "Partitions are moving", Report(EventReason.ROLLOUT_WAITING))
    NO_FOLLOWER = (
        "no follower",
        "Another broker has no follower for its copied partitions",
        Report(EventReason.ROLLOUT_WAITING),
    )
    OLD_FORM = (
        "old form",
        "A setting that keeps records stays until every broker has the new pod revision",
        Report(EventReason.ROLLOUT_WAITING, _CONFIG_NOT_APPLIED, "AfterRollout"),
    )

    # Scaling
    BOUNDS = (
        "bounds",
        "An external autoscaler's range does not fit `autoscaling`",
        Report(EventReason.SCALING_LIMITED, SCALING_LIMITED, "AutoscalerBounds"),
    )
    SIMULATION = (
        "simulation",
        "The remaining brokers could not take the load",
        Report(EventReason.SCALING_WAITING, SCALING_LIMITED, "Simulation"),
    )
    PAUSE = ("pause", "The number of brokers has changed recently", Report(EventReason.SCALING_WAITING))
    SATURATED = (
        "saturated",
        "The brokers are at their limit, and the autoscaler is off",
        Report(EventReason.BROKERS_SATURATED),
    )

    # The whole cluster and its deletion
    HELD = ("held", "The cluster is paused", Report(EventReason.RECONCILIATION_PAUSED))
    PLATFORM = (
        "platform",
        "The brokers wait for an address, a Secret or the like",
        Report(EventReason.WAITING_FOR_RESOURCES),
    )
    BROKERS = ("brokers", "The cluster's deletion waits for its brokers", Report(EventReason.DELETION_WAITING))
    VOLUMES = ("volumes", "The cluster's deletion waits for its volumes", Report(EventReason.DELETION_WAITING))
    VOLUMES_KEPT = (
        "volumes kept",
        "Volumes are kept, because they are not known to be empty",
        Report(EventReason.WAL_RETAINED, "WALRetained", "NotKnownToBeClean"),
    )

    # Gates that several planners use
    BUSY = (
        "busy",
        "Another operation is in progress",
        Report(EventReason.ROLLOUT_WAITING, subject=ROLLOUT),
        Report(EventReason.SCALING_WAITING, SCALING_LIMITED, "Busy", subject=SCALING),
        Report(EventReason.DRAIN_WAITING),
    )
    LIMIT = (
        "limit",
        "Other takeovers are running, or the autoscaler has reached a limit",
        Report(EventReason.SCALING_LIMITED, SCALING_LIMITED, "Limit", subject=SCALING),
        Report(EventReason.FAILOVER_WAITING),
    )
    PAUSED = (
        "paused",
        "The broker is in `brokers.paused`",
        Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "BrokerPaused", subject=ROLLOUT),
        Report(EventReason.BROKER_PAUSED),
    )
    WINDOW = (
        "window",
        "No maintenance window is open, or the autoscaler has not measured for long enough",
        Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "OutsideWindow", subject=ROLLOUT),
        Report(EventReason.SCALING_WAITING),
    )
