"""Tests that each alert fires only when it should, uses metrics that exist, and has a runbook."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from charts.alerts_support import RUNBOOKS, SERVED, Object, groups
from charts.metric_names import LABELS, job_of, of_target, selectors
from charts.rendering import CLUSTER, OPERATOR, promtool, run

CASES: dict[str, Object] = yaml.safe_load((Path(__file__).parent / "alerts.yaml").read_text())
JOBS = {CLUSTER: "kafka/orders", OPERATOR: "kafka/automq-automq-operator"}
HEADINGS = ["Symptoms", "Check", "Action"]


def rules() -> Iterator[tuple[Path, Object]]:
    for chart in JOBS:
        for group in groups(chart):
            yield from ((chart, rule) for rule in group["rules"])


@pytest.mark.sampled(1)
@pytest.mark.parametrize("chart", JOBS, ids=lambda chart: chart.name)
def test_promtool_accepts_the_rules(chart: Path, tmp_path: Path) -> None:
    file = tmp_path / "rules.yaml"
    file.write_text(yaml.safe_dump({"groups": groups(chart)}))
    assert "SUCCESS" in run(promtool(), "check", "rules", "--lint-fatal", str(file))


@pytest.mark.thorough
@pytest.mark.parametrize("chart", JOBS, ids=lambda chart: chart.name)
def test_each_alert_fires_when_it_should_and_not_a_little_before(chart: Path, tmp_path: Path) -> None:
    """Each alert has its own files, because promtool evaluates every rule of a file at every step of every history."""
    files = []
    for group in groups(chart):
        for rule in group["rules"]:
            file, tests = tmp_path / f"{rule['alert']}.yaml", tmp_path / f"{rule['alert']}-tests.yaml"
            file.write_text(yaml.safe_dump({"groups": [group | {"rules": [rule]}]}))
            written = [history(rule, CASES[rule["alert"]][what], JOBS[chart], what) for what in HISTORIES]
            tests.write_text(
                yaml.safe_dump({"rule_files": [str(file)], "evaluation_interval": "30s", "tests": written})
            )
            files.append(str(tests))
    assert run(promtool(), "test", "rules", *files).count("SUCCESS") == len(files) > 0


HISTORIES = ("fires", "silent")


def history(rule: Object, case: Object, job: str, what: str) -> Object:
    """Return a promtool test that expects the alert to fire, or to be silent, at the time of the case."""
    name = rule["alert"]
    labels = {"alertname": name, "alertstate": "firing", **rule["labels"], **case.get("with", {})}
    text = ",".join(f'{key}="{value}"' for key, value in labels.items() if key not in ("job",))
    shown = ", ".join(["alertname", "alertstate", *rule["labels"], *case.get("with", {})])
    query = f'max by ({shown}) (ALERTS{{alertname="{name}",alertstate="firing"}})'
    expected = [{"labels": f"{{{text}}}", "value": 1}] if what == "fires" else []
    return {
        "name": f"{name} {what}",
        "interval": "1m",
        "input_series": [{"series": with_job(key, job), "values": each} for key, each in case["series"].items()],
        "promql_expr_test": [{"expr": query, "eval_time": case["at"], "exp_samples": expected}],
    }


def with_job(series: str, job: str) -> str:
    own = job_of(series.partition("{")[0], job)
    return series[:-1] + f',job="{own}"}}'


def test_alerts_and_test_cases_match() -> None:
    assert set(CASES) == {rule["alert"] for _, rule in rules()}


def test_names_are_unique_and_severities_are_standard() -> None:
    names = [rule["alert"] for _, rule in rules()]
    assert len(names) == len(set(names))
    assert {rule["labels"]["severity"] for _, rule in rules()} == {"critical", "warning", "info"}


def test_rules_select_only_their_own_job() -> None:
    for chart, rule in rules():
        for metric, labels in selectors(rule["expr"]):
            assert labels.get("job") == job_of(metric, JOBS[chart]), f"{rule['alert']}: {metric}"


def test_rules_use_metrics_and_labels_that_are_exported() -> None:
    for _, rule in rules():
        for metric, labels in selectors(rule["expr"]):
            known = of_target(metric)
            assert known is not None, f"{rule['alert']}: nothing exports {metric}"
            assert set(labels) <= known | LABELS, f"{rule['alert']}: {metric} has no {set(labels) - known}"


def test_messages_name_only_labels_that_the_alert_carries() -> None:
    for _, rule in rules():
        named = set(re.findall(r"\$labels\.(\w+)", str(rule["annotations"])))
        case = CASES[rule["alert"]]["fires"]
        assert named <= set(case.get("with", {})), rule["alert"]


def page_of(rule):
    return rule["annotations"]["runbook_url"].removeprefix(f"{SERVED}/")


def test_each_alert_links_to_its_runbook_and_each_runbook_has_an_alert() -> None:
    pages = {page.name for page in RUNBOOKS.glob("AutoMQ*.md")}
    assert {rule["annotations"]["runbook_url"] for _, rule in rules()} == {f"{SERVED}/{page}" for page in pages}
    assert pages <= {f"{rule['alert']}.md" for _, rule in rules()}
    for _, rule in rules():  # an alert without a page of its own shares the procedure of another
        assert page_of(rule) == f"{rule['alert']}.md" or f"{rule['alert']}.md" not in pages


def test_runbooks_have_the_standard_sections_and_a_command() -> None:
    for page in RUNBOOKS.glob("AutoMQ*.md"):
        text = page.read_text()
        assert text.startswith(f"# {page.stem}\n"), page.name
        if "\n## " not in text:  # the alert shares the procedure of another, which the page links to
            (shared,) = re.findall(r"[Ff]ollow\s\[\w+\]\((AutoMQ\w+\.md)\)", text)
            text = (RUNBOOKS / shared).read_text()
        assert re.findall(r"^## (.*)$", text, re.MULTILINE) in (HEADINGS, [*HEADINGS, "When to ignore"]), page.name
        check = text.partition("## Check")[2].partition("## Action")[0]
        assert re.search(r"^```bash\n(kubectl |automq )|In Prometheus[:,]", check, re.MULTILINE), (
            f"{page.name}: no command"
        )


def test_runbooks_name_metrics_that_exist() -> None:
    for page in RUNBOOKS.glob("*.md"):
        for metric in re.findall(r"\bautomq_[a-z_]+", page.read_text()):
            assert of_target(metric) is not None, f"{page.name}: {metric}"


def test_the_runbook_index_lists_all_alerts() -> None:
    sections = re.findall(r"^## (\w+)\n\n((?:- .*\n)+)", (RUNBOOKS / "README.md").read_text(), re.MULTILINE)
    listed = [(severity.lower(), line) for severity, lines in sections for line in lines.splitlines()]
    wanted = [(rule["labels"]["severity"], f"- [{rule['alert']}]({page_of(rule)})") for _, rule in rules()]
    assert sorted(listed) == sorted(wanted)


def test_the_latency_procedure_names_panels_and_metrics_that_exist() -> None:
    text = (RUNBOOKS.parent / "troubleshoot" / "latency.md").read_text()
    dashboards = [json.loads(file.read_text()) for file in (CLUSTER / "files" / "dashboards").glob("*.json")]
    titles = {panel["title"] for dashboard in dashboards for panel in dashboard["panels"]}
    panels = {each for each in re.findall(r"\*\*(.+?)\*\*", text) if not each.endswith("?")}
    assert panels
    assert panels <= titles
    assert [metric for metric in re.findall(r"\bautomq_[a-z_]+", text) if of_target(metric) is None] == []
