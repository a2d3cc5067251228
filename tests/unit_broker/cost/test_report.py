"""Tests of cost reports against manually calculated figures, and of price files."""

import math
import random
import re

import pytest
from automq_broker.adapters.wal.s3.device import SEGMENT_BYTES_MAX
from automq_broker.contract.admin import (
    CopyUsage,
    PoolUsage,
    TopicUsage,
    Usage,
    ZoneClientUsage,
    ZoneRates,
    ZoneTopicUsage,
    ZoneTraffic,
)
from automq_broker.cost import automq, report
from automq_broker.cost.prices import Prices, parse_prices, prices_file, with_values
from automq_broker.cost.workload import described
from automq_broker.kernel.errors import Refused

USAGE = Usage(
    window_s=600,
    brokers=5,
    silent_brokers=(),
    zones=3,
    bytes_in_per_s=10e6,
    bytes_out_per_s=30e6,
    stored_bytes=4 * 10**12,
    puts_per_s=2,
    gets_per_s=10,
    wal_disk_bytes=50 * 10**9,
    wal_puts_per_s=None,
    topics=(
        TopicUsage(topic="archive", bytes_in_per_s=0, bytes_out_per_s=0, stored_bytes=3 * 10**12),
        TopicUsage(topic="clicks", bytes_in_per_s=10e6, bytes_out_per_s=30e6, stored_bytes=10**12),
    ),
)


def client(name, direction, zone, zone_source, mb_per_s):
    who = {"client_id": name, "principal": "User:ann", "address": "10.0.0.1"}
    return ZoneClientUsage(**who, zone=zone, zone_source=zone_source, direction=direction, bytes_per_s=mb_per_s * 1e6)


MEASURED = USAGE.model_copy(
    update={
        "zone_traffic": ZoneTraffic(
            broker_zones=("a", "b", "c"),
            produced=ZoneRates(same_zone=5e6, cross_zone=5e6, relayed=0, unknown_zone=0),
            consumed=ZoneRates(same_zone=8e6, cross_zone=6e6, relayed=10e6, unknown_zone=6e6),
            topics=(ZoneTopicUsage(topic="clicks", bytes_in_per_s=5e6, bytes_out_per_s=6e6),),
            clients=(
                client("nameless", "fetch", None, "none", 6),
                client("keyed", "produce", "a", "address", 5),
                client("classic", "fetch", "b", "client.id", 3),
                client("alone", "fetch", "b", "client.rack", 2),
                client("misspelt", "fetch", "use1-az1", "client.rack", 1),
            ),
        )
    }
)

TWO_POOLS = MEASURED.model_copy(update={"wal_puts_per_s": 6, "regional_pool": PoolUsage(brokers=2, bytes_in_per_s=1e6)})


def with_copies(usage, *, is_enabled=True):
    """The topic `clicks` sends 6 of its 10 MB/s to followers in another zone."""
    archive, clicks = usage.topics
    copies = CopyUsage(is_enabled=is_enabled, bytes_per_s=10e6, cross_zone_bytes_per_s=6e6)
    topics = (archive, clicks.model_copy(update={"cross_zone_copy_bytes_per_s": 6e6}))
    return usage.model_copy(update={"copies": copies, "topics": topics})


def cost_of(*, bytes_per_s=100e6, fan_out=3, retention_s=7 * 86_400, zones=3, prices=None, **more):
    load = described(bytes_per_s=bytes_per_s, fan_out=fan_out, retention_s=retention_s, zones=zones, **more)
    return report.of_workload(load, prices or Prices())


def dollars(bill):
    return {line.title: round(line.per_month.value) for line in bill.lines if line.per_month.value}


def test_the_bills_of_100_mb_a_second():
    """262 800 GB a month come in, 60 480 GB are kept, and a machine is $119.14.

    Three brokers upload 256 MiB at a time, so a GB has 124 ranges to copy. With an S3 WAL six are needed, and a GB has
    124 ranges too, of 128 MiB. One PUT a second is $13.14.
    """
    disk, bucket, kafka, tiered = cost_of().bills
    clients = {"producers": 3504, "consumers": 10_512}
    ours = {"records in the bucket": 1391, "GET": 5, **clients}
    assert dollars(disk) == {**ours, "PUT": 230, "brokers": 357, "room for adopters": 45, "volumes": 5}
    assert dollars(bucket) == {**ours, "PUT": 235, "brokers": 715, "PUT for the WAL": 315}
    assert dollars(kafka) == {"volumes": 20_736, "brokers": 715, "replicas": 10_512, **clients}
    assert dollars(tiered) == {
        "records in the bucket": 1391,
        "PUT": 53,
        "volumes": 494,
        "brokers": 715,
        "replicas": 10_512,
        **clients,
    }
    assert disk.per_gb == pytest.approx(16_048 / 262_800, rel=1e-4)


@pytest.mark.parametrize(
    ("workload", "times", "brokers"),
    [
        ({"partitions": 100}, "once", 3),
        ({"partitions": 3000}, "twice", 6),
        ({"partitions": 500, "retention_s": 3600}, "once", 3),
        ({"partitions": 100, "prices": parse_prices(b"server_side_copy = 0", "p.toml")}, "twice", 6),
    ],
)
def test_partitions_retention_and_the_store_decide_the_uploads_and_so_the_brokers(workload, times, brokers):
    cost = cost_of(**workload)
    assert f"sends each byte to the bucket {times}:" in cost.notes[2]
    assert cost.bills[0].brokers == brokers


def test_a_busy_wal_in_the_bucket_pays_for_every_full_segment():
    bucket = cost_of(bytes_per_s=1e9, fan_out=1).bills[1]
    assert dollars(bucket)["PUT for the WAL"] == round(1e9 / SEGMENT_BYTES_MAX * 730 * 3600 * 0.005 / 1000)


def test_two_pools_pay_for_the_machines_and_the_wal_of_each():
    """Each pool has one broker in each zone. A busy broker with an S3 WAL writes four segments a second, for $52.56."""
    cost = cost_of(s3_wal_share=0.2)
    pools, disk, *_ = cost.bills
    assert dollars(pools) == {**dollars(disk), "brokers": 715, "PUT for the WAL": 158}
    assert cost.bills[1:] == cost_of().bills
    assert any("3 of the 6 brokers" in note and "20 % of the ingest" in note for note in cost.notes)
    assert all("PUT for the WAL" in dollars(bill) for bill in cost.zone_bills[:3])


@pytest.mark.parametrize(
    ("share", "on_disks", "in_bucket", "puts"), [(0, 33, 3, 12), (0.25, 24, 12, 48), (0.9, 6, 33, 132)]
)
def test_each_pool_is_sized_for_its_share(share, on_disks, in_bucket, puts):
    """1 GB/s on small partitions sends 5 GB/s with disks and 6 GB/s with a WAL in the bucket, and a machine may send 163.8 MB/s."""
    pools = cost_of(bytes_per_s=1e9, s3_wal_share=share, partitions=10_000).bills[0]
    assert pools.brokers == on_disks + in_bucket
    assert dollars(pools)["volumes"] == round(on_disks * 1.6)
    assert dollars(pools)["PUT for the WAL"] == round(puts * 13.14)


def test_a_cluster_with_two_pools_pays_for_its_volumes_and_for_its_wal_requests():
    pools, disk, bucket, *_ = map(dollars, report.of_cluster(TWO_POOLS, Prices()).bills)
    assert (pools["volumes"], pools["PUT for the WAL"], pools["brokers"]) == (4, 79, 596)
    assert (disk["volumes"], bucket["PUT for the WAL"]) == (8, 263)


def test_consumers_that_stay_in_their_zone_lower_every_bill():
    totals = {bill.system: round(bill.per_month) for bill in cost_of().zone_bills if "rack-aware" in bill.system}
    assert totals == {"automq-rack-aware": 5536, "kafka-rack-aware": 35_467, "kafka-tiered-rack-aware": 16_668}
    assert any("rack-aware producers save another $3,504" in note for note in cost_of().notes)
    assert cost_of(zones=1).zone_bills == cost_of(zones=1).msk_bills == ()
    always = ("With batches of", "Break-even", "With 100 equally busy partitions")
    assert [note for note in cost_of(zones=1).notes if not note.startswith(always)] == []


def test_the_relay_costs_less_than_a_tenth_of_untiered_kafka_with_its_requests_and_machines():
    _, relay, in_bucket, kafka, _ = cost_of().zone_bills
    assert {"PUT for the relay", "GET for the relay", "relay CPU", "relay"} < dollars(relay).keys()
    assert relay.per_month < in_bucket.per_month < kafka.per_month / 10


def test_a_light_load_is_relayed_without_requests():
    rack_aware, relay, *_ = cost_of(bytes_per_s=0.5e6).zone_bills
    assert "PUT for the relay" not in dollars(relay)
    assert dollars(relay)["relay"] == round(2 / 1000 * 730 * 3600 * 2 / 3 * 0.02)
    assert rack_aware.per_month < relay.per_month


@pytest.mark.parametrize(("zones", "expected"), [(1, 0), (2, 7008), (3, 10_512), (6, 10_512)])
def test_kafka_pays_for_followers_in_other_zones_only(zones, expected):
    assert dollars(cost_of(zones=zones).bills[2]).get("replicas", 0) == expected


def test_savings_that_do_not_apply_are_reported_as_such():
    found = [(each.published, round(each.computed.value), each.holds) for each in cost_of().claims]
    assert found == [
        (14_000, 14_016, True),
        (17_500, 17_520, True),
        (12, 4, False),
        (10, 10, True),
        (43, 120, False),
        (10, 4, False),
    ]
    assert cost_of(prices=with_values({"kafka_disk_fill": 0.25}, "ours")).claims[2].holds


@pytest.mark.parametrize("seed", range(10))
def test_every_formula_gives_its_figure_from_the_inputs_that_are_shown(seed):
    rng = random.Random(seed)
    cost = cost_of(
        bytes_per_s=10 ** rng.uniform(3, 10),
        fan_out=rng.uniform(0, 9),
        retention_s=10 ** rng.uniform(2, 8),
        zones=rng.randint(1, 4),
        s3_wal_share=rng.random() if seed % 2 else None,
        replicated_share=rng.random() if seed % 3 else None,
    )
    counted = [report.of_cluster(usage, Prices()) for usage in (USAGE, MEASURED, TWO_POOLS, with_copies(TWO_POOLS))]
    bills = [bill for each in (cost, *counted) for bill in (*each.bills, *each.zone_bills, *each.msk_bills)]
    for figure in [
        *(line.per_month for bill in bills for line in bill.lines),
        *(each for bill in bills for each in (bill.per_month_figure, bill.per_gb_figure, *bill.topic_prices.values())),
        *(each.computed for each in cost.claims),
    ]:
        values = {each.name: each.value for each in figure.inputs}
        assert len(values) == len(figure.inputs), "one name for two things"
        derived = [(each.source[2:], each.value) for each in figure.inputs if each.source.startswith("= ")]
        for formula, value in [(figure.formula, figure.value), *derived]:
            assert eval(formula.replace("×", "*"), {"ceil": math.ceil, **values}) == pytest.approx(value), formula


def test_a_cluster_pays_what_it_counted_and_topics_what_they_cause():
    cost = report.of_cluster(USAGE, Prices())
    assert dollars(cost.bills[0]) == {
        "records in the bucket": 92,
        "PUT": 26,
        "GET": 11,
        "volumes": 4,
        "brokers": 596,
        "producers": 350,
        "consumers": 1051,
    }
    clicks, archive = cost.topics
    assert (archive.per_month["automq"], archive.per_month["kafka"], archive.per_gb) == (
        69,
        pytest.approx(3000 * 3 / 0.7 * 0.08),
        None,
    )
    for bill in cost.bills:
        assert clicks.per_month[bill.system] + archive.per_month[bill.system] == pytest.approx(bill.per_month)


@pytest.mark.parametrize(("share", "zones", "expected"), [(1, 3, 5256), (0.2, 2, 1051), (1, 1, None), (None, 3, None)])
def test_a_copied_byte_crosses_zones_once_and_only_with_a_disk_wal(share, zones, expected):
    cost = cost_of(replicated_share=share, zones=zones)
    found = {bill.system: dollars(bill).get("copies") for bill in (*cost.bills, *cost.zone_bills)}
    with_disks = {"automq", "automq-rack-aware", "automq-relay"}
    assert found == {system: expected if system in with_disks else None for system in found}
    assert cost.bills[1:] == cost_of(zones=zones).bills[1:]


def test_copies_need_network_and_a_second_upload_and_so_more_brokers():
    cost = cost_of(replicated_share=1)
    assert (cost_of().bills[0].brokers, cost.bills[0].brokers) == (3, 6)
    assert any("to the bucket twice" in note for note in cost.notes)


def test_only_the_copied_topic_pays_for_copies_and_the_relay_does_not_save_them():
    before, cost = report.of_cluster(MEASURED, Prices()), report.of_cluster(with_copies(MEASURED), Prices())
    added = [
        new.per_month["automq"] - old.per_month["automq"] for new, old in zip(cost.topics, before.topics, strict=True)
    ]
    assert added == pytest.approx([315.36, 0])
    assert any("relay does not carry" in note and "$315.36" in note and "for clicks." in note for note in cost.notes)


def test_copies_are_priced_before_they_are_turned_on():
    cost = report.of_cluster(with_copies(USAGE, is_enabled=False), Prices())
    assert cost.bills == report.of_cluster(USAGE, Prices()).bills
    assert cost.topics[0].copies_per_month == pytest.approx(315.36)
    assert any("they add $315.36" in note and "automq.durability=zonal" in note for note in cost.notes)


def test_measured_bytes_between_zones_replace_the_estimate():
    """1 MB/s between zones is $52.56 a month. Two thirds of the bytes of unknown zones count."""
    cost = report.of_cluster(MEASURED, Prices())
    ours, _, kafka, _ = map(dollars, cost.bills)
    assert (ours["producers"], ours["consumers"], kafka["producers"], kafka["consumers"]) == (263, 526, 263, 1051)
    assert "PUT for the relay" in ours
    assert "PUT for the relay" not in {**kafka, **dollars(cost.zone_bills[0])}
    assert [round(each.per_month) for each in cost.zone_topics] == [578]
    assert sum(each.per_month for each in cost.zone_clients) == pytest.approx(15 * 52.56)


@pytest.mark.parametrize(("mib_per_s", "direct", "has_note"), [(0.5, 28, False), (2.2, 1, True), (10, 3, False)])
def test_measured_relayed_bytes_are_priced_as_direct_only_if_no_relay_can_be_busy(mib_per_s, direct, has_note):
    none = ZoneRates(same_zone=0, cross_zone=0, relayed=0, unknown_zone=0)
    rates = {"produced": none.model_copy(update={"relayed": mib_per_s * 2**20}), "consumed": none}
    usage = MEASURED.model_copy(update={"brokers": 3, "zone_traffic": MEASURED.zone_traffic.model_copy(update=rates)})
    cost = report.of_cluster(usage, Prices())
    assert dollars(cost.bills[0])["relay"] == direct
    assert any("up to $121 a month" in note for note in cost.notes) == has_note


def test_the_clients_that_cost_most_come_first_with_what_to_change():
    expected = {
        "keyed": "rack-aware partitioning",
        "nameless": "Its zone is unknown: set client.rack, append &automq_az=ZONE",
        "classic": "Set group.protocol=consumer or client.rack",
        "alone": "Give its group equally many members in every zone",
        "misspelt": "Correct the name in client.rack, or run it in a, b, c.",
    }
    clients = priced_clients(consumed=ZoneRates(same_zone=8e6, cross_zone=6e6, relayed=0, unknown_zone=6e6))
    assert [each.client_id for each in clients] == list(expected)
    assert [each.advice for each in clients if expected[each.client_id] not in each.advice] == []


def test_with_the_relay_on_a_client_is_told_why_it_is_not_relayed():
    opted_out, racked, direct = priced_clients(
        clients=(
            client("pay&automq_az=a&automq_relay=off", "produce", "a", "client.id", 3),
            client("alone", "fetch", "b", "client.rack", 2),
            client("keyed", "produce", "a", "address", 1),
        )
    )
    assert "Remove automq_relay=off from client.id" in opted_out.advice
    assert "append &automq_az=b to client.id" in racked.advice
    assert "a listener that is relayed" in direct.advice


def priced_clients(**changes):
    traffic = MEASURED.zone_traffic.model_copy(update=changes)
    return report.of_cluster(MEASURED.model_copy(update={"zone_traffic": traffic}), Prices()).zone_clients


def test_topic_prices_give_each_topics_share_on_every_system():
    cost = report.of_cluster(with_copies(USAGE).model_copy(update={"bytes_in_per_s": 17e6}), Prices())
    for topic in cost.topics:
        used = {
            "stored": topic.stored_bytes / 1e9,
            "ingest": topic.bytes_in_per_s / 1e6,
            "egress": topic.bytes_out_per_s / 1e6,
            "copies": topic.cross_zone_copy_bytes_per_s / 1e6,
        }
        shares = {
            bill.system: sum(used[name] * price.value for name, price in bill.topic_prices.items())
            for bill in cost.bills
        }
        assert shares == pytest.approx(topic.per_month)


@pytest.mark.parametrize(("bytes_per_s", "expected"), [(0, 8), (50, 8), (2000, 26), (1e6, 158)])
def test_a_log_in_the_bucket_pays_for_heartbeats_until_records_come(bytes_per_s, expected):
    """Three brokers; one PUT a second is $13.14 a month."""
    assert dollars(cost_of(bytes_per_s=bytes_per_s).bills[1])["PUT for the WAL"] == expected


def test_no_topic_pays_for_idle_machines():
    idle = USAGE.model_copy(update={"bytes_in_per_s": 0, "bytes_out_per_s": 0, "topics": USAGE.topics[:1]})
    cost = report.of_cluster(idle, Prices())
    assert cost.bills[0].per_gb is None
    assert cost.unallocated_per_month == pytest.approx(cost.bills[0].per_month - 69)


def test_a_cluster_whose_logs_are_in_the_bucket_stands_first():
    own, other, *_ = report.of_cluster(
        USAGE.model_copy(update={"wal_puts_per_s": 10, "wal_disk_bytes": 0}), Prices()
    ).bills
    assert (own.system, dollars(own)["PUT for the WAL"], dollars(other)["volumes"]) == ("automq-s3-wal", 131, 8)


def test_everything_may_be_free():
    free = {name: 0 for name in Prices.__slots__ if name.endswith("_price")}
    assert {bill.per_month for bill in cost_of(prices=with_values({**free, "utilisation": 1}, "ours")).bills} == {0}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_price_of_a_file_names_its_date_and_source(encoding):
    text = '# für Köln\r\nsource = "contract"\r\ndate = 2026-01-31\r\ndisk_price = 0.0952'
    prices = parse_prices(text.encode(encoding), "p.toml")
    assert (prices.disk_price.value, prices.disk_price.inputs[0].source) == (0.0952, "contract, 2026-01-31")
    assert prices.put_price == Prices().put_price


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_a_file_in_another_encoding_is_refused(encoding):
    with pytest.raises(Refused, match=r"p\.toml: .* save it as UTF-8"):
        parse_prices("# für Köln".encode(encoding), "p.toml")


def test_the_printed_file_gives_the_same_bills():
    again = cost_of(prices=parse_prices(prices_file(Prices()).encode(), "p.toml"))
    assert [bill.per_month for bill in again.bills] == [bill.per_month for bill in cost_of().bills]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("disk_price = 0,08", "is not TOML.*line 1"),
        ("disk_prize = 1", "'disk_prize' is no price"),
        ('disk_price = "$0.08"', "must be a number"),
        ("disk_price = true", "must be a number"),
        ("disk_price = nan", "must be above 0"),
        ("machine_network = 0", "must be above 0"),
        ("server_side_copy = 0.5", "must be 0 or 1"),
        ("utilisation = 70", "at most 1$"),
        pytest.param("#" * 70_000, "larger than 64 KiB", id="large"),
    ],
)
def test_a_wrong_file_is_refused_with_the_cause(text, cause):
    with pytest.raises(Refused, match=f"^p.toml.*{cause}"):
        parse_prices(text.encode(), "p.toml")


def test_small_batches_need_more_brokers_and_the_note_names_the_limit():
    def priced(batch_bytes):
        load = described(
            bytes_per_s=100e6, fan_out=1, retention_s=3600, zones=1, batch_bytes=batch_bytes, has_tls=False
        )
        prices = {"produced_batch_cpu": 20, "read_batch_cpu": 5, "produced_gb_cpu": 1.5, "read_gb_cpu": 0.5}
        return report.of_workload(load, with_values(prices, "ours"))

    large, small = priced(16_384), priced(200)
    assert large.bills[0].brokers == 3
    assert "limited by network" in large.notes[0]
    # 500,000 batches a second at 25 µs and 0.1 GB at 2 s are 12.7 cores, and a broker may use 0.7 of one.
    assert small.bills[0].brokers == 19
    assert "limited by processing at 7.9 MB/s" in small.notes[0]


def test_the_cpu_time_of_tls_matches_the_benchmark_row_java_secured():
    load = described(bytes_per_s=20e6, fan_out=3, retention_s=3600, zones=3, batch_bytes=1000)
    assert automq.cores(load, Prices()).value == pytest.approx(0.51, abs=0.01)
    assert automq.cores(load, with_values({"cpu_factor": 2}, "ours")).value == pytest.approx(1.02, abs=0.02)


@pytest.mark.parametrize(("mb_per_s", "brokers", "room"), [(2, 3, 45), (93, 3, 45), (95, 6, 0)])
def test_the_cluster_carries_its_load_during_a_restart_and_has_room_for_adopters(mb_per_s, brokers, room):
    """A broker carries 46.8 MB/s. Three are below 70 % at 95 MB/s, but two cannot carry it."""
    disk, bucket, *_ = cost_of(bytes_per_s=mb_per_s * 1e6, partitions=1000).bills
    assert (disk.brokers, dollars(disk).get("room for adopters", 0)) == (brokers, room)
    assert "room for adopters" not in dollars(bucket)


def test_msk_charges_more_for_brokers_and_storage_and_nothing_for_replication():
    standard, express = map(dollars, cost_of().msk_bills)
    assert standard == {"records in the bucket": 3629, "volumes": 617, "brokers": 1787, "producers": 3504}
    assert express == {"records in the bucket": 6048, "data written": 2628, "brokers": 3574, "producers": 3504}
    assert [bill.system for bill in cost_of(zones=2).msk_bills] == ["msk-tiered"]


@pytest.mark.parametrize("workload", [{}, {"s3_wal_share": 0.2}, {"fan_out": 1, "retention_s": 3600}])
def test_each_set_up_is_cheaper_at_its_break_even_ingest_and_not_at_half_of_it(workload):
    def is_cheaper(index, mb_per_s):
        bills = [bill.per_month for bill in cost_of(bytes_per_s=mb_per_s * 1e6, **workload).zone_bills]
        return bills[index] < min(bills[3:])

    rates = [float(rate) for rate in re.findall(r"([\d.]+) MB/s", cost_of(**workload).notes[1])]
    assert [(is_cheaper(at, rate), is_cheaper(at, rate / 2)) for at, rate in enumerate(rates)] == [(True, False)] * 3


def test_there_is_no_break_even_if_kafka_stays_cheaper():
    assert "none up to 1000 MB/s with a disk WAL" in cost_of(zones=1, batch_bytes=100).notes[1]
