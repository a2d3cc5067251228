"""Reads the state of the backup and restore Jobs and of their pods."""

from collections.abc import Iterator

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.fields import condition, is_job_finished
from automq_operator.observe.pods.containers import cannot_start, last_line, terminated
from automq_operator.world import StaleObject


def jobs_of(snapshot: Snapshot, task: str) -> list[Object]:
    """Return the Jobs of names.BACKUP or names.RESTORE."""
    return [each for each in snapshot.jobs if each["metadata"]["labels"].get(names.COMPONENT_LABEL) == task]


def pods_of(snapshot: Snapshot, job: Object) -> Iterator[Object]:
    """Return the Job's pods. The snapshot has them only while a Job needs an explanation."""
    uid = job["metadata"]["uid"]
    return (
        pod
        for pod in snapshot.job_pods
        if any(each["uid"] == uid for each in pod["metadata"].get("ownerReferences", ()))
    )


def is_outdated(job: Object, metadata: Object) -> bool:
    """Whether an unfinished Job has another revision than `metadata` names, and no running pod.

    A Job's pod template cannot be changed. One that names a missing Secret would otherwise outlast the correction of the spec.
    """
    return not has_revision(job, metadata) and not is_job_finished(job) and not job.get("status", {}).get("ready")


def has_revision(job: Object, metadata: Object) -> bool:
    """Whether a Job has the revision that `metadata` names."""
    return bool(job["metadata"].get("annotations", {}).get(names.REVISION) == metadata["annotations"][names.REVISION])


def pods_that_exited(snapshot: Snapshot, job: Object, code: int) -> list[Object]:
    """Return the Job's pods that have ended with this exit code."""
    return [pod for pod in pods_of(snapshot, job) if terminated(pod).get("exitCode") == code]


def deletion_of(job: Object, why: str) -> StaleObject:
    """Return the deletion of a Job."""
    return StaleObject(kind="Job", name=job["metadata"]["name"], why=why, uid=job["metadata"]["uid"])


def why_not_started(snapshot: Snapshot, job: Object) -> str:
    """Return why an unfinished Job's pod is not created or does not start, or ""."""
    if is_job_finished(job):
        return ""
    pods = list(pods_of(snapshot, job))
    refusal = snapshot.complaints.get(("Job", job["metadata"]["name"], "FailedCreate"))
    if not pods and refusal is not None and refusal.uid == job["metadata"]["uid"]:
        return f"PodNotCreated: {refusal.note}"
    for pod in pods:
        if (scheduled := condition(pod, "PodScheduled")).get("status") == "False":
            return f"Unschedulable: {scheduled.get('message', '')}"
    return next(filter(None, map(cannot_start, pods)), "")


def why_failed(pod: Object) -> str:
    """Return why the pod's last attempt failed, or "" if it has not."""
    end = terminated(pod)
    if end.get("reason") == "OOMKilled":
        return "OOMKilled: raise the memory in template.resources"
    if end.get("exitCode"):
        return f"exit code {end['exitCode']}: {last_line(pod)[:1000]}"
    status = pod.get("status", {})
    return f"{status.get('reason', 'Failed')}: {status.get('message', '')}" if status.get("phase") == "Failed" else ""
