"""Asks the cloud provider whether the VMs of unresponsive nodes are dead, so that their brokers can fail over.

The same response twice, 10 s apart, is proof of death.
"""

import logging
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Protocol

from automq_operator.world import Proof

_LOG: Final = logging.getLogger("automq_operator")
APART_S: Final = 10.0
"""The least time between the two responses. A single response may reflect a reboot, or be stale."""
_POLL_INTERVAL_S: Final = 4.0
_KEPT_S: Final = 600.0


class MachineState(StrEnum):
    """The state of a Kubernetes node's VM, as the cloud provider reports it."""

    STOPPED = "stopped"
    """The instance is stopped or terminated."""
    GONE = "gone"
    """The provider does not know the instance, and the WAL volume is attached nowhere."""
    ALIVE = "alive"
    """Any other state, including an instance that is stopping."""


class ProviderError(Exception):
    """Raised when the cloud provider does not respond or denies a request, so the state of a node's VM is unknown."""


class Provider(Protocol):
    """The interface to a cloud provider for checking an unresponsive node's VM, and detaching its volume.

    Its methods raise ProviderError.
    """

    async def state(self, machine: str, region: str | None, volume: str) -> MachineState:
        """Return the instance's state. `machine` is a node's providerID, and `volume` is the WAL volume's handle."""

    async def force_detach(self, machine: str, region: str | None, volume: str) -> None:
        """Detach the volume from this instance, even if it is in use. A volume that is not attached there is no error."""

    async def check_detach(self, machine: str, region: str | None, volume: str) -> None:
        """Check that `force_detach` is permitted, without changing anything."""


@dataclass(slots=True)
class _Observation:
    """The state that the cloud provider last reported for a node's VM, and since when it has reported that state."""

    state: MachineState
    since: float
    at: float


class InstanceDeathProofs:
    """Confirms that an unresponsive node is dead once the cloud provider has repeatedly reported its VM as dead.

    The results are proofs of death.

    They are kept in memory, so a restart costs one more interval.
    """

    def __init__(self, provider: Provider, cluster: str = "") -> None:
        self._provider = provider
        self._cluster = cluster
        self._seen: dict[str, _Observation] = {}
        self.refusals: dict[str, str] = {}
        """The provider's last error, by host."""

    async def proofs(
        self, suspects: Mapping[str, tuple[str, str]], present: frozenset[str], region: str | None, now: float
    ) -> dict[str, Proof]:
        """Return proofs of death by host. A provider that does not respond proves nothing.

        `suspects` has the instance and volume of each host that is not ready. `present` has the hosts whose Node object
        exists.
        """
        self._seen = {key: each for key, each in self._seen.items() if now - each.at < _KEPT_S}
        self.refusals = {host: why for host, why in self.refusals.items() if host in suspects}
        found = {}
        for host, (machine, volume) in suspects.items():
            seen = await self._observe(host, machine, region, volume, now)
            if seen is None or seen.state is MachineState.ALIVE or seen.at - seen.since < APART_S:
                continue
            found[host] = Proof.MACHINE_STOPPED if host in present else Proof.NODE_GONE
        return found

    async def _observe(
        self, host: str, machine: str, region: str | None, volume: str, now: float
    ) -> _Observation | None:
        seen = self._seen.get(machine)
        if seen is not None and now - seen.at < _POLL_INTERVAL_S:
            return seen
        try:
            state = await self._provider.state(machine, region, volume)
        except ProviderError as error:
            self._seen.pop(machine, None)
            if self.refusals.get(host) != str(error):
                _LOG.warning("%s: it is unknown whether the machine of node %s runs: %s", self._cluster, host, error)
            self.refusals[host] = str(error)
            return None
        self.refusals.pop(host, None)
        since = seen.since if seen is not None and seen.state is state else now
        self._seen[machine] = _Observation(state, since, now)
        return self._seen[machine]
