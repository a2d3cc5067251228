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
    """The cause of a deferral. Each row has the public name, and the reports of which the first that applies is used."""

    reports: tuple[Report, ...]

    def __new__(cls, value: str, *reports: Report) -> Self:
        """Create a member from its row below."""
        member = str.__new__(cls, value)
        member._value_, member.reports = value, reports
        return member

    def report(self, subject: str) -> Report:
        """Return how to report this gate for a deferral's subject."""
        return next(each for each in self.reports if each.subject in ("", subject))

    # Failover
    NO_PROOF = "no proof", Report(EventReason.BROKER_UNRESPONSIVE, not_ready_reason="FencingPending")
    SILENCE = "silence", Report(EventReason.BROKER_UNRESPONSIVE)
    UNREACHABLE = "unreachable", Report(EventReason.BROKER_UNRESPONSIVE)
    NODE_NOT_READY = "node not ready", Report(EventReason.BROKER_UNRESPONSIVE)
    CONTROLLER_CUT_OFF = "controller cut off", Report(EventReason.FAILOVER_WAITING)
    ZONE_UNREACHABLE = "zone unreachable", Report(None)
    RESTART_GRACE = "restart grace", Report(EventReason.BROKER_EXITED)
    BRAKE = "brake", Report(EventReason.FAILOVER_PAUSED)
    SURVIVORS_BUSY = "survivors busy", Report(EventReason.FAILOVER_WAITING)
    VOLUME = "volume", Report(EventReason.FAILOVER_WAITING)
    UNTRIED_FORM = "untried form", Report(EventReason.FAILOVER_WAITING)
    NOT_WANTED = "not wanted", Report(EventReason.FAILOVER_WAITING)
    ZONE_WITHOUT_SURVIVOR = (
        "zone without survivor",
        Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "NoSurvivor", not_ready_reason="NoSurvivor"),
    )
    ADOPTER_WITHOUT_A_MACHINE = (
        "adopter without a machine",
        Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "Unschedulable", not_ready_reason="Unschedulable"),
    )
    LOG_OUT_OF_REACH = "log out of reach", Report(EventReason.WAL_UNAVAILABLE, _WAL_UNAVAILABLE, "OutOfReach")
    MISSED = "missed", Report(EventReason.WAL_UNAVAILABLE)
    LOG_AT_STAKE = "log at stake", Report(EventReason.VOLUME_DELETED, "VolumeDeleted", "LogAtStake")

    # Pods that do not start
    CANNOT_START = "cannot start", Report(EventReason.POD_CANNOT_START)
    BACKOFF = "backoff", Report(EventReason.POD_CANNOT_START)
    INIT_CONTAINER = "init container", Report(EventReason.POD_INITIALIZING)
    NOT_READY = "not ready", Report(EventReason.BROKER_NOT_READY)
    NOT_PLACED = "not placed", Report(EventReason.BROKER_UNSCHEDULABLE)

    # Rollouts and dynamic configs
    NOT_WELL = "not well", Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "BrokerNotWell")
    FAILED_FORM = "failed form", Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "BrokerNotWell")
    RETENTION = "retention", Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "RetentionNotApplied")
    VOLUME_DELETED = "volume deleted", Report(EventReason.ROLLOUT_HALTED, ROLLOUT_HALTED, "VolumeDeleted")
    GROWING = "growing", Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "VolumesGrow")
    FORM = "form", Report(EventReason.ROLLOUT_WAITING)
    MOVING = "moving", Report(EventReason.ROLLOUT_WAITING)
    NO_FOLLOWER = "no follower", Report(EventReason.ROLLOUT_WAITING)
    OLD_FORM = "old form", Report(EventReason.ROLLOUT_WAITING, _CONFIG_NOT_APPLIED, "AfterRollout")

    # Scaling
    BOUNDS = "bounds", Report(EventReason.SCALING_LIMITED, SCALING_LIMITED, "AutoscalerBounds")
    SIMULATION = "simulation", Report(EventReason.SCALING_WAITING, SCALING_LIMITED, "Simulation")
    PAUSE = "pause", Report(EventReason.SCALING_WAITING)
    SATURATED = "saturated", Report(EventReason.BROKERS_SATURATED)

    # The whole cluster and its deletion
    HELD = "held", Report(EventReason.RECONCILIATION_PAUSED)
    PLATFORM = "platform", Report(EventReason.WAITING_FOR_RESOURCES)
    BROKERS = "brokers", Report(EventReason.DELETION_WAITING)
    VOLUMES = "volumes", Report(EventReason.DELETION_WAITING)
    VOLUMES_KEPT = "volumes kept", Report(EventReason.WAL_RETAINED, "WALRetained", "NotKnownToBeClean")

    # Gates that several planners use
    BUSY = (
        "busy",
        Report(EventReason.ROLLOUT_WAITING, subject=ROLLOUT),
        Report(EventReason.SCALING_WAITING, SCALING_LIMITED, "Busy", subject=SCALING),
        Report(EventReason.DRAIN_WAITING),
    )
    LIMIT = (
        "limit",
        Report(EventReason.SCALING_LIMITED, SCALING_LIMITED, "Limit", subject=SCALING),
        Report(EventReason.FAILOVER_WAITING),
    )
    PAUSED = (
        "paused",
        Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "BrokerPaused", subject=ROLLOUT),
        Report(EventReason.BROKER_PAUSED),
    )
    WINDOW = (
        "window",
        Report(EventReason.ROLLOUT_WAITING, ROLLOUT_HALTED, "OutsideWindow", subject=ROLLOUT),
        Report(EventReason.SCALING_WAITING),
    )
