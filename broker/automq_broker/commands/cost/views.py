"""Formats the tables that `automq cost` prints: bills, usage, traffic between zones, published claims and formulas."""

from collections.abc import Iterable, Sequence

from automq_broker.commands.common.output import age_text, echo, print_json, print_table, size_text
from automq_broker.contract import admin
from automq_broker.cost.attribution import with_rest
from automq_broker.cost.claims import claims
from automq_broker.cost.prices import Prices
from automq_broker.kernel.errors import Refused

_TOPICS_SHOWN = 20
_NAMES_SHOWN = 10
_CROSSING_SHOWN = 10
_BASELINES = {
    "kafka-rack-aware": "untiered Kafka",
    "kafka-tiered-rack-aware": "tiered Kafka",
    "msk-tiered": "MSK Standard",
    "msk-express": "MSK Express",
}
_SHORT_WINDOW_S = 600
_TITLES = {admin.CostCategory.ZONES: "between zones"}


def show_cost(cost: admin.Cost, *, as_json: bool, explain: bool) -> None:
    """Print the bills of all systems side by side, then the most expensive topics, prefixes, users and clients."""
    if as_json:
        print_json(cost.model_dump(mode="json"))
        return
    if (used := cost.usage) is not None:
        _show_totals(used)
    first = cost.bills[0]
    relative = [f"this / {first.title}", *(_ratio(bill.per_month, first.per_month) for bill in cost.bills)]
    _show_bills("$ a month", cost.bills, *([relative] if cost.is_complete else []))
    if cost.zone_bills:
        factors = (
            [f"{name} / this", *(_ratio(other.per_month, bill.per_month) for bill in cost.zone_bills)]
            for other in (*cost.zone_bills, *cost.msk_bills)
            if (name := _BASELINES.get(other.system)) and cost.is_complete
        )
        _show_bills("$ a month, zone-aware", cost.zone_bills, *factors)
    if cost.msk_bills:
        _show_bills("$ a month, Amazon MSK", cost.msk_bills)
    if used is not None and cost.topics:
        _show_topics(cost, used)
        for grouping in (admin.Grouping.PREFIX, admin.Grouping.USER) if cost.breakdown else ():
            _show_named(grouping, with_rest(cost.breakdown[grouping][:_NAMES_SHOWN], used, first))
    if used is not None and used.zone_traffic is not None:
        _show_zones(cost, used.zone_traffic)
    if used is not None and used.copies is not None:
        _show_copies(cost, used.copies)
    for bill in (*cost.bills, *cost.zone_bills, *cost.msk_bills) if explain else ():
        _explain(bill.title, [(f"{line.category}, {line.title}", line.per_month) for line in bill.lines])
    for note in cost.notes:
        echo(note)


def show_grouping(cost: admin.Cost, grouping: admin.Grouping) -> None:
    """Print a running cluster's totals, and all rows by topic, by prefix or by user."""
    if cost.usage is None or grouping not in cost.breakdown:
        raise Refused("this broker's release does not support --by")
    _show_totals(cost.usage)
    _show_named(grouping, cost.breakdown[grouping])


def show_claims(prices: Prices, *, as_json: bool, explain: bool) -> None:
    """Print each published claim with the computed value."""
    found = claims(prices)
    if as_json:
        print_json([each.model_dump(mode="json") for each in found])
        return
    rows = ((each.claim, _amount(each.computed), "yes" if each.holds else "no", each.remark) for each in found)
    print_table("", ("claim", "computed", "within 10 %", "remark"), rows)
    for each in found if explain else ():
        _explain(each.claim, [("computed", each.computed)])


def _show_totals(used: admin.Usage) -> None:
    if used.silent_brokers:
        silent = ", ".join(map(str, used.silent_brokers))
        echo(f"Incomplete: no response from broker {silent}. Its traffic, requests and disks are not included.")
    if used.window_s < _SHORT_WINDOW_S:
        echo("A broker has just started, so the rates and their costs are from a short sample.")
    kept = {"in the trash": used.trash_bytes, "for restore points": used.pinned_bytes}
    parts = ", ".join(f"{size_text(size)} {where}" for where, size in kept.items() if size)
    of_that = f" ({parts})" if parts else ""
    echo(
        f"Over the last {age_text(used.window_s * 1000)}: {size_text(used.bytes_in_per_s)}/s in, "
        f"{size_text(used.bytes_out_per_s)}/s out; stored: {size_text(used.stored_bytes)}{of_that}; "
        f"zones: {used.zones}",
        "",
    )


def _show_named(grouping: admin.Grouping, named: Sequence[admin.NamedCost]) -> None:
    rows = ((each.name, *_sizes(each), _dollars(each.per_month)) for each in named)
    print_table("", (f"by {grouping}", "in/s ", "out/s ", "stored ", "$ a month "), rows)


def _sizes(row: admin.NamedCost | admin.TopicCost) -> Iterable[str]:
    return map(size_text, (row.bytes_in_per_s, row.bytes_out_per_s, row.stored_bytes))


def _show_bills(title: str, bills: Sequence[admin.Bill], *ratios: Sequence[str]) -> None:
    rows = [
        *([_TITLES.get(each, each), *(_dollars(_sum(bill, each)) for bill in bills)] for each in admin.CostCategory),
        ["total", *(_dollars(bill.per_month) for bill in bills)],
        ["$ per GB produced", *(_per_gb(bill.per_gb) for bill in bills)],
        *ratios,
        ["brokers", *(str(bill.brokers) for bill in bills)],
    ]
    print_table("", (title, *(f"{bill.title} " for bill in bills)), rows)


def _show_topics(cost: admin.Cost, used: admin.Usage) -> None:
    shown = cost.topics[:_TOPICS_SHOWN]
    rows = [
        (
            each.topic,
            *_sizes(each),
            _per_gb(each.per_gb),
            *(_dollars(each.per_month[bill.system]) for bill in cost.bills),
        )
        for each in shown
    ]
    rest = (
        used.bytes_in_per_s - sum(each.bytes_in_per_s for each in shown),
        used.bytes_out_per_s - sum(each.bytes_out_per_s for each in shown),
        used.stored_bytes - sum(each.stored_bytes for each in shown),
    )
    unlisted = (bill.per_month - sum(each.per_month[bill.system] for each in shown) for bill in cost.bills)
    sizes = (size_text(max(0, each)) for each in rest)
    rows.append((admin.OTHER_NAME, *sizes, "", *(_dollars(max(0, round(each, 2))) for each in unlisted)))
    systems = (f"{bill.title} " for bill in cost.bills)
    print_table("", ("$ a month by topic", "in/s ", "out/s ", "stored ", "$ per GB ", *systems), rows)


def _show_zones(cost: admin.Cost, traffic: admin.ZoneTraffic) -> None:
    routes = (
        (name, *map(size_text, (rates.same_zone, rates.cross_zone, rates.relayed, rates.unknown_zone)))
        for name, rates in (("produced", traffic.produced), ("consumed", traffic.consumed))
    )
    print_table("", ("per second", "same zone ", "between zones ", "relayed ", "zone unknown "), routes)
    if topics := cost.zone_topics[:_CROSSING_SHOWN]:
        rows = (
            (
                each.topic,
                *map(size_text, (each.bytes_in_per_s, each.bytes_out_per_s)),
                _dollars(each.per_month),
            )
            for each in topics
        )
        print_table("", ("between zones, by topic", "in/s ", "out/s ", "$ a month "), rows)
    if clients := cost.zone_clients[:_CROSSING_SHOWN]:
        numbers = {advice: str(at) for at, advice in enumerate(dict.fromkeys(each.advice for each in clients), 1)}
        header = ("between zones, by client", "user", "address", "zone", "direction", "per s ", "$ a month ", "advice ")
        print_table("", header, ((*_client_row(each), numbers[each.advice]) for each in clients))
        for advice, number in numbers.items():
            echo(f"{number}. {advice}")
        echo()


def _show_copies(cost: admin.Cost, copies: admin.CopyUsage) -> None:
    crossing = (each for each in cost.topics if each.cross_zone_copy_bytes_per_s)
    if topics := sorted(crossing, key=lambda each: -each.cross_zone_copy_bytes_per_s)[:_TOPICS_SHOWN]:
        title = "copies between zones, by topic" if copies.is_enabled else "copies after the upgrade, by topic"
        rows = (
            (each.topic, size_text(each.cross_zone_copy_bytes_per_s), _dollars(each.copies_per_month))
            for each in topics
        )
        print_table("", (title, "per s ", "$ a month "), rows)


def _client_row(client: admin.ZoneClientCost) -> tuple[str, ...]:
    names = (client.client_id or "-", client.principal, client.address, client.zone or "unknown", client.direction)
    return (*names, size_text(client.bytes_per_s), _dollars(client.per_month))


def _ratio(amount: float, other: float) -> str:
    return f"{amount / other:.1f}x" if other else "-"


def _explain(title: str, figures: Iterable[tuple[str, admin.Figure]]) -> None:
    echo(title)
    inputs: dict[str, admin.FigureInput] = {}
    for name, figure in figures:
        echo(f"  {name}: {_amount(figure)} = {figure.formula}")
        inputs.update((each.name, each) for each in figure.inputs)
    echo()
    print_table("", ("input", "value", "from"), ((name, _amount(each), each.source) for name, each in inputs.items()))


def _sum(bill: admin.Bill, category: admin.CostCategory) -> float:
    return sum(line.per_month.value for line in bill.lines if line.category == category)


def _amount(figure: admin.Figure | admin.FigureInput) -> str:
    return f"{figure.value:{',.0f' if figure.value >= 1000 else '.4g'}} {figure.unit}".rstrip()


def _dollars(value: float) -> str:
    return f"{value:,.2f}" if 0 < value < 10 else f"{value:,.0f}"


def _per_gb(value: float | None) -> str:
    return "-" if value is None else f"{value:,.3f}"
