"""Keeps failover progress in memory while the AutoMQCluster's status cannot be written, so that failovers continue.

Failover steps follow from the observed state, so the next operator loses only time. Drains, rollouts and scaling must
store their state first.
"""

from dataclasses import dataclass, replace
from typing import Final

from automq_operator.kube import Object
from automq_operator.observe.desired_state import memory_of
from automq_operator.persisted_state import Memory
from automq_operator.steps import (
    ApplyObject,
    ConfirmDrained,
    CreateAdopter,
    DeleteAdopter,
    ForceDetach,
    GrantRescue,
    ReleaseVolume,
    StartBroker,
    Step,
)

_OF_RECOVERIES: Final = (
    GrantRescue,
    CreateAdopter,
    ReleaseVolume,
    ForceDetach,
    ConfirmDrained,
    DeleteAdopter,
    StartBroker,
)


@dataclass(frozen=True, slots=True)
class UnsavedState:
    """Failover progress that the operator keeps in memory because it could not write it to the AutoMQCluster's status."""

    uid: str
    memory: Memory

    def over(self, resource: Object) -> Memory:
        """Return the resource's stored state, overlaid with the unsaved failover progress."""
        stored = memory_of(resource)
        if resource["metadata"]["uid"] != self.uid:
            return stored
        unsaved = self.memory
        return replace(stored, recoveries=unsaved.recoveries, silences=unsaved.silences, machines=unsaved.machines)


def needs_record(step: Step) -> bool:
    """Whether a step must wait until the state is stored.

    Only the step's type counts, because not every failover has a Recovery; that of a removed broker has none. Applies
    may run: objects follow from the stored state, and an adopter may need one.
    """
    return not isinstance(step, (*_OF_RECOVERIES, ApplyObject))
