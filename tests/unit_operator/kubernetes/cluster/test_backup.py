"""spec.backup and spec.restore: their Jobs, their status, and what waits for a restore and for its holds."""

from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from automq_broker.commands import backup as backup_command
from automq_broker.commands import point as point_command
from automq_broker.commands import restore as restore_command
from automq_broker.contract.restore import EXIT_DAMAGED, EXIT_NOT_PRUNED, EXIT_RESTORED_WITH_LOSS
from automq_operator import kube, names
from automq_operator.manifests import backup, policies
from automq_operator.manifests.manifests import manifests
from automq_operator.spec import AutoMQClusterSpec
from fakes.kubernetes import jobs
from fakes.kubernetes.world import KubeWorld
from unit_operator.manifests_support import SPECS, cluster

HOUR = 3600
S3 = {"s3": {"bucket": "backups", "prefix": "orders", "credentialsSecret": {"name": "backups"}, "caSecret": "ca"}}
AZURE = {"azure": {"account": "vault", "container": "backups", "credentialsSecret": {"name": "sas"}}}
DAILY = {"schedule": "@daily", "target": S3}
NO_SECRET = {"waiting": {"reason": "FailedMount", "message": 'secret "backups" not found'}}


def built(**spec: Any) -> Any:
    return replace(cluster(), spec=AutoMQClusterSpec.model_validate(SPECS["small"] | spec))


def with_schedule(**spec: Any) -> KubeWorld:
    """Return a serving cluster with a daily backup, one minute after midnight."""
    world = KubeWorld.of()
    world.api.now += 24 * HOUR - world.api.now % (24 * HOUR) + 60
    world.create(backup=DAILY | spec)
    world.settle(world.operator())
    return world


def overdue(world: KubeWorld, after_hours: float = 0) -> tuple[str, str]:
    world.pass_time(after_hours * HOUR + 2)
    world.run(world.operator(), 2)
    return world.condition("BackupOverdue")["status"], world.condition("BackupOverdue")["reason"]


def restoring(**spec: Any) -> KubeWorld:
    world = KubeWorld.of()
    world.create(restore={"source": S3}, **spec)
    world.run(world.operator(), 5)
    return world


def complete_restore(world: KubeWorld) -> None:
    world.restored_from = jobs.ORIGIN
    jobs.finish(world, *world.api.of("Job"))
    world.settle(world.operator())


@pytest.mark.parametrize(("store", "file_count"), [(S3, 3), (AZURE, 2), ({"gcs": {"bucket": "backups"}}, 1)])
def test_pods_are_restricted_and_run_valid_commands_whose_files_are_mounted(store: Any, file_count: int) -> None:
    own = {"s3": {"bucket": "data", "credentialsSecret": {"name": "data"}}}
    made = built(
        storage=own,
        backup=DAILY | {"target": store},
        restore={"source": store, "point": 3, "topics": ["-a", "b"], "acceptLoss": True},
    )
    job = backup.cron_job(made, made.spec.backup)["spec"]["jobTemplate"]
    for each, command in ((job, backup_command), (backup.restore_job(made, made.spec.restore), restore_command)):
        pod = each["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        assert pod["securityContext"]["runAsNonRoot"]
        assert container["securityContext"]["readOnlyRootFilesystem"]
        assert (pod["automountServiceAccountToken"], container["env"]) == (False, [])
        assert pod["serviceAccountName"] != names.service_account("orders")

        options = command.command.make_context("automq", container["args"][1:]).params
        uris = [urlsplit(options[name]) for name in ("source", "target")]
        assert (uris[0].netloc == "data") == (command is backup_command)
        named = {value for uri in uris for name, value in parse_qsl(uri.query) if name.endswith("File")}
        assert len(named) == file_count
        secrets = {volume["name"]: volume["secret"] for volume in pod["volumes"] if "secret" in volume}
        mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
        mounted = {f"{mounts[name]}/{item['path']}" for name, secret in secrets.items() for item in secret["items"]}
        assert mounted == named | ({str(options["token_file"])} if command is backup_command else set())


def test_node_autoscalers_wait_for_the_jobs_unless_the_template_says_otherwise() -> None:
    evictable = {"annotations": {"karpenter.sh/do-not-disrupt": "false"}}
    for template, value in (({}, "true"), (evictable, "false")):
        found = built(backup=DAILY | {"template": template}, restore={"source": S3, "template": template})
        scheduled = backup.cron_job(found, found.spec.backup)["spec"]["jobTemplate"]
        for job in (scheduled, backup.restore_job(found, found.spec.restore)):
            assert job["spec"]["template"]["metadata"]["annotations"] == {
                "karpenter.sh/do-not-disrupt": value,
                "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
            }


def test_schedule_without_a_target_takes_points_and_gets_no_bucket_credentials() -> None:
    made = built(storage=S3, backup={"schedule": "@hourly", "keepHours": 5})
    pod = backup.cron_job(made, made.spec.backup)["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    group, name, *arguments = pod["containers"][0]["args"]
    assert group == "point"
    assert 5 * HOUR * 1000 in point_command.command.commands[name].make_context(name, arguments).params.values()
    assert [each["secret"]["secretName"] for each in pod["volumes"] if "secret" in each] == ["orders-internal"]


def test_backup_pods_reach_a_restricted_admin_port_and_brokers_do_not_restart() -> None:
    security = {"adminNamespaces": ["monitoring"]}
    made = built(backup=DAILY, security=security)
    labels = backup.cron_job(made, made.spec.backup)["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"]
    rules = policies.network_policies(made)[0]["spec"]["ingress"]
    ports = [
        each["ports"][0]["port"] for each in rules if {"podSelector": {"matchLabels": labels}} in each.get("from", ())
    ]
    assert ports == [names.ADMIN_PORT]
    changed = [each["kind"] for each in manifests(made) if each not in manifests(built(security=security))]
    assert changed == ["NetworkPolicy"]


def test_status_keeps_the_last_success_and_failure_and_says_when_a_run_is_overdue() -> None:
    world = with_schedule()
    assert overdue(world, 35) == ("False", "NoRunYet")
    assert overdue(world, 1.5) == ("True", "RunNotFinished")

    job = jobs.start_backup(world)
    jobs.fail_attempt(world, job, 1, "5 MiB copied\nError: broker 2 is fenced\n")
    assert overdue(world) == ("True", "LastRunFailed")
    jobs.finish(world, job)
    succeeded_at = world.api.stamp()
    assert overdue(world) == ("False", "OnSchedule")

    world.api.remove(*world.api.of("Job"))
    assert overdue(world, 23) == ("False", "OnSchedule")
    assert overdue(world, 1) == ("True", "RunNotFinished")
    status = world.status["backup"]
    assert (status["lastSuccessTime"], status["lastFailure"]) == (
        succeeded_at,
        "exit code 1: Error: broker 2 is fenced",
    )


def test_backup_that_was_not_pruned_counts_and_its_failure_is_shown() -> None:
    world = with_schedule()
    world.pass_time(40 * HOUR)
    job = jobs.start_backup(world)
    jobs.fail_attempt(world, job, EXIT_NOT_PRUNED, "Error: pruning failed")
    world.pass_time()
    jobs.finish(world, job, "Failed")
    assert overdue(world) == ("False", "LastRunFailed")
    assert world.status["backup"]["lastFailure"] == "exit code 4: Error: pruning failed"


def is_retried(job: Any, code: int) -> bool:
    return all(code not in rule["onExitCodes"]["values"] for rule in job["spec"]["podFailurePolicy"]["rules"])


def test_damaged_backup_raises_the_alert_at_once_until_a_run_succeeds() -> None:
    world = with_schedule()
    job = jobs.start_backup(world)
    assert not is_retried(job, EXIT_DAMAGED)
    jobs.fail_attempt(world, job, EXIT_DAMAGED, "Error: backup 2 lacks orders-0 offsets 1..9")
    jobs.finish(world, job, "Failed")
    assert overdue(world) == ("True", "Damaged")
    world.api.remove(*world.api.of("Job"))
    assert overdue(world, 1) == ("True", "Damaged")
    assert "orders-0 offsets 1..9" in world.condition("BackupOverdue")["message"]
    jobs.finish(world, jobs.start_backup(world))
    assert overdue(world) == ("False", "OnSchedule")


def test_new_target_has_no_success_yet() -> None:
    world = with_schedule()
    jobs.finish(world, jobs.start_backup(world))
    assert overdue(world) == ("False", "OnSchedule")
    world.change(backup=DAILY | {"target": AZURE})
    assert overdue(world) == ("False", "NoRunYet")
    assert world.status["backup"]["target"] == "az://backups"


def test_schedule_that_is_never_due_is_overdue_at_once() -> None:
    assert overdue(with_schedule(schedule="0 0 31 2 *")) == ("True", "InvalidSchedule")


@pytest.mark.parametrize(
    ("spec", "is_valid"),
    [
        ({"schedule": "@hourly", "keepHours": 99}, True),
        ({"schedule": "@hourly", "keepHours": 100}, False),
        ({"schedule": "*/15 * * * *"}, False),
        ({"schedule": "*/15 * * * *", "target": S3}, True),
    ],
)
def test_schedule_whose_points_would_reach_the_limit_is_reported_at_once(spec: Any, is_valid: bool) -> None:
    world = with_schedule()
    world.change(backup=spec)
    assert overdue(world) == (("False", "NoRunYet") if is_valid else ("True", "InvalidSchedule"))
    assert is_valid or "lower keepHours" in world.condition("BackupOverdue")["message"]
    assert len(world.api.of("CronJob")) == 1


@pytest.mark.parametrize(("state", "jobs_left"), [(NO_SECRET, 0), ({"running": {}}, 1)])
def test_corrected_spec_removes_a_stuck_job_but_not_a_running_one(state: Any, jobs_left: int) -> None:
    world = with_schedule()
    jobs.attempt(world, jobs.start_backup(world), state)
    overdue(world)
    assert ('secret "backups" not found' in world.status["backup"].get("lastFailure", "")) == (state is NO_SECRET)
    assert len(world.api.of("Job")) == 1
    world.change(backup=DAILY | {"target": {"s3": S3["s3"] | {"credentialsSecret": {"name": "right"}}}})
    overdue(world)
    assert len(world.api.of("Job")) == jobs_left


def test_removed_schedule_leaves_nothing_behind_and_no_batch_kind_is_read_any_more(monkeypatch: Any) -> None:
    world = with_schedule()
    jobs.start_backup(world)
    world.change(backup=None)
    world.api.denied = frozenset({("delete", "CronJob")})
    world.run(world.operator(), 3)
    world.api.denied = frozenset()
    world.settle(world.operator())
    assert [key for key in world.api.objects if "backup" in key[2]] == []
    assert ("backup" in world.status, world.condition("BackupOverdue")) == (False, {})

    read, list_all = set(), type(world.api).list_all
    monkeypatch.setattr(
        type(world.api), "list_all", lambda api, kind, *a, **k: read.add(kind) or list_all(api, kind, *a, **k)
    )
    world.run(world.operator(), 2)
    assert kube.STATEFUL_SET in read
    assert read.isdisjoint({kube.JOB, kube.CRON_JOB})


def test_brokers_run_without_the_permission_for_cron_jobs() -> None:
    world = KubeWorld.of()
    world.api.denied |= {(verb, kind) for verb in ("list", "apply", "patch") for kind in ("CronJob", "Job")}
    world.create(backup=DAILY)
    world.run(world.operator(), 20)
    assert world.condition("Ready")["status"] == "True"
    assert "cronjobs" in world.condition("Degraded")["message"]
    assert overdue(world, 48)[0] == "True"


def test_no_broker_starts_until_the_restore_succeeds_and_a_corrected_spec_is_retried() -> None:
    world = restoring(backup=DAILY | {"target": AZURE})
    (job,) = world.api.of("Job")
    assert (world.status["restore"]["phase"], world.condition("Ready")["reason"]) == ("Restoring", "Restoring")
    jobs.fail_attempt(world, job, 1, "Error: the source has no restore points")
    world.run(world.operator(), 20, seconds=60)
    assert world.condition("Ready")["reason"] == "RestoreFailing"
    assert world.status["restore"]["message"] == "exit code 1: Error: the source has no restore points"
    assert world.api.of("StatefulSet") == world.api.of("CronJob") == world.clusters == []

    world.change(restore={"source": {"s3": {"bucket": "right"}}})
    world.run(world.operator(), 3)
    (job,) = world.api.of("Job")
    assert "--from=s3://right" in job["spec"]["template"]["spec"]["containers"][0]["args"]
    assert world.status["restore"]["phase"] == "Restoring"

    complete_restore(world)
    assert world.status["restore"] == {
        "phase": "Complete",
        "sourceClusterId": "source",
        "point": 12,
        "pointTime": "1970-01-02T00:00:00Z",
        "holds": ["retention", "links", "tables"],
    }
    assert [key for key in world.api.objects if "restore" in key[2] and key[0] != "Pod"] == []
    assert len(world.api.of("CronJob")) == 1


def test_failed_restore_is_retried_but_a_damaged_one_waits_for_accept_loss_and_the_status_keeps_the_loss() -> None:
    world = restoring()
    (first,) = world.api.of("Job")
    jobs.finish(world, first, "Failed", "BackoffLimitExceeded")
    world.run(world.operator(), 3)
    (job,) = world.api.of("Job")
    assert job["metadata"]["uid"] != first["metadata"]["uid"]
    assert (is_retried(job, EXIT_DAMAGED), is_retried(job, EXIT_RESTORED_WITH_LOSS)) == (False, True)

    jobs.fail_attempt(world, job, EXIT_DAMAGED, "Error: orders-0 offsets 1..9")
    jobs.finish(world, job, "Failed", "PodFailurePolicy")
    world.run(world.operator(), 5, seconds=600)
    assert [each["metadata"]["uid"] for each in world.api.of("Job")] == [job["metadata"]["uid"]]
    assert world.condition("Ready")["reason"] == "RestoreFailing"
    assert world.status["restore"]["message"] == "exit code 3: Error: orders-0 offsets 1..9"

    world.change(restore={"source": S3, "acceptLoss": True, "noGap": True})
    world.run(world.operator(), 3)
    (job,) = world.api.of("Job")
    assert {"--accept-loss", "--no-gap"} <= set(job["spec"]["template"]["spec"]["containers"][0]["args"])
    jobs.fail_attempt(world, job, EXIT_RESTORED_WITH_LOSS, "Error: restored without orders-0 offsets 1..9")
    complete_restore(world)
    assert (world.status["restore"]["phase"], world.api.of("Job")) == ("Complete", [])
    assert world.status["restore"]["message"] == "Error: restored without orders-0 offsets 1..9"


def test_restore_never_runs_for_a_cluster_that_has_run() -> None:
    world = KubeWorld.of()
    world.create()
    with pytest.raises(kube.InvalidError, match="restore cannot be added"):
        world.change(restore={"source": S3})

    world = restoring()
    complete_restore(world)
    world.change(restore={"source": AZURE, "point": 1})
    for node in ("n1", "n2", "n3", "n4"):
        world.controllers.freeze_node(node)
    del world.resource["status"]
    world.api.writes.clear()
    world.run(world.operator(), 5)
    assert [each for each in world.api.writes if each[1] == "Job"] == []


def test_table_worker_waits_for_the_release_of_its_hold() -> None:
    world = restoring(tables={"catalog": {"uri": "https://lake.example"}})
    assert world.api.of("Deployment") == []
    complete_restore(world)
    world.change(restore={"source": S3, "release": ["retention"]})
    world.run(world.operator(), 3)
    assert world.status["restore"]["holds"] == ["links", "tables"]
    assert (world.api.of("Deployment"), world.condition("TablesReady")["reason"]) == ([], "Held")

    world.change(restore={"source": S3, "release": ["tables"]})
    world.run(world.operator(), 3)
    assert (world.restored_from.holds, len(world.api.of("Deployment"))) == (("links",), 1)
