"""Decides which objects spec.backup needs, and derives the state of the backups from the CronJob's Jobs.

Kubernetes deletes old Jobs, so the status carries the last success and the last failure forward.
"""

from collections.abc import Iterator
from typing import Final

from automq_broker.contract.restore import EXIT_DAMAGED, EXIT_NOT_PRUNED, POINTS_MAX

from automq_operator import cron, kube, names
from automq_operator.kube import Object
from automq_operator.manifests import backup as manifests
from automq_operator.manifests import policies
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.observe import jobs
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.fields import condition, seconds
from automq_operator.observe.pods.containers import terminated
from automq_operator.spec.backup import Backup
from automq_operator.status import BackupStatus, stamp
from automq_operator.world import Backups, StaleObject

_TIME_TO_SUCCEED: Final = 0.5
"""The time that a scheduled run has to succeed, as a fraction of the interval to the following run."""


def wanted_objects(snapshot: Snapshot, cluster: Cluster) -> list[Manifest]:
    """Return the CronJob with its ServiceAccount and NetworkPolicy. A new CronJob waits until the cluster has served."""
    backup, is_present = cluster.spec.backup, bool(snapshot.named(kube.CRON_JOB))
    if backup is None:
        # ORDER: the NetworkPolicy goes last, because a snapshot without it looks for no CronJob.
        return [policies.job_policy(cluster, names.BACKUP)] if is_present else []
    has_served = is_present or snapshot.resource.get("status", {}).get("clusterId")
    cron_jobs = [manifests.cron_job(cluster, backup)] if has_served else []
    return [*manifests.access(cluster, names.BACKUP, backup.template), *cron_jobs]


def stale_jobs(snapshot: Snapshot, cluster: Cluster) -> list[StaleObject]:
    """Return the Jobs that are stuck on an earlier spec. They would block all later runs."""
    if cluster.spec.backup is None:
        return []
    metadata = manifests.cron_job(cluster, cluster.spec.backup)["spec"]["jobTemplate"]["metadata"]
    outdated = (each for each in jobs.jobs_of(snapshot, names.BACKUP) if jobs.is_outdated(each, metadata))
    return [jobs.deletion_of(each, "it does not run, and spec.backup has changed") for each in outdated]


def observe(snapshot: Snapshot, cluster: Cluster, now: float) -> Backups | None:
    """Return the state of the backups, or None without spec.backup. A new target starts without a success."""
    if (backup := cluster.spec.backup) is None:
        return None
    status = BackupStatus(target=manifests.target_of(backup), scheduled_since=stamp(now))
    if (before := snapshot.resource.get("status", {}).get("backup")) and before.get("target", "") == status.target:
        status = BackupStatus.model_validate(before)
    own = [each for each in jobs.jobs_of(snapshot, names.BACKUP) if _target_of(each) == status.target]
    successes = [status.last_success_time or "", *(at for job in own for at in _successes(snapshot, job))]
    failures = [(status.last_failure_time or "", status.last_failure or "")]
    failures += [each for job in own for each in _failures(snapshot, job)]
    damages = [status.last_damage_time or "", *(at for job in own for at in _exits(snapshot, job, EXIT_DAMAGED))]
    # At equal times the first entry wins, so a recorded reason outlasts its pod.
    failed_at, failure = max(failures, key=lambda each: each[0])
    status = status.model_copy(
        update={
            "last_success_time": max(successes) or None,
            "last_failure_time": failed_at or None,
            "last_failure": failure or None,
            "last_damage_time": max(damages) or None,
        }
    )
    return _judged(status, backup, now)


def _target_of(job: Object) -> str:
    return str(job["metadata"].get("annotations", {}).get(names.BACKUP_TARGET, ""))


def _successes(snapshot: Snapshot, job: Object) -> Iterator[str]:
    yield job.get("status", {}).get("completionTime", "")
    yield from _exits(snapshot, job, EXIT_NOT_PRUNED)


def _exits(snapshot: Snapshot, job: Object, code: int) -> Iterator[str]:
    return (terminated(pod)["finishedAt"] for pod in jobs.pods_that_exited(snapshot, job, code))


def _failures(snapshot: Snapshot, job: Object) -> list[tuple[str, str]]:
    """Return the times and reasons of the Job's failures. That of a failed Job has the reason of its last pod."""
    pods = list(jobs.pods_of(snapshot, job))
    found = [
        (terminated(pod).get("finishedAt") or pod["metadata"]["creationTimestamp"], why)
        for pod in pods
        if (why := jobs.why_failed(pod))
    ]
    if why := jobs.why_not_started(snapshot, job):
        found.append((max(each["metadata"]["creationTimestamp"] for each in (job, *pods)), why))
    if (failed := condition(job, "Failed")).get("status") == "True":
        found.append((failed["lastTransitionTime"], max(found)[1] if found else failed.get("message", "")))
    return found


def _check_point_limit(backup: Backup, since: float) -> None:
    """Raise ValueError if the schedule's own points would reach the limit. Runs would then fail until the oldest expires."""
    if backup.target is not None:
        return
    first = last = cron.next_run(backup.schedule, since)
    for _ in range(POINTS_MAX):
        last = cron.next_run(backup.schedule, last)
        if last - first > backup.keep_hours * 3600:
            return
    raise ValueError(
        f"with keepHours {backup.keep_hours}, runs will fail at the limit of {POINTS_MAX} restore points: "
        "lower keepHours, or run less often"
    )


def _judged(status: BackupStatus, backup: Backup, now: float) -> Backups:
    """Compare the last success with the schedule."""
    schedule, success = backup.schedule, status.last_success_time
    try:
        _check_point_limit(backup, seconds(status.scheduled_since))
        due = cron.next_run(schedule, seconds(success or status.scheduled_since))
        deadline = due + _TIME_TO_SUCCEED * (cron.next_run(schedule, due) - due)
    except ValueError as error:
        return Backups(status=status, is_overdue=True, reason="InvalidSchedule", message=f"{schedule}: {error}")
    is_overdue = now > deadline
    message = f"the last success was at {success}" if success else "no run has succeeded yet"
    if (status.last_damage_time or "") > (success or ""):  # it is not retried, so waiting would not help
        is_overdue, reason, message = True, "Damaged", f"{message}; the last failure: {status.last_failure}"
    elif (status.last_failure_time or "") > (success or ""):
        reason, message = "LastRunFailed", f"{message}; the last failure: {status.last_failure}"
    elif is_overdue:
        reason, message = "RunNotFinished", f"{message}; the run of {stamp(due)} has not started or not finished"
    else:
        reason = "OnSchedule" if success else "NoRunYet"
    return Backups(status=status, is_overdue=is_overdue, reason=reason, message=message)
