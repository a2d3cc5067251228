"""Dispatches each action that a reconcile has decided on to the code that makes its Kubernetes or admin API call.

A failed step raises loop.StepFailedError.
"""

from typing import assert_never

from automq_broker.contract import admin
from automq_broker.contract.admin import restore, topic_policies
from automq_broker.contract.restore import Hold

from automq_operator import broker_api
from automq_operator.act import brokers, objects, pods, scaling, silent_hosts
from automq_operator.act.context import StepContext
from automq_operator.broker_api import NoAnswerError, RefusedError
from automq_operator.kube import KubeError
from automq_operator.loop import StepFailedError
from automq_operator.steps import (
    ApplyObject,
    ConfirmDrained,
    CreateAdopter,
    DeleteAdopter,
    DeleteObject,
    DeleteVolume,
    DrainBroker,
    ForceDetach,
    ForgetBroker,
    GrantRescue,
    LetGo,
    RaiseFeatures,
    ReleaseHolds,
    ReleaseVolume,
    RetireBroker,
    ScaleTo,
    SetConfigs,
    SetTopicPolicies,
    StartBroker,
    Step,
    StopBroker,
    UncordonBroker,
)


async def carry_out(step: Step, context: StepContext) -> None:
    """Carry out one step; see loop.Platform.act."""
    try:
        await _carry_out(step, context)
    except (KubeError, NoAnswerError, RefusedError) as error:
        raise StepFailedError(f"{error.reason}: {error}", reason=error.reason) from error


async def _carry_out(step: Step, context: StepContext) -> None:
    match step:
        case ApplyObject() | DeleteObject() | DeleteVolume() | LetGo():
            await objects.carry_out(step, context)
        case CreateAdopter():
            await pods.create_adopter(step, context)
        case DeleteAdopter():
            await pods.delete_adopter(step, context)
        case ReleaseVolume():
            await pods.release_volume(step, context)
        case ForceDetach():
            await silent_hosts.force_detach(step, context)
        case StartBroker() | StopBroker():
            await brokers.carry_out(step, context)
        case ScaleTo():
            # The desired count was persisted before this step, and the next reconcile applies it.
            before = len(context.world.slots)
            others = before - len(context.world.of_pool(step.pool).slots)
            await scaling.announce(before, others + step.count, step.reason, context)
        case GrantRescue() | RetireBroker() | ConfirmDrained():
            await _take_over(step, context)
        case (
            DrainBroker()
            | UncordonBroker()
            | ForgetBroker()
            | SetConfigs()
            | SetTopicPolicies()
            | ReleaseHolds()
            | RaiseFeatures()
        ):
            await _call_admin_api(step, context)
        case _:
            assert_never(step)


async def _take_over(step: GrantRescue | RetireBroker | ConfirmDrained, context: StepContext) -> None:
    """Begin or end a takeover at the controller."""
    key = step.key
    if isinstance(step, ConfirmDrained):
        done = admin.AdoptDoneRequest(node_id=key.node_id, broker_epoch=step.granted_epoch)
        await context.brokers.change(context.answering, admin.ADOPT_DONE, admin.Done, done)
        return
    if isinstance(step, GrantRescue):
        await pods.verify_still_dead(step, context)
    request = admin.RescueRequest(node_id=key.node_id, broker_epoch=key.broker_epoch, rescue=key.takeover)
    await context.brokers.change(context.answering, admin.RESCUE, admin.RescueGranted, request)


async def _call_admin_api(
    step: DrainBroker | UncordonBroker | ForgetBroker | SetConfigs | SetTopicPolicies | ReleaseHolds | RaiseFeatures,
    context: StepContext,
) -> None:
    match step:
        case DrainBroker():
            await broker_api.drain(context.brokers, context.answering, step.node_id, is_permanent=step.is_permanent)
        case UncordonBroker():
            await broker_api.uncordon(context.brokers, context.answering, step.node_id)
        case ForgetBroker():
            request = admin.ForgetRequest(node_id=step.node_id)
            await context.brokers.change(context.answering, admin.FORGET, admin.Forgotten, request)
        case SetConfigs():
            configs = admin.ConfigsRequest(set=dict(step.upserts), unset=step.deletes, managed=step.managed)
            await context.brokers.change(context.answering, admin.CONFIGS, admin.Configs, configs)
        case SetTopicPolicies():
            wanted = tuple(
                topic_policies.WantedTopicPolicy(**each.model_dump(exclude_none=True)) for each in step.policies
            )
            policies = topic_policies.TopicPoliciesRequest(owner=topic_policies.OPERATOR, set=wanted, is_complete=True)
            await context.brokers.change(
                context.answering, admin.APPLY_TOPIC_POLICIES, topic_policies.TopicPoliciesChanged, policies
            )
        case ReleaseHolds():
            holds = restore.ReleaseClusterHoldsRequest(holds=tuple(map(Hold, step.holds)))
            await context.brokers.change(context.answering, admin.RELEASE_CLUSTER_HOLDS, restore.ClusterHolds, holds)
        case RaiseFeatures():
            levels = admin.FeaturesRequest(levels=dict(step.levels))
            await context.brokers.change(context.answering, admin.FEATURES, admin.Features, levels)
