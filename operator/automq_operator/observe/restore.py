"""Decides when spec.restore runs its Job and when brokers may start, and reports a restored cluster's origin and holds."""

from automq_broker.contract.restore import EXIT_RESTORED_WITH_LOSS, Hold

from automq_operator import names
from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.manifests import backup as manifests
from automq_operator.manifests import policies
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.observe import jobs
from automq_operator.observe.api.ownership import is_left_behind
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.fields import condition
from automq_operator.observe.pods.containers import last_line
from automq_operator.status import RestoreStatus, stamp
from automq_operator.world import StaleObject


def observe(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> RestoreStatus | None:
    """Return the progress of the restore, or None for a cluster that is not restored. The brokers' report comes first."""
    status = snapshot.resource.get("status", {})
    if metadata is not None and metadata.cluster.cluster_id not in snapshot.astray.values():
        if (origin := metadata.cluster.restored_from) is None:
            return None
        return RestoreStatus(
            phase="Complete",
            message=_what_was_lost(snapshot),
            source_cluster_id=origin.source_cluster_id,
            point=origin.point,
            point_time=stamp(origin.point_ms / 1000),
            holds=list(origin.holds),
        )
    if status.get("restore", {}).get("phase") == "Complete":
        return RestoreStatus.model_validate(status["restore"] | {"message": _what_was_lost(snapshot)})
    if cluster.spec.restore is None or status.get("clusterId"):
        return None
    return _progress(snapshot, cluster)


def _progress(snapshot: Snapshot, cluster: Cluster) -> RestoreStatus:
    job = _own_job(snapshot)
    if _has_brokers(snapshot) or condition(job, "Complete").get("status") == "True":
        return RestoreStatus(phase="Complete", message=_what_was_lost(snapshot), holds=[each.value for each in Hold])
    if job is not None and (why := _why_failing(snapshot, job)):
        return RestoreStatus(phase="Failing", message=why)
    name = names.job(cluster.name, names.RESTORE)
    return RestoreStatus(
        phase="Restoring", message=f"kubectl logs -n {cluster.namespace} job/{name} shows the progress"
    )


def _what_was_lost(snapshot: Snapshot) -> str | None:
    """Return what a complete restore has left out. The status keeps that after the Job is deleted."""
    job, before = _own_job(snapshot), snapshot.resource.get("status", {}).get("restore", {})
    for pod in () if job is None else jobs.pods_that_exited(snapshot, job, EXIT_RESTORED_WITH_LOSS):
        return last_line(pod)[:1000]
    return before.get("message") if before.get("phase") == "Complete" else None


def is_pending(snapshot: Snapshot) -> bool:
    """Whether no broker may start yet. It would create an empty cluster in the prefix."""
    return snapshot.restore is not None and snapshot.restore.phase != "Complete"


def is_held(snapshot: Snapshot, hold: Hold) -> bool:
    """Whether the cluster has this hold, or will have it after the restore."""
    return snapshot.restore is not None and (is_pending(snapshot) or hold in snapshot.restore.holds)


def holds_to_release(snapshot: Snapshot, cluster: Cluster) -> tuple[str, ...]:
    """Return the holds of spec.restore.release that are still in force."""
    if cluster.spec.restore is None or snapshot.restore is None:
        return ()
    return tuple(each for each in snapshot.restore.holds if each in cluster.spec.restore.release)


def wanted_objects(snapshot: Snapshot, cluster: Cluster) -> list[Manifest]:
    """Return the objects of a pending restore. An existing Job is left out, because it cannot be changed."""
    restore, is_present = cluster.spec.restore, bool(jobs.jobs_of(snapshot, names.RESTORE))
    if restore is None or not is_pending(snapshot):
        # ORDER: the NetworkPolicy goes last, because a snapshot without it looks for no Job.
        return [policies.job_policy(cluster, names.RESTORE)] if is_present else []
    missing = [] if is_present else [manifests.restore_job(cluster, restore)]
    return [*manifests.access(cluster, names.RESTORE, restore.template), *missing]


def stale_jobs(snapshot: Snapshot, cluster: Cluster) -> list[StaleObject]:
    """Return the Job if it must be replaced or is no longer needed. It stays until the status records its success."""
    job = next(iter(jobs.jobs_of(snapshot, names.RESTORE)), None)
    if job is None:
        return []
    if cluster.spec.restore is None or snapshot.resource.get("status", {}).get("clusterId"):
        return [jobs.deletion_of(job, "it is no longer needed")]
    metadata = manifests.restore_job(cluster, cluster.spec.restore)["metadata"]
    failed = condition(job, "Failed")
    # Each attempt would read the whole source, only to find the same damage.
    is_final = failed.get("reason") == "PodFailurePolicy" and jobs.has_revision(job, metadata)
    if (
        _own_job(snapshot) is None
        or (failed.get("status") == "True" and not is_final)
        or jobs.is_outdated(job, metadata)
    ):
        return [jobs.deletion_of(job, "a new Job replaces it")]
    return []


def _own_job(snapshot: Snapshot) -> Object | None:
    """Return the Job. SAFETY: that of a deleted resource with the same name may have restored into another prefix."""
    uid = snapshot.resource["metadata"]["uid"]
    found = jobs.jobs_of(snapshot, names.RESTORE)
    return next(
        (job for job in found if any(each["uid"] == uid for each in job["metadata"].get("ownerReferences", ()))), None
    )


def _has_brokers(snapshot: Snapshot) -> bool:
    return any(not is_left_behind(each, snapshot.resource) for each in snapshot.stateful_sets)


def _why_failing(snapshot: Snapshot, job: Object) -> str:
    """Return the reason of the last failed attempt, until another attempt is running."""
    if job.get("status", {}).get("ready"):
        return ""
    newest_first = sorted(
        jobs.pods_of(snapshot, job), key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True
    )
    failure = next(filter(None, map(jobs.why_failed, newest_first)), "")
    return jobs.why_not_started(snapshot, job) or failure or str(condition(job, "Failed").get("message", ""))
