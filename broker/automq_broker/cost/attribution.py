"""Divides a cluster's traffic, storage and cost among topics, prefixes or users, in rows that add up to the totals."""

from collections.abc import Sequence
from typing import Final

from automq_broker.contract.admin import OTHER_NAME, Bill, NamedCost, NamedUsage, TopicUsage, Usage
from automq_broker.cost.workload import GB, MB
from automq_broker.kernel.steps import Steps, mapped

_ROW_COST: Final = 15
_NOISE_DIGITS: Final = 6

_Amounts = tuple[float, float, float, float]
"""The bytes per second in and out, the stored bytes, and the bytes per second of copies between zones."""


def priced(rows: Sequence[TopicUsage | NamedUsage], usage: Usage, bill: Bill) -> Steps[tuple[NamedCost, ...]]:
    """Return the rows with their parts of the bill, most expensive first, and then one with the rest of the totals.

    Rows are counted a moment before or after the totals, so they may exceed them slightly. They are then scaled down.
    """
    copied = usage.copies.cross_zone_bytes_per_s if usage.copies else 0.0
    totals = usage.bytes_in_per_s, usage.bytes_out_per_s, usage.stored_bytes, copied
    amounts = yield from mapped(_amounts, rows, 1)
    sums = [sum(each[at] for each in amounts) for at in range(len(totals))]
    scales = [total / counted if counted > total else 1.0 for total, counted in zip(totals, sums, strict=True)]
    price = {name: figure.value for name, figure in bill.topic_prices.items()}

    def cost_of(row: TopicUsage | NamedUsage) -> NamedCost:
        bytes_in, bytes_out, stored, copies = (each * scale for each, scale in zip(_amounts(row), scales, strict=True))
        traffic = bytes_in * price["ingest"] + bytes_out * price["egress"] + copies * price.get("copies", 0)
        return NamedCost(
            name=row.topic if isinstance(row, TopicUsage) else row.name,
            bytes_in_per_s=bytes_in,
            bytes_out_per_s=bytes_out,
            stored_bytes=int(stored),
            per_month=traffic / MB + stored / GB * price["stored"],
        )

    named = yield from mapped(cost_of, rows, _ROW_COST)
    return with_rest(sorted(named, key=lambda row: (-row.per_month, row.name)), usage, bill)


def with_rest(named: Sequence[NamedCost], usage: Usage, bill: Bill) -> tuple[NamedCost, ...]:
    """Return these rows, and a last one with everything that they do not include."""
    named = [row for row in named if row.name != OTHER_NAME]

    def rest(total: float, parts: list[float]) -> float:
        return max(0.0, round(total - sum(parts), _NOISE_DIGITS))

    other = NamedCost(
        name=OTHER_NAME,
        bytes_in_per_s=rest(usage.bytes_in_per_s, [row.bytes_in_per_s for row in named]),
        bytes_out_per_s=rest(usage.bytes_out_per_s, [row.bytes_out_per_s for row in named]),
        stored_bytes=usage.stored_bytes - sum(row.stored_bytes for row in named),
        per_month=rest(bill.per_month, [row.per_month for row in named]),
    )
    return *named, other


def _amounts(row: TopicUsage | NamedUsage) -> _Amounts:
    return row.bytes_in_per_s, row.bytes_out_per_s, row.stored_bytes, row.cross_zone_copy_bytes_per_s
