"""How far recoveries are while the resource's status cannot be written: a takeover does not wait for that.

Its steps follow from what is seen, so the next operator loses only time. Drains, rollouts and scaling need their record first.
"""

from dataclasses import dataclass, replace
from typing import Final

from automq_operator.kube import Object
from automq_operator.memory import Memory
from automq_operator.observe.frame import memory_of
from automq_operator.steps import (
    ApplyObject,
    ConfirmDrained,
    CreateAdopter,
    DeleteAdopter,
    GrantRescue,
    ReleaseVolume,
    StartBroker,
    Step,
    node_of,
)

_OF_RECOVERIES: Final = (GrantRescue, CreateAdopter, ReleaseVolume, ConfirmDrained, DeleteAdopter, StartBroker)


@dataclass(frozen=True, slots=True)
class Unwritten:
    """What was to be remembered on the resource with this uid."""

    uid: str
    memory: Memory

    @property
    def recovering(self) -> set[int]:
        """Node ids."""
        return {each.key.node_id for each in self.memory.recoveries if not each.is_done}

    def over(self, resource: Object) -> Memory:
        """What the resource remembers, with what failover has learned since."""
        stored = memory_of(resource)
        if resource["metadata"]["uid"] != self.uid:
            return stored
        return replace(stored, recoveries=self.memory.recoveries, machines=self.memory.machines)

    def allows(self, step: Step) -> bool:
        """Objects follow from the stored memory, and an adopter may need one."""
        return isinstance(step, ApplyObject) or (isinstance(step, _OF_RECOVERIES) and node_of(step) in self.recovering)


__all__ = ["Unwritten"]
