"""Computes the line items of a monthly cloud bill, such as storage and traffic between zones.

All systems use the same formulas.
"""

from enum import Enum, auto
from typing import NamedTuple

from automq_broker.contract.admin import CostCategory
from automq_broker.cost.prices import Prices
from automq_broker.cost.terms import Term, largest
from automq_broker.cost.workload import MONTH, MONTH_HOURS, Workload


class Driver(Enum):
    """The measure by which a cost is divided among topics: bytes stored, produced, consumed, transferred or copied."""

    STORED = auto()
    PRODUCED = auto()
    CONSUMED = auto()
    TRAFFIC = auto()
    COPIED = auto()
    """The bytes that go to a follower in another zone."""


class Line(NamedTuple):
    """A line item of a cost estimate, in dollars per month."""

    category: CostCategory
    title: str
    dollars: Term
    driver: Driver


class System(NamedTuple):
    """A deployment option whose cost is estimated, such as Kafka with tiered storage, with its line items."""

    name: str
    title: str
    brokers: Term
    lines: tuple[Line, ...]

    @property
    def dollars(self) -> float:
        """The monthly total."""
        return sum(line.dollars.value for line in self.lines)


def storage(load: Workload, prices: Prices) -> Line:
    """Return the cost of bucket storage. One copy is billed, although S3 keeps it in three zones."""
    return Line(CostCategory.STORAGE, "records in the bucket", load.stored * prices.storage_price, Driver.STORED)


def requests(title: str, per_s: Term, price: Term) -> Line:
    """Return the cost of bucket requests of one price class."""
    return Line(CostCategory.REQUESTS, title, per_s * MONTH / 1000 * price, Driver.PRODUCED)


def disks(size: Term, prices: Prices, driver: Driver) -> Line:
    """Return the cost of provisioned disk space, whether used or not."""
    return Line(CostCategory.DISKS, "volumes", size * prices.disk_price, driver)


def disk_speed(written: Term, brokers: Term, prices: Prices) -> Line:
    """Return the cost of write throughput beyond what one volume per broker includes."""
    beyond = largest(0, written - brokers * prices.disk_free_speed)
    return Line(CostCategory.DISKS, "provisioned throughput", beyond * prices.disk_speed_price, Driver.PRODUCED)


def machines(brokers: Term, prices: Prices) -> Line:
    """Return the cost of one machine per broker."""
    return Line(CostCategory.MACHINES, "brokers", brokers * MONTH_HOURS * prices.machine_price, Driver.TRAFFIC)


def clients(load: Workload, prices: Prices) -> tuple[Line, Line]:
    """Return the cost of the producers' and the consumers' traffic between zones."""

    def dollars(crossing: Term | None, all_gb: Term) -> Term:
        return (all_gb * load.other_zone_share if crossing is None else crossing * MONTH / 1000) * prices.zone_price

    return (
        Line(CostCategory.ZONES, "producers", dollars(load.crossing_in, load.produced), Driver.PRODUCED),
        Line(CostCategory.ZONES, "consumers", dollars(load.crossing_out, load.consumed), Driver.CONSUMED),
    )
