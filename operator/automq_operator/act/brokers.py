"""Starts and stops a broker by deleting its pod or patching its StatefulSet.

StartBroker and StopBroker each make one write, which `decide.rollout.stateful_sets` chose.
"""

from typing import assert_never

from automq_operator import kube
from automq_operator.act.context import StepContext
from automq_operator.act.pods import take_from_dead_host
from automq_operator.manifests import brokers
from automq_operator.steps import DeletePod, SetOnDelete, SetPartition, SetReplicas, StartBroker, StopBroker


async def carry_out(step: StartBroker | StopBroker, context: StepContext) -> None:
    """Make the step's write. Raises StepFailedError or kube.KubeError."""
    action = step.action
    assert action is not None
    match action:
        case DeletePod():
            await _delete(action, context)
        case SetPartition():
            await _patch(action.stateful_set, "/spec/updateStrategy/rollingUpdate/partition", action.partition, context)
        case SetOnDelete():
            await _patch(action.stateful_set, "/spec/updateStrategy", brokers.ON_DELETE, context)
        case SetReplicas():
            await _patch(action.stateful_set, "/spec/replicas", action.replicas, context)
        case _:
            assert_never(action)


async def _delete(action: DeletePod, context: StepContext) -> None:
    pod = context.pod(action.uid)
    assert pod is not None
    if action.dead_host_proof is not None:
        await take_from_dead_host(kube.POD, pod, action.dead_host_proof, context)
    else:
        await context.api.delete(kube.POD, context.cluster.namespace, pod["metadata"]["name"], action.uid)


async def _patch(name: str, path: str, value: object, context: StepContext) -> None:
    """Set one field of a StatefulSet, provided that it has not changed since the snapshot."""
    metadata = next(each["metadata"] for each in context.snapshot.stateful_sets if each["metadata"]["name"] == name)
    tests = [
        {"op": "test", "path": f"/metadata/{each}", "value": metadata[each]} for each in ("uid", "resourceVersion")
    ]
    change = {"op": "add", "path": path, "value": value}
    await context.api.patch(kube.STATEFUL_SET, context.cluster.namespace, name, [*tests, change])
