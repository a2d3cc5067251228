"""Data types that say which brokers could fail over unattended, and what the others lack. They change no decision."""

from dataclasses import dataclass
from enum import StrEnum


class Missing(StrEnum):
    """The reasons of the FailoverReady condition. If several apply, the condition has the first."""

    PAUSED = "Paused"
    VOLUME_NOT_REGIONAL = "VolumeNotRegional"
    UNATTENDED_OFF = "UnattendedOff"
    VOLUME_NOT_EXCLUSIVE = "VolumeNotExclusive"
    PERMISSION = "PermissionMissing"
    OTHER_BROKER = "NoOtherBroker"
    NODE = "NoNodeForAdopter"
    FORCED_DETACH = "CannotForceDetach"
    CHECK_FAILED = "CheckFailed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """Something that an unattended failover needs, and the brokers that lack it."""

    reason: Missing
    message: str
    node_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverReadiness:
    """The result of checking whether each broker of a cluster could fail over unattended."""

    checked: tuple[int, ...]
    """The desired brokers that have a WAL."""
    gaps: tuple[Gap, ...]
    """The gaps, in the order of `Missing`."""
    is_unattended: bool
    """The value of failover.unattended."""

    @property
    def not_ready(self) -> frozenset[int]:
        """The brokers that lack anything."""
        return frozenset(node_id for gap in self.gaps for node_id in gap.node_ids)

    def missing_by_broker(self) -> dict[int, list[Missing]]:
        """Return the reasons of each checked broker. A broker without any is ready."""
        found: dict[int, dict[Missing, None]] = {node_id: {} for node_id in self.checked}
        for gap in self.gaps:
            for node_id in gap.node_ids:
                found[node_id][gap.reason] = None
        return {node_id: list(reasons) for node_id, reasons in found.items()}
