"""`automq cost` as a person types it."""

import json
import re
from pathlib import Path

import pytest
from automq_broker.cli import OK, REFUSED, USAGE, run
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.contract.admin import Cost
from automq_broker.contract.local import CLUSTER_FILE, LocalCluster
from automq_broker.kernel.errors import Refused
from fakes.metadata.admin_api import serving
from fakes.metadata.meta_world import MetaWorld
from fakes.processes.child_process import free_ports

ROOT = Path(__file__).parents[3]


def table_rows(page, heading):
    """Return the cells of the rows of the table whose header starts with `heading`."""
    table = (ROOT / page).read_text().partition(f"\n| {heading} |")[2].partition("\n\n")[0]
    rows = [[cell.strip(" *") for cell in line.strip("|").split("|")] for line in table.splitlines()[2:]]
    assert rows
    return rows


def estimate(capsys, *options):
    assert run(["cost", "--json", *options]) == OK
    return Cost.model_validate_json(capsys.readouterr().out)


def totals(cost):
    return {bill.system: bill.per_month for bill in (*cost.bills, *cost.zone_bills, *cost.msk_bills)}


def test_the_table_in_the_docs_is_what_its_command_prints(capsys):
    page = (ROOT / "docs/operate/cost.md").read_text()
    assert run(re.search(r"automq (cost --ingest .*)", page)[1].split()) == OK
    *tables, notes = capsys.readouterr().out.split("\n\n")
    rows = [re.split(r" {2,}", line.strip()) for table in tables for line in table.splitlines()[2:]]
    assert len(rows) == 29
    assert [row for row in rows if f"| {' | '.join(row)} |" not in page] == []
    assert re.search(r"Break-even ingest: .*?WAL\.", notes)[0] in page


def test_the_sizing_guide_has_the_figures_of_the_command(capsys):
    for ingest, fan_out, partitions, batch, tls, limit, cores, brokers in table_rows("docs/deploy/sizing.md", "Ingest"):
        security = {"Yes": "--tls", "No": "--no-tls"}[tls]
        workload = ("--ingest", ingest, "--fan-out", fan_out, "--partitions", partitions, "--batch-size", batch)
        cost = estimate(capsys, *workload, security)
        assert f"limited by {limit.lower()} at" in cost.notes[0]
        assert f"each of the {brokers} uses about {cores} cores" in cost.notes[0]
        assert cost.bills[0].brokers == int(brokers)


def test_the_readme_and_the_zones_guide_have_the_figures_of_the_command(capsys):
    workload = ("--ingest", "100MB/s", "--fan-out", "3")
    cost = estimate(capsys, *workload)
    bill = totals(cost)
    ours = [bill[system] for system in ("automq-rack-aware", "automq-relay", "automq-relay-s3-wal")]
    kafkas = [bill["kafka-rack-aware"], bill["kafka-tiered-rack-aware"]]
    with_copies = estimate(capsys, *workload, "--replicated-share", "100%")
    copied = totals(with_copies)["automq-rack-aware"]
    break_evens = [re.findall(r"[\d.]+ MB/s", with_copies.notes[1])[0], *re.findall(r"[\d.]+ MB/s", cost.notes[1])]
    assert [row[1:4] for row in table_rows("README.md", "Set-up")] == [
        [*(f"{kafka / own:.1f}×" for kafka in kafkas), rate]
        for own, rate in zip([copied, *ours], break_evens, strict=True)
    ]
    expected = [copied, bill["automq"], *ours[:2], bill["automq-s3-wal"], ours[2], *kafkas]
    listed = [row[1].partition(";")[0].replace(" ", ",") for row in table_rows("docs/deploy/zones.md", "Set-up")]
    assert listed == [f"{each:,.0f}" for each in expected]


@pytest.mark.parametrize("rate", ["100MB/s", "0.1 GB/s", "8.64TB/d", "360GB/h", "95.367432MiB/s"])
def test_a_rate_in_any_unit(rate, capsys):
    assert run(["cost", "--ingest", rate, "--retention", "168h", "--json"]) == OK
    assert round(json.loads(capsys.readouterr().out)["bills"][0]["lines"][0]["per_month"]["value"]) == 1391


@pytest.mark.parametrize("option", ["--s3-wal-share=20%", "--s3-wal-share=0.2", "--regional-share=20%"])
def test_an_s3_wal_share_adds_a_cluster_with_two_pools(option, capsys):
    assert run(["cost", "--ingest", "100MB/s", option, "--json"]) == OK
    cost = json.loads(capsys.readouterr().out)
    assert [bill["system"] for bill in cost["bills"][:3]] == ["automq-two-pools", "automq", "automq-s3-wal"]
    assert any("20 % of the ingest" in note for note in cost["notes"])


@pytest.mark.parametrize(
    "words",
    [
        "--ingest 100",
        "--ingest 100Mb/s",
        "--ingest 1MB/s --fan-out nan",
        "--ingest 1MB/s --retention 7",
        "--zones 2",
        "--ingest 1MB/s --s3-wal-share 20",
        "--s3-wal-share 20%",
        "--regional-share 20%",
        "--replicated-share 20%",
        "--ingest 1MB/s --replicated-share 3",
        "--ingest 1MB/s --s3-wal-share 20% --replicated-share 90%",
        "--no-tls --json",
        "--partitions 24",
        "--ingest 1MB/s --by user",
        "--ingest 1MB/s --partitions 0",
    ],
)
def test_what_is_ambiguous_is_refused(words, capsys):
    assert run(["cost", *words.split()]) == USAGE
    assert words.split()[-2] in capsys.readouterr().err


def test_a_cluster_at_prices_of_ones_own(tmp_path, capsys):
    (tmp_path / "p.toml").write_text('source = "[bold]Spot"\nmachine_price = 1')
    world = MetaWorld(nodes=2)
    world.topic("orders")
    with serving(world) as url:
        assert run(["cost", "--admin", url, "--prices", str(tmp_path / "p.toml"), "--explain"]) == OK
    out = capsys.readouterr().out
    assert "machines, brokers: 1,460 $ a month = brokers × month_hours × machine_price" in out
    assert "[bold]Spot" in out
    assert "orders" in out
    assert re.search("by topic.*AutoMQ.*S3 WAL.*3 replicas.*tiered", out)


def test_without_a_cluster_it_says_what_else_to_type(capsys):
    assert run(["cost", "--admin", f"http://127.0.0.1:{free_ports(1)[0]}"]) == REFUSED
    assert "automq cost --ingest" in capsys.readouterr().err


def test_a_directorys_token_goes_only_to_the_addresses_that_it_names(tmp_path, capsys):
    def cost(*urls):
        return run(["cost", "--data", str(tmp_path), *(f"--admin={url}" for url in urls)])

    token, world = tmp_path / "admin.token", MetaWorld(nodes=2)
    token.write_text("t" * 40)
    with serving(world, token_file=token) as named, serving(world, token_file=token) as other:
        local = LocalCluster(admin=(named,), bootstrap="", token_file=str(token))
        (tmp_path / CLUSTER_FILE).write_text(local.to_json())
        assert cost(named) == cost(named.replace("127.0.0.1", "localhost") + "/") == OK
        assert cost(other) == REFUSED
        assert f"token is only for {named}" in capsys.readouterr().err
        # Both would accept the token, so a refusal shows that it was not sent.
        with pytest.raises(Refused, match="token is only for"):
            AdminClient([other], token=token.read_text(), token_urls=[named]).at_controller()
