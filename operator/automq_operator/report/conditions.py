"""The status conditions of an AutoMQCluster, computed from the result of one reconcile."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from automq_operator import names
from automq_operator.decide.model import Deferral, Plan
from automq_operator.decide.scaling.drain import why_draining, why_leaving, why_paused
from automq_operator.gates import ROLLOUT_HALTED, SCALING_LIMITED
from automq_operator.persisted_state import Recovery
from automq_operator.report.remedies import awaiting_proof, how_to_untaint
from automq_operator.report.serving import not_serving, offline_partitions, why_not
from automq_operator.steps import SetConfigs, SetTopicPolicies, Step, StepFailure, node_of
from automq_operator.world import Status, World

FENCING_PENDING: Final = "FencingPending"
FAILOVER_READY: Final = "FailoverReady"
NODE_OUT_OF_SERVICE: Final = "NodeOutOfService"
ZONE_UNREACHABLE: Final = "ZoneUnreachable"
_MESSAGE_MAX: Final = 1024
_LONG_MESSAGES: Final = dict.fromkeys((FAILOVER_READY, FENCING_PENDING, NODE_OUT_OF_SERVICE, ZONE_UNREACHABLE), 32768)
"""Conditions whose messages list every broker, node or zone with its remedy, up to the limit of the CRD's schema."""


@dataclass(frozen=True, slots=True)
class ConditionValue:
    """The type, status, reason and message of a Kubernetes condition, without its timestamp and generation."""

    type: str
    is_true: bool
    reason: str
    message: str = ""


def conditions(world: World, planned: Plan, failures: Mapping[Step, StepFailure], now: float) -> list[ConditionValue]:
    """Return the seven conditions that are always present, followed by those that are present only at times."""
    down = not_serving(world, now)
    recovering = [each for each in planned.memory.recoveries if not each.is_done]
    moves = _why_progressing(world, planned)
    available = _available(world, down)
    return [
        _restoring(world) or _ready(world, planned, down, available, now),
        ConditionValue("Progressing", bool(moves), "Working" if moves else "Settled", moves),
        _degraded(recovering, failures, down),
        _recovered(world, len(recovering)),
        _scaling_limited(planned.deferrals),
        ConditionValue(
            "ReconciliationPaused",
            bool(world.pause_reason),
            _why_paused(world) if world.pause_reason else "Active",
            world.pause_reason,
        ),
        available,
        *_optional_conditions(world, planned, failures),
        *_tables_ready(world),
        *_topic_policies_ready(world, failures),
        *_backup_overdue(world),
        *_failover_ready(world),
        *_upgrade_pending(world),
    ]


def _topic_policies_ready(world: World, failures: Mapping[Step, StepFailure]) -> list[ConditionValue]:
    """Return the TopicPoliciesReady condition if there are policies. It is true once the brokers enforce them."""
    kind, policies = "TopicPoliciesReady", world.topic_policies
    if policies is None or world.is_deleting:
        return []
    if policies.problem:
        reason, _, message = policies.problem.partition(": ")
        return [ConditionValue(kind, False, reason, message)]
    if failure := next((why for step, why in failures.items() if isinstance(step, SetTopicPolicies)), None):
        return [ConditionValue(kind, False, failure.reason, failure.message)]
    if policies.is_outdated:
        return [ConditionValue(kind, False, "Applying", "the brokers' policies differ from the spec")]
    if policies.violations:
        return [ConditionValue(kind, True, "TopicsViolate", f"{policies.violations}; see automq policy list")]
    return [ConditionValue(kind, True, "Applied", "no topic exceeds a limit")]


def _tables_ready(world: World) -> list[ConditionValue]:
    """Return the TablesReady condition if the cluster has a table worker. It is about the worker, not about each table."""
    if world.table_worker_problem is None:
        return []
    reason, _, message = world.table_worker_problem.partition(": ")
    return [ConditionValue("TablesReady", not reason, reason or "WorkerRuns", message)]


def _backup_overdue(world: World) -> list[ConditionValue]:
    """Return the BackupOverdue condition if the cluster has a schedule."""
    if world.backups is None or world.is_deleting:
        return []
    return [ConditionValue("BackupOverdue", world.backups.is_overdue, world.backups.reason, world.backups.message)]


def _failover_ready(world: World) -> list[ConditionValue]:
    """Return the FailoverReady condition once a broker has been checked. Its message has one line for each gap."""
    readiness = world.failover_readiness
    if readiness is None or not readiness.checked or world.is_deleting:
        return []
    if not readiness.gaps:
        return [ConditionValue(FAILOVER_READY, True, "AllBrokersReady", "each broker could fail over unattended")]
    message = "\n".join(f"{_brokers(list(each.node_ids))}: {each.message}" for each in readiness.gaps)
    return [ConditionValue(FAILOVER_READY, False, readiness.gaps[0].reason.value, message)]


def _upgrade_pending(world: World) -> list[ConditionValue]:
    """Return the UpgradePending condition while something waits for the upgrade's last step."""
    off = [*world.features_off, *(["TLS between brokers and on the admin port"] if world.is_internal_tls_off else [])]
    if not off or world.is_deleting:
        return []
    is_due = world.features_due if world.features_off else world.is_internal_tls_allowed
    when = "the rollout has ended" if is_due else "spec.featureUpgrades is Automatic"
    message = f"off until {when}: {', '.join(off)}"
    for job in world.backups_delaying_tls:
        message += f". TLS waits for the backup Job {job} to end; delete the Job if it is stuck"
    return [ConditionValue("UpgradePending", True, "FeaturesOff", message)]


def _why_paused(world: World) -> str:
    return names.BROKERS_TOO_OLD if world.has_old_brokers else "Held"


def _restoring(world: World) -> ConditionValue | None:
    """Return the Ready condition of a cluster whose brokers wait for a restore."""
    if world.restore is None or world.restore.phase == "Complete" or world.pause_reason:
        return None
    reason = "RestoreFailing" if world.restore.phase == "Failing" else "Restoring"
    return ConditionValue("Ready", False, reason, world.restore.message or "")


def _ready(world: World, planned: Plan, down: list[int], available: ConditionValue, now: float) -> ConditionValue:
    """Return the Ready condition.

    If it is false, its message gives the offline partitions, the known cause and what to do.
    """
    if world.pause_reason and not world.is_metadata_known:
        return ConditionValue("Ready", False, _why_paused(world), world.pause_reason)
    reason, _, cause = world.cluster_mismatch.partition(": ")
    if reason == names.ANOTHER_CLUSTER or (reason and down):
        return ConditionValue("Ready", False, reason, cause)
    if world.is_metadata_known and not down:
        return ConditionValue("Ready", True, "AllServe", f"{len(world.slots)} brokers serve")
    reason, cause = why_not(world, planned, down, now)
    if not cause and not world.is_metadata_known:
        return ConditionValue("Ready", False, "NoBrokerAnswers", available.message)
    if reason == FENCING_PENDING:
        cause = next(each for each in awaiting_proof(world, planned) if each.startswith(cause))
    parts = [available.message] if world.is_metadata_known else []
    parts += [f"zone {each.zone} is unreachable" for each in planned.outages]
    parts += [f"{cause} ({_not_serving(down)})" if cause and len(down) > 1 else cause or _not_serving(down)]
    if world.returned_hosts and reason in ("Unschedulable", "NoSurvivor"):
        parts.append(how_to_untaint(*world.returned_hosts))
    return ConditionValue("Ready", False, reason or "BrokersDown", "; ".join(parts))


def _available(world: World, down: list[int]) -> ConditionValue:
    """Return the Available condition: whether every partition is served, regardless of the number of brokers."""
    reason, _, cause = world.cluster_mismatch.partition(": ")
    if reason == names.ANOTHER_CLUSTER:
        return ConditionValue("Available", False, reason, cause)
    if not world.is_metadata_known:
        return ConditionValue("Available", False, "NoBrokerAnswers", "the operator cannot reach any broker")
    if offline := offline_partitions(world, down):
        message = f"{offline} of {max(world.partitions, offline)} partitions are offline"
        return ConditionValue("Available", False, "PartitionsOffline", message)
    serving = sum(slot.node_id not in down for slot in world.slots)
    if not any(each.is_working and each.node_id not in down for each in world.instances):
        return ConditionValue("Available", False, "NoBrokerReady", "no broker is ready for clients")
    message = f"all partitions are served, with {serving} of {len(world.slots)} brokers"
    return ConditionValue("Available", True, "AllPartitionsServed", message)


def _brokers(node_ids: list[int]) -> str:
    """Format broker ids so that they cannot be mistaken for a count: "broker 0", "brokers 0, 1"."""
    return f"broker{'' if len(node_ids) == 1 else 's'} {', '.join(map(str, node_ids))}"


def _not_serving(down: list[int]) -> str:
    return f"{_brokers(down)} {'does' if len(down) == 1 else 'do'} not serve"


def _why_progressing(world: World, planned: Plan) -> str:
    if world.waiting_for:
        return f"waiting for {world.waiting_for}"
    if world.is_deleting:
        return "the cluster is being deleted"
    if planned.memory.rolling is not None:
        return f"broker {planned.memory.rolling} is being restarted"
    memory, paused = planned.memory, planned.paused
    drained = why_draining(world, memory, paused) or why_paused(world, paused) or why_leaving(world, memory)
    if drained:
        return drained
    if world.stale_objects:
        return f"{len(world.stale_objects)} objects are being updated"
    known = {each.node_id for each in world.brokers}
    new = [slot.node_id for slot in world.slots if slot.node_id not in known]
    return f"waiting for {_brokers(new)} to start" if new else _why_between_restarts(world, planned)


def _why_between_restarts(world: World, planned: Plan) -> str:
    """Return the Progressing message for the time between two restarts of a rollout. Empty if the rollout is halted."""
    if world.pause_reason or any(each.report.condition == ROLLOUT_HALTED for each in planned.deferrals):
        return ""
    wanted = (each for each in world.instances if each.revision and world.is_wanted(each.node_id))
    outdated = [each.node_id for each in wanted if world.is_outdated_revision(each.revision)]
    return f"waiting to restart {_brokers(outdated)}" if outdated else ""


def _degraded(recovering: list[Recovery], failures: Mapping[Step, StepFailure], down: list[int]) -> ConditionValue:
    if recovering:
        by_node = {node_of(step): failure.message for step, failure in failures.items()}
        first = min(recovering, key=lambda each: each.key.node_id not in by_node)
        undone = "".join(f" -- not done: {by_node[each]}" for each in (first.key.node_id, None) if each in by_node)
        message = f"broker {first.key.node_id}: {first.stage.label}: {first.reason}{undone}"
        return ConditionValue("Degraded", True, "Recovering", message)
    if failed := next(iter(failures.values()), None):
        return ConditionValue("Degraded", True, "StepFailed", failed.message)
    if down:
        return ConditionValue("Degraded", True, "BrokersDown", _not_serving(down))
    return ConditionValue("Degraded", False, "Whole")


def _recovered(world: World, recovering: int) -> ConditionValue:
    dirty = [
        each.node_id
        for each in world.brokers
        if each.status in (Status.FENCED, Status.RESCUING) and each.partitions_open
    ]
    if recovering or dirty:
        message = f"records that are not in the bucket may remain in the WAL of {_brokers(dirty)}"
        return ConditionValue("WALRecovered", False, "Recovering", message if dirty else "a recovery is in progress")
    return ConditionValue(
        "WALRecovered", world.is_metadata_known, "NothingToRecover" if world.is_metadata_known else "Unknown"
    )


def _optional_conditions(world: World, planned: Plan, failures: Mapping[Step, StepFailure]) -> list[ConditionValue]:
    found: dict[str, ConditionValue] = {}
    for each in planned.deferrals:
        kind, reason = each.report.condition, each.report.condition_reason
        if kind and kind != SCALING_LIMITED:
            message = each.reason if kind == ROLLOUT_HALTED else f"{each.subject}: {each.reason}"
            found.setdefault(kind, ConditionValue(kind, True, reason, message))
    wanted = {slot.node_id for slot in world.slots}
    found = _from_text("ConfigNotApplied", world.config_problem, world) | found
    found |= _from_text("PoolBlocked", world.pool_problem, world)
    found = _losing_volumes(world) | found | _about_nodes(world, planned)
    kept = [
        each.node_id
        for each in world.volumes
        if each.node_id not in wanted and world.instance(each.node_id) is None and not world.is_deleting
        if each.name != names.LOG_IN_BUCKET  # an S3 WAL leaves no PVC behind
    ]
    if kept:
        message = f"volumes remain after the removal of {_brokers(kept)}"
        found.setdefault("WALRetained", ConditionValue("WALRetained", True, "Kept", message))
    if world.unreadable_kinds and not world.is_deleting:
        message = f"no permission to read {', '.join(world.unreadable_kinds)}{_what_waits(world.unreadable_kinds)}"
        found["PermissionsMissing"] = ConditionValue("PermissionsMissing", True, "NotGranted", message)
    found |= _cannot_start(world) | _from_text("SecretRotationPending", world.rotation_wait, world)
    found |= _from_text("ServiceAccountLoginFailing", world.login_problem, world)
    found |= _from_text(names.CLUSTER_MISMATCH, world.cluster_mismatch, world)
    for why in (failure for step, failure in failures.items() if isinstance(step, SetConfigs)):
        found["ConfigNotApplied"] = ConditionValue("ConfigNotApplied", True, why.reason, why.message)
    leaving = [each.name for each in world.hosts if each.is_leaving]
    if leaving and world.unschedulable:
        found["DisruptionBlocked"] = ConditionValue(
            "DisruptionBlocked", True, "ReplacementPending", _why_blocked(world, leaving)
        )
    return [found[each] for each in sorted(found)]


def _about_nodes(world: World, planned: Plan) -> dict[str, ConditionValue]:
    found = []
    if waits := awaiting_proof(world, planned):
        found.append(ConditionValue(FENCING_PENDING, True, "NoProof", "\n".join(waits)))
    if planned.outages:
        worst = max(planned.outages, key=lambda each: each.offline_partitions)
        message = "\n".join(each.message for each in planned.outages)
        found.append(ConditionValue(ZONE_UNREACHABLE, True, worst.reason, message))
    if world.returned_hosts:
        found.append(
            ConditionValue(NODE_OUT_OF_SERVICE, True, "TaintNotRemoved", how_to_untaint(*world.returned_hosts))
        )
    return {each.type: each for each in found}


def _from_text(kind: str, text: str, world: World) -> dict[str, ConditionValue]:
    if not text or world.is_deleting:
        return {}
    reason, _, message = text.partition(": ")
    return {kind: ConditionValue(kind, True, reason, message)}


def _losing_volumes(world: World) -> dict[str, ConditionValue]:
    going = [each for each in world.volumes if each.is_going and world.is_wanted(each.node_id)]
    if not going:
        return {}
    if disks := ", ".join(f"{each.deleted_disk} (broker {each.node_id})" for each in going if each.deleted_disk):
        message = (
            f"the PersistentVolumes {disks} were deleted and cannot be attached again. Running brokers are "
            "drained and get new volumes. If the broker is the only one or is not running, see the runbook "
            "AutoMQVolumeDeleted"
        )
        return {"VolumeDeleted": ConditionValue("VolumeDeleted", True, "PersistentVolumeDeleted", message)}
    names = ", ".join(each.name for each in going)
    message = (
        f"the PVCs {names} were deleted, and each is removed when its broker stops. The operator first drains "
        "the brokers and then gives them new volumes. It does not drain the only broker of a cluster: add a "
        "second one"
    )
    return {"VolumeDeleted": ConditionValue("VolumeDeleted", True, "ClaimDeleted", message)}


def _what_waits(unseen: tuple[str, ...]) -> str:
    return (
        ": a dead node's volume cannot be recovered until Kubernetes releases it"
        if set(unseen) - {"autoscalers"}
        else ""
    )


def _cannot_start(world: World) -> dict[str, ConditionValue]:
    """Return the PodsCannotStart condition, with the kubelet's message for the first pod that is stuck."""
    wanted = {slot.node_id for slot in world.slots}
    stuck = [(f"broker {each.node_id}", each.cannot_start) for each in world.instances if each.node_id in wanted]
    stuck += [(f"adopter of broker {each.key.node_id}", each.cannot_start) for each in world.adopters]
    reported = [(who, why) for who, why in stuck if why]
    if not reported:
        return {}
    others = f" (and {len(reported) - 1} more)" if len(reported) > 1 else ""
    who, why = reported[0]
    return {"PodsCannotStart": ConditionValue("PodsCannotStart", True, why.partition(":")[0], f"{who}: {why}{others}")}


def _why_blocked(world: World, leaving: list[str]) -> str:
    """Return the DisruptionBlocked message.

    Until the replacement pod runs, the PodDisruptionBudget allows no further eviction.
    """
    node_id, why = world.unschedulable[0]
    waiting = ", ".join(str(each) for each, _ in world.unschedulable)
    reported = f" ({why})" if why else ""
    return f"brokers {waiting} have no node{reported}, so broker {node_id} blocks the drain of {', '.join(leaving)}"


def _scaling_limited(deferrals: Iterable[Deferral]) -> ConditionValue:
    for each in deferrals:
        if each.report.condition == SCALING_LIMITED:
            return ConditionValue(SCALING_LIMITED, True, each.report.condition_reason, each.reason)
    return ConditionValue(SCALING_LIMITED, False, "NotLimited")


def merged(
    reported: list[ConditionValue], before: list[dict[str, Any]], generation: int, stamp: str
) -> list[dict[str, Any]]:
    """Convert conditions to their status format. lastTransitionTime is kept as long as a condition's status is unchanged."""
    known = {each["type"]: each for each in before}
    found = []
    for each in reported:
        status = "True" if each.is_true else "False"
        old = known.get(each.type, {})
        since = old["lastTransitionTime"] if old.get("status") == status else stamp
        found.append(
            {
                "type": each.type,
                "status": status,
                "reason": each.reason,
                "message": each.message[: _LONG_MESSAGES.get(each.type, _MESSAGE_MAX)],
                "observedGeneration": generation,
                "lastTransitionTime": since,
            }
        )
    return found
