"""The cost of second copies: a replicated topic's byte crosses zones once more, if the follower is in another zone."""

from collections.abc import Iterator, Sequence
from typing import Final

from automq_broker.contract.admin import CostCategory, TopicUsage, Usage
from automq_broker.contract.durability import COPY_LEVEL, FEATURE, OPT_OUT_OF_COPIES
from automq_broker.cost.line_items import Driver, Line
from automq_broker.cost.prices import Prices
from automq_broker.cost.workload import MONTH, Workload
from automq_broker.cost.zones import per_month

_TOPICS_NAMED: Final = 5


def lines(load: Workload, prices: Prices) -> Iterator[Line]:
    """Yield the cost of the copies that cross zones, if there are any."""
    if load.copied_crossing.value:
        yield Line(CostCategory.ZONES, "copies", load.copied_crossing * MONTH / 1000 * prices.zone_price, Driver.COPIED)


def notes_of_workload(load: Workload, prices: Prices) -> Iterator[str]:
    """Yield what the estimate assumes about replicated topics."""
    if load.copied_crossing.value:
        dollars = sum(line.dollars.value for line in lines(load, prices))
        yield (
            f"Replicated topics take {load.copied.value / load.ingest.value * 100:.3g} % of the ingest, and survive the "
            f"loss of a zone. Their copies cost ${dollars:,.0f} a month between zones, also with the relay. An S3 WAL "
            "needs no copies."
        )
    elif load.zones.value > 1:
        yield (
            "AutoMQ's topics are assumed to have one replica. With a disk WAL, each MB/s in replicated topics adds "
            f"${per_month(1e6, prices):,.0f} a month between zones."
        )


def notes_of_cluster(usage: Usage, load: Workload, prices: Prices) -> Iterator[str]:
    """Yield what a cluster's copies cost or will cost between zones, and which topics cause that."""
    if usage.copies is None or not usage.copies.cross_zone_bytes_per_s:
        return
    cost = f"${per_month(usage.copies.cross_zone_bytes_per_s, prices):,.2f} a month between zones{_of(usage.topics)}"
    if not usage.copies.is_enabled:
        what = (
            f"Second copies are off, and are not in these bills. Once the upgrade's last step raises {FEATURE} to "
            f"{COPY_LEVEL}, they add {cost}."
        )
    elif load.relayed.value:
        what = f"The relay does not carry second copies. They cost {cost}."
    else:
        what = f"Second copies cost {cost}."
    yield f"{what} To keep one copy, {OPT_OUT_OF_COPIES}."


def _of(topics: Sequence[TopicUsage]) -> str:
    """Return the clause that names the topics with the most copies between zones."""
    crossing = [each for each in topics if each.cross_zone_copy_bytes_per_s]
    crossing.sort(key=lambda each: -each.cross_zone_copy_bytes_per_s)
    more = f" and {len(crossing) - _TOPICS_NAMED} more" if len(crossing) > _TOPICS_NAMED else ""
    return f", for {', '.join(each.topic for each in crossing[:_TOPICS_NAMED])}{more}" if crossing else ""
