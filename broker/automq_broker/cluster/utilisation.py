"""Computes how much of its processing capacity a broker uses, from how long requests wait for the event loop.

CPU use alone is a poor measure. Clients send larger batches when a broker answers later, so a loop that is 80 % busy may
take several times its load. Waiting alone is poor too: under a CPU limit no request waits until the limit is reached.
So waiting decides whether a broker is saturated, and CPU use keeps the figure from reading idle shortly before that.

Waiting that the node causes is left out. A broker on a node that is short of CPU responds late too, but more brokers
would only add to that shortage.
"""

from dataclasses import dataclass
from typing import Final

from automq_broker.contract.capacity import BROKER_CORES

HALF_UTILISED_WAIT_S: Final = 0.005
"""The mean wait that counts as 50 %. As in a queue with one server, 80 % is four times this wait and 90 % nine times."""

BUSY_WITHOUT_WAITING: Final = 0.7
"""The utilisation of a broker that uses all its CPU time while no request waits: below the default high watermark."""

_PER_CPU_SHARE_MAX: Final = 10.0
"""Caps utilisation at this multiple of the CPU share.

A nearly idle broker also responds late if the host of its virtual machine is overloaded, which its node cannot see.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoopFigures:
    """The event loop's mean waiting time, backlog and CPU use over one interval."""

    wait_s: float
    """How long a request waited: for the loop to read it, and then in the queue of Produce requests."""
    backlog_share: float
    """The share of the time in which that queue was not empty. It shows saturation by a few connections, whose further
    requests wait unseen in their sockets."""
    cpu_share: float
    running_share: float
    """The share of the time in which the loop's thread ran."""
    node_wait_share: float
    """The share of the time in which it could have run, but the node's CPUs ran other threads."""


def cpu_share(*, loop_cores: float, process_cores: float, limit_cores: float | None) -> float:
    """Return the used share of the CPU time that a broker can get: one core for its loop, and its CPU limit for all
    threads.
    """
    return min(1.0, max(loop_cores / BROKER_CORES, process_cores / limit_cores if limit_cores else 0.0))


def processing_utilisation(loop: LoopFigures) -> float:
    """Return the utilisation, from 0 for an idle broker to 1 for a broker whose clients always wait."""
    waiting = max(loop.wait_s / (loop.wait_s + HALF_UTILISED_WAIT_S), loop.backlog_share)
    if loop.node_wait_share:
        waiting *= loop.running_share / (loop.running_share + loop.node_wait_share)
    return min(1.0, max(waiting, BUSY_WITHOUT_WAITING * loop.cpu_share), _PER_CPU_SHARE_MAX * loop.cpu_share)
