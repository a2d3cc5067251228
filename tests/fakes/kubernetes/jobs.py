"""Plays the CronJob controller, the Job controller and the kubelet for the backup and restore Jobs, one call at a time."""

from automq_broker.contract.admin.restore import RestoredFrom
from automq_operator.kube import Object
from fakes.kubernetes.api import copied
from fakes.kubernetes.world import KubeWorld

ORIGIN = RestoredFrom(
    source_cluster_id="source",
    point=12,
    point_ms=86_400_000,
    restored_ms=90_000_000,
    holds=("retention", "links", "tables"),
    partitions_unplaced=0,
)


def start_backup(world: KubeWorld) -> Object:
    """Create a Job from the CronJob, and return it."""
    (cron_job,) = world.api.of("CronJob")
    job = copied(cron_job["spec"]["jobTemplate"])
    job["metadata"] |= _child_of(cron_job, world)
    return world.api.put({"apiVersion": "batch/v1", "kind": "Job", **job})


def attempt(world: KubeWorld, job: Object, state: Object) -> None:
    """Give the Job a new pod whose container has this state."""
    pod = copied(job["spec"]["template"])
    pod["metadata"] |= _child_of(job, world)
    has_ended = "terminated" in state and pod["spec"]["restartPolicy"] == "Never"
    container = {"name": pod["spec"]["containers"][0]["name"], "state": state}
    status = {"phase": "Failed" if has_ended else "Running", "containerStatuses": [container]}
    world.api.put({"apiVersion": "v1", "kind": "Pod", **pod, "status": status})
    _set_status(world, job, {"ready": int("running" in state)})


def fail_attempt(world: KubeWorld, job: Object, code: int, log: str) -> None:
    """Give the Job a pod that has exited with an error."""
    attempt(world, job, {"terminated": {"exitCode": code, "message": log, "finishedAt": world.api.stamp()}})


def finish(world: KubeWorld, job: Object, outcome: str = "Complete", reason: str = "") -> None:
    """End the Job as Complete or Failed."""
    now = world.api.stamp()
    done = {
        "type": outcome,
        "status": "True",
        "reason": reason,
        "lastTransitionTime": now,
        "message": "the Job has ended",
    }
    _set_status(world, job, {"conditions": [done]} | ({"completionTime": now} if outcome == "Complete" else {}))


def _child_of(owner: Object, world: KubeWorld) -> Object:
    name, uid = owner["metadata"]["name"], owner["metadata"]["uid"]
    references = [{"kind": owner["kind"], "name": name, "uid": uid}]
    return {"name": f"{name}-{world.api.now:.0f}", "namespace": "shop", "ownerReferences": references}


def _set_status(world: KubeWorld, job: Object, status: Object) -> None:
    world.api.put(copied(world.api.objects["Job", "shop", job["metadata"]["name"]]) | {"status": status})
