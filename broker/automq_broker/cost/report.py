"""Builds the report that compares the monthly cloud bills of AutoMQ and Apache Kafka for one workload.

The report also has each topic's share, the set-ups that avoid traffic between zones, and the clients that cause it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from automq_broker.contract.admin import (
    Bill,
    BillLine,
    Cost,
    CostCategory,
    Figure,
    Grouping,
    NamedCost,
    TopicCost,
    TopicUsage,
    Usage,
)
from automq_broker.cost import attribution, automq, break_even, copies, kafka, line_items, msk, relay, zones
from automq_broker.cost.claims import claims
from automq_broker.cost.line_items import Driver, Line, System
from automq_broker.cost.prices import Prices
from automq_broker.cost.terms import Term, total
from automq_broker.cost.workload import GB, MONTH, Workload, counted
from automq_broker.kernel.steps import Steps, finish, mapped

_BILL_COST = 1000
_TOPIC_COST = 40
_PRICES_NOTE = (
    "The prices are AWS's for us-east-1. Where traffic between zones is free, as on Azure, little of the saving "
    "against tiered Kafka remains."
)
_MSK_NOTE = (
    "MSK's consumers read within their zone, and its replication is free. Its built-in prices are not confirmed by a "
    "bill, and AWS recommends more Standard brokers than this estimate has."
)


def of_workload(load: Workload, prices: Prices) -> Cost:
    """Return the cost of a hypothetical workload. Every system is sized for it."""
    return finish(of_workload_in_steps(load, prices))


def of_workload_in_steps(load: Workload, prices: Prices) -> Steps[Cost]:
    """See `of_workload`."""
    ours = [automq.wal_on_disk(load, automq.sized(load, prices), prices), automq.without_disks(load, prices)]
    if load.s3_wal_share is not None:
        ours.insert(0, automq.with_disks(load, prices))
    return _cost(load, ours, prices, None)


def of_cluster(usage: Usage, prices: Prices) -> Cost:
    """Return the cost of a running cluster, and of Kafka sized for the same load."""
    return finish(of_cluster_in_steps(usage, prices))


def of_cluster_in_steps(usage: Usage, prices: Prices) -> Steps[Cost]:
    """See `of_cluster`."""
    load, deployment = counted(usage), automq.running(usage)
    # What was measured on one of two pools says nothing about a cluster with that kind of WAL only.
    one_pool = deployment if usage.regional_pool is None else replace(deployment, wal_disks=None, wal_puts=None)
    ours = [automq.wal_on_disk(load, one_pool, prices), automq.wal_in_bucket(load, one_pool, prices)]
    if usage.regional_pool is not None:
        ours.insert(0, automq.two_pools(load, deployment, prices))
    elif usage.wal_puts_per_s is not None:
        ours.reverse()
    return _cost(load, ours, prices, usage)


def _cost(load: Workload, ours: Sequence[System], prices: Prices, usage: Usage | None) -> Steps[Cost]:
    on_kafka = load if usage is None else counted(usage, has_relay=False)
    systems = [*ours, kafka.replicated(on_kafka, prices), kafka.tiered(on_kafka, prices)]
    traffic = None if usage is None else usage.zone_traffic
    bills = yield from mapped(lambda system: _bill(system, load), systems, _BILL_COST)
    zone_bills = yield from mapped(lambda system: _bill(system, load), _zone_systems(load, prices), _BILL_COST)
    on_msk = msk.systems(load.with_local_consumers(), prices)
    msk_bills = yield from mapped(lambda system: _bill(system, load), on_msk, _BILL_COST)
    notes = [*_notes(load, prices, usage, bills), *([_MSK_NOTE] if on_msk else [])]
    if on_msk and prices == Prices():
        notes.append(_PRICES_NOTE)
    if usage is None and load.ingest.value:
        notes.insert(1, (yield from break_even.note(load, prices)))
    topics: list[TopicCost] = []
    breakdown: dict[Grouping, tuple[NamedCost, ...]] = {}
    if usage is not None:
        breakdown = {
            Grouping.TOPIC: (yield from attribution.priced(usage.topics, usage, bills[0])),
            Grouping.PREFIX: (yield from attribution.priced(usage.prefixes, usage, bills[0])),
            Grouping.USER: (yield from attribution.priced(usage.users, usage, bills[0])),
        }
        topics = yield from mapped(lambda topic: _topic_cost(topic, usage, systems, prices), usage.topics, _TOPIC_COST)
    first = systems[0].name
    return Cost(
        usage=usage,
        is_complete=_is_complete(usage),
        bills=tuple(bills),
        topics=tuple(sorted(topics, key=lambda topic: (-topic.per_month[first], topic.topic))),
        unallocated_per_month=max(0.0, bills[0].per_month - sum(topic.per_month[first] for topic in topics)),
        breakdown=breakdown,
        claims=claims(prices),
        notes=tuple(notes),
        zone_bills=tuple(zone_bills),
        msk_bills=tuple(msk_bills),
        zone_topics=() if traffic is None else zones.topic_costs(traffic, prices),
        zone_clients=() if traffic is None else zones.client_costs(traffic, load, prices),
    )


def _is_complete(usage: Usage | None) -> bool:
    return usage is None or not usage.silent_brokers


def _zone_systems(load: Workload, prices: Prices) -> list[System]:
    """Return the set-ups that avoid traffic between zones, each sized for the workload."""
    if load.zones.value == 1:
        return []
    local, relayed = load.with_local_consumers(), load.with_relay()
    pools = "" if load.s3_wal_share is None else ", two pools"
    systems = {
        ("automq-rack-aware", f"Rack-aware clients{pools}"): automq.with_disks(local, prices),
        ("automq-relay", f"Relay{pools}"): automq.with_disks(relayed, prices),
        ("automq-relay-s3-wal", "Relay, S3 WAL"): automq.without_disks(relayed, prices),
        ("kafka-rack-aware", "Kafka, follower fetching"): kafka.replicated(local, prices),
        ("kafka-tiered-rack-aware", "Kafka, also tiered"): kafka.tiered(local, prices),
    }
    return [system._replace(name=name, title=title) for (name, title), system in systems.items()]


def _bill(system: System, load: Workload) -> Bill:
    per_month = total([_item(line) for line in system.lines])
    per_gb = per_month.named("total", "$ a month") / load.produced if load.ingest.value else None
    return Bill(
        system=system.name,
        title=system.title,
        brokers=int(system.brokers.value),
        lines=tuple(
            BillLine(category=line.category, title=line.title, per_month=line.dollars.figure("$ a month"))
            for line in system.lines
        ),
        per_month=per_month.value,
        per_gb=per_gb.value if per_gb else None,
        per_month_figure=per_month.figure("$ a month"),
        per_gb_figure=per_gb.figure("$ per GB") if per_gb else None,
        topic_prices=_topic_prices(system, load),
    )


def _item(line: Line) -> Term:
    return line.dollars.named(f"{line.category} {line.title}".lower().replace(" ", "_"), "$ a month")


def _topic_prices(system: System, load: Workload) -> dict[str, Figure]:
    """Return the unit prices that explain every topic's share.

    A separate formula for each of 1000 topics would take megabytes.
    """
    amounts = {
        Driver.STORED: load.stored,
        Driver.PRODUCED: load.ingest,
        Driver.CONSUMED: load.egress,
        Driver.TRAFFIC: load.ingest + load.egress,
        Driver.COPIED: load.copied_crossing,
    }

    def price(unit: str, *drivers: Driver) -> Figure:
        items = {each: total([_item(line) for line in system.lines if line.driver is each]) for each in drivers}
        return total([items[each] / amounts[each] for each in drivers if amounts[each].value]).figure(unit)

    pays_for_copies = any(line.driver is Driver.COPIED for line in system.lines)
    return {
        "stored": price("$ a month per GB", Driver.STORED),
        "ingest": price("$ a month per MB/s", Driver.PRODUCED, Driver.TRAFFIC),
        "egress": price("$ a month per MB/s", Driver.CONSUMED, Driver.TRAFFIC),
        **({"copies": price("$ a month per MB/s", Driver.COPIED)} if pays_for_copies else {}),
    }


def _topic_cost(topic: TopicUsage, usage: Usage, systems: Sequence[System], prices: Prices) -> TopicCost:
    own = _drivers(topic, topic.cross_zone_copy_bytes_per_s)
    whole = _drivers(usage, usage.copies.cross_zone_bytes_per_s if usage.copies else 0.0)
    share = {driver: own[driver] / whole[driver] if whole[driver] else 0.0 for driver in Driver}
    by_category = dict.fromkeys(CostCategory, 0.0)
    for line in systems[0].lines:
        by_category[line.category] += line.dollars.value * share[line.driver]
    return TopicCost(
        **topic.model_dump(),
        per_month={each.name: sum(line.dollars.value * share[line.driver] for line in each.lines) for each in systems},
        by_category=by_category,
        per_gb=_per_gb(sum(by_category.values()), topic.bytes_in_per_s),
        copies_per_month=zones.per_month(topic.cross_zone_copy_bytes_per_s, prices),
    )


def _drivers(used: TopicUsage | Usage, copied_bytes_per_s: float) -> dict[Driver, float]:
    return {
        Driver.STORED: used.stored_bytes,
        Driver.PRODUCED: used.bytes_in_per_s,
        Driver.CONSUMED: used.bytes_out_per_s,
        Driver.TRAFFIC: used.bytes_in_per_s + used.bytes_out_per_s,
        Driver.COPIED: copied_bytes_per_s,
    }


def _per_gb(per_month: float, bytes_per_s: float) -> float | None:
    return per_month / (bytes_per_s * MONTH.value / GB) if bytes_per_s else None


def _notes(load: Workload, prices: Prices, usage: Usage | None, bills: Sequence[Bill]) -> Iterator[str]:
    if usage is not None:
        if usage.silent_brokers:
            silent = ", ".join(map(str, usage.silent_brokers))
            yield f"No response from broker {silent}: its traffic, requests and disks are not included."
        yield "Storage is what the bucket holds now: it grows until retention deletes as much as is produced."
        if usage.trash_bytes:
            yield _stored_note(usage.trash_bytes, "of deleted topics in the trash", "automq topic trash", bills[0])
        if usage.pinned_bytes:
            yield _stored_note(usage.pinned_bytes, "that only restore points keep", "automq point list", bills[0])
        yield from copies.notes_of_cluster(usage, load, prices)
    elif load.ingest.value:
        yield _capacity_note(load, prices, next(bill.brokers for bill in bills if bill.system == "automq"))
        yield _uploads_note(load, prices)
        yield from copies.notes_of_workload(load, prices)
    if (share := load.s3_wal_share) is not None:
        yield _pools_note(load, share, prices, usage)
    if usage is not None and usage.zone_traffic is not None:
        yield (
            "Traffic between zones is measured, and estimated for clients whose zone is unknown. The first two Kafka "
            "bills assume that the same bytes cross, including the relayed ones."
        )
        yield from relay.notes(load, usage.brokers, prices)
        yield from zones.relay_notes(usage.zone_traffic)
    elif load.zones.value > 1:
        yield "Traffic between zones is an estimate for clients that are spread evenly over the zones."
    producers, _ = line_items.clients(load.ignoring_zones(), prices)
    if (saved := producers.dollars.value) >= 1 and _is_complete(usage):
        yield (
            "With rack-aware clients and with follower fetching, consumers read within their zone, and producers "
            f"cross zones because their records have keys. Without keys, rack-aware producers save another ${saved:,.0f} "
            "a month on these set-ups."
        )


def _stored_note(size_bytes: int, what: str, command: str, bill: Bill) -> str:
    per_month = size_bytes / GB * bill.topic_prices["stored"].value
    return f"Storage includes {size_bytes / GB:,.2f} GB {what}, at ${per_month:,.2f} a month. `{command}` lists them."


def _pools_note(load: Workload, share: Term, prices: Prices, usage: Usage | None) -> str:
    deployment = automq.sized_as_two_pools(load, share, prices) if usage is None else automq.running(usage)
    in_bucket = deployment.s3_wal_brokers.value if deployment.s3_wal_brokers else 0
    divided = "" if usage is None else " The cost of both kinds of WAL is divided among all topics."
    return (
        f"With two pools, {in_bucket:.0f} of the {deployment.brokers.value:.0f} brokers have their WAL in the bucket and "
        f"take {share.value * 100:.3g} % of the ingest.{divided}"
    )


def _uploads_note(load: Workload, prices: Prices) -> str:
    found = automq.traffic(load, prices)
    times = {1.0: "once", 2.0: "twice"}.get(found.uploads, f"{found.uploads:.3g} times")
    return (
        f"With {load.partitions.value:,.0f} equally busy partitions, a broker sends each byte to the bucket {times}: "
        f"{found.reason}."
    )


def _capacity_note(load: Workload, prices: Prices, brokers: int) -> str:
    resource, demand = max(automq.demands(load, prices).items(), key=lambda item: item[1].value)
    return (
        f"With batches of {load.batch_size.value:,.0f} bytes and {'' if load.has_tls else 'no '}TLS, an AutoMQ broker "
        f"is limited by {resource} at "
        f"{load.ingest.value / demand.value:,.1f} MB/s of ingest; each of the {brokers} uses about "
        f"{automq.cores(load, prices).value / brokers:.2f} cores. Kafka is sized by network and disks only."
    )
