"""Chooses how to start or stop a broker's pod: by deleting it, or by patching its StatefulSet's strategy or replicas.

The module also decides each StatefulSet's update strategy.

StatefulSets normally have a rolling update partition above all ordinals, so a lost pod comes back with the revision that
it had. A rollout lowers the partition one broker at a time. To replace a broken pod below healthy ones, the StatefulSet is
switched to OnDelete until that pod is replaced.
"""

from collections.abc import Sequence
from dataclasses import replace

from automq_operator.decide.model import Deferral, Plan
from automq_operator.decide.rollout.gates import Restart, closed_gate
from automq_operator.decide.rollout.reasons import STALLED, RestartReason, restart_reasons
from automq_operator.steps import (
    DeletePod,
    PodAction,
    SetOnDelete,
    SetPartition,
    SetReplicas,
    StartBroker,
    Step,
    StopBroker,
)
from automq_operator.world import PROOFS_ABOUT_HOSTS, Pod, StatefulSet, World


def with_pod_actions(world: World, planned: Plan, now: float) -> Plan:
    """Give each StartBroker and StopBroker its Kubernetes write, and drop those that need none now.

    A step is dropped if Kubernetes does the work by itself, or if a gate delays it. The gate is reported unless the
    broker already has a deferral. Platforms without StatefulSets carry the steps out as they are.
    """
    if world.stateful_sets is None:
        return planned
    steps: list[Step] = []
    deferrals = list(planned.deferrals)
    for step in planned.steps:
        if not isinstance(step, StartBroker | StopBroker):
            steps.append(step)
            continue
        action = _start(world, step.node_id, now) if isinstance(step, StartBroker) else _stop(world, step)
        if isinstance(action, Deferral):
            if all(each.subject != action.subject for each in deferrals):
                deferrals.append(action)
        elif action is not None:
            steps.append(replace(step, action=action))
    return replace(planned, steps=tuple(steps), deferrals=tuple(deferrals))


def _start(world: World, node_id: int, now: float) -> PodAction | Deferral | None:
    """Remove what keeps the StatefulSet from starting the broker: a finished pod, or a revision that cannot run."""
    stateful_set = world.stateful_set(node_id)
    if stateful_set is not None and node_id in stateful_set.missing:
        return _create_with_new_revision(world, stateful_set, node_id)
    pod = next((each for each in world.pods if each.node_id == node_id), None)
    if pod is None:
        return None
    return _replace_scheduled(world, pod) if pod.is_scheduled else _replace_unscheduled(world, pod, now)


def _create_with_new_revision(world: World, stateful_set: StatefulSet, node_id: int) -> PodAction | None:
    """Switch to OnDelete for a pod that is rejected with its old revision, as it would otherwise be forever.

    SAFETY: not if it is the new revision that is rejected. Every broker that loses its pod would then stay down too.
    """
    has_new_template = stateful_set.current_revision != stateful_set.update_revision and world.is_template_applied
    is_old_rejected = node_id in dict(world.unschedulable) and not stateful_set.is_updating(node_id)
    if is_old_rejected and has_new_template and not stateful_set.is_on_delete:
        return SetOnDelete(stateful_set=stateful_set.name)
    return None


def _replace_unscheduled(world: World, pod: Pod, now: float) -> PodAction | Deferral | None:
    reasons = restart_reasons(world, pod.node_id) & {RestartReason.UNSCHEDULED}
    if not reasons:
        return None
    closed = closed_gate(Restart(world=world, memory=world.memory, now=now, node_id=pod.node_id, reasons=reasons))
    if closed is None:
        return _update_out_of_order(world, pod)
    gate, why = closed
    reason = f"its pod has no node, and a new revision is available, but {why}"
    return Deferral(subject=f"broker {pod.node_id}", gate=gate.gate, reason=reason)


def _replace_scheduled(world: World, pod: Pod) -> PodAction | None:
    instance = world.instance(pod.node_id)
    if instance is None or instance.uid != pod.uid:
        return None
    if instance.proof in PROOFS_ABOUT_HOSTS:
        return DeletePod(uid=pod.uid, dead_host_proof=instance.proof)
    if instance.proof is not None and pod.is_finished:
        return DeletePod(uid=pod.uid)
    if restart_reasons(world, pod.node_id) & {*STALLED, RestartReason.CANNOT_START}:
        return _update_out_of_order(world, pod)
    return None if instance.initializing_since is None else DeletePod(uid=pod.uid)


def _update_out_of_order(world: World, pod: Pod) -> PodAction | None:
    """Give one pod the desired revision. If a lower partition would restart healthy pods too, switch to OnDelete first."""
    stateful_set = world.stateful_set(pod.node_id)
    if stateful_set is None:
        return None
    if stateful_set.is_on_delete:
        return _delete_once_observed(stateful_set, pod)
    above = (each for each in world.instances if each.node_id > pod.node_id and stateful_set.covers(each.node_id))
    if all(world.is_desired_revision(each.revision) or (each.restarts_in_place and each.is_stuck) for each in above):
        return _update_from(stateful_set, pod)
    return SetOnDelete(stateful_set=stateful_set.name)


def _update_from(stateful_set: StatefulSet, pod: Pod) -> PodAction | None:
    """Lower the partition to this pod. The StatefulSet controller then replaces it and all outdated pods above it.

    Early patch releases of Kubernetes 1.35 do not while any pod is unready (kubernetes#137409), so the pod is also deleted.
    """
    ordinal = pod.node_id - stateful_set.first_node_id
    if (stateful_set.partition or 0) > ordinal:
        return SetPartition(stateful_set=stateful_set.name, partition=ordinal)
    return _delete_once_observed(stateful_set, pod)


def _delete_once_observed(stateful_set: StatefulSet, pod: Pod) -> PodAction | None:
    """ORDER: the StatefulSet controller must see the strategy before the pod goes, or it recreates the old revision."""
    return DeletePod(uid=pod.uid) if stateful_set.is_observed and not pod.is_terminating else None


def _stop(world: World, step: StopBroker) -> PodAction | None:
    """Replace the pod of a desired broker, with the new revision if there is one. Remove the replica of any other.

    Only the highest ordinal can be removed. Its pod is deleted separately if the StatefulSet does not do that.
    """
    stateful_set = world.stateful_set(step.node_id)
    pod = next((each for each in world.pods if each.node_id == step.node_id), None)
    is_same_pod = pod is not None and pod.uid == step.uid
    if stateful_set is None or (step.uid and not is_same_pod):
        return None
    if world.is_wanted(step.node_id):
        if pod is None or not is_same_pod:
            return None
        return DeletePod(uid=pod.uid) if world.is_desired_revision(pod.revision) else _update_from(stateful_set, pod)
    ordinal = step.node_id - stateful_set.first_node_id
    if stateful_set.replicas == ordinal + 1:
        return SetReplicas(stateful_set=stateful_set.name, replicas=ordinal)
    return DeletePod(uid=pod.uid) if pod is not None and step.node_id in world.orphaned_brokers else None


def keeps_strategy(stateful_set: StatefulSet, pods: Sequence[Pod], revision: str) -> bool:
    """Whether the next apply must keep the StatefulSet's lowered partition or OnDelete, instead of resetting it.

    The strategy stays until every pod is Ready on the desired `revision`. Only then does Kubernetes make that the
    current revision; before, a pod below the partition would come back with the previous one.
    """
    outdated = [each for each in pods if each.revision != revision]
    is_complete = not outdated and sum(each.is_ready for each in pods) >= stateful_set.replicas
    is_rolling = stateful_set.revision == revision and not is_complete
    if stateful_set.is_on_delete:
        is_pod_awaited = len(pods) < stateful_set.replicas or any(each.is_terminating for each in pods)
        needs_replacement = any(each.is_pending or each.is_failing for each in outdated)
        return (is_rolling and not outdated) or is_pod_awaited or needs_replacement
    # If a scale-in removed all updated pods, the next pods with those ordinals must wait for their own turn.
    partition = stateful_set.partition
    return is_rolling and partition is not None and partition < max(stateful_set.replicas, len(pods))
