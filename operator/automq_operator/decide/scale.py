"""Scaling by network watermark: more brokers above the high mark soon, fewer below the low mark late.

Utilisation is a mean of ratios (each broker's larger direction over its own baseline), so mixed machines count right. It
is looked at only when a whole window was seen, and never while anything recovers, rolls, drains or moves: then figures
tell of the disturbance.
"""

from dataclasses import replace
from math import ceil

from automq_operator.decide.drain import why_leaving
from automq_operator.decide.values import Deferral, Plan, ScalePolicy
from automq_operator.decide.waits import elapsed
from automq_operator.memory import Memory, Scaling
from automq_operator.steps import ScaleTo
from automq_operator.world import Status, World

_SUBJECT = "scaling"
_GAP_MAX_S = 120.0


def plan_scale(world: World, memory: Memory, now: float, policy: ScalePolicy | None, busy: str | None) -> Plan:
    """At most one change of the number of brokers; who asks for too many or too few is told of first."""
    # Bounds change the number too, and the watermark goes on from there: its own last one may be far from what the load needs.
    desired = len(world.slots) if policy else None
    if policy is None or policy.maximum <= policy.minimum:
        plan = Plan(memory=replace(memory, scaling=Scaling(desired=desired, changed_at=memory.scaling.changed_at)))
    else:
        memory = replace(memory, scaling=replace(memory.scaling, desired=desired))
        plan = _by_watermark(world, memory, now, policy, busy)
    if not world.refused:
        return plan
    refused = Deferral(subject=_SUBJECT, gate="bounds", reason=world.refused)
    return replace(plan, deferrals=(refused, *plan.deferrals))


def _by_watermark(world: World, memory: Memory, now: float, policy: ScalePolicy, busy: str | None) -> Plan:
    """Samples are remembered even when nothing may change."""
    active = _sharing(world, memory)
    sample, lack = _sample(world, active, now, policy)
    # A disturbance ends the window: what follows it must be seen whole. So does another number of brokers that share the load.
    is_over = busy or memory.scaling.shared_by not in (None, len(active))
    kept = () if is_over else _within(memory.scaling.samples, now, max(policy.window_s, policy.in_window_s))
    samples = kept if sample is None else (*kept, (now, sample))
    scaling = replace(memory.scaling, samples=samples, shared_by=len(active))
    plan = Plan(memory=replace(memory, scaling=scaling))
    why_not = busy or lack
    if why_not:
        return replace(plan, deferrals=(Deferral(subject=_SUBJECT, gate="busy", reason=why_not),))
    return _decide(world, scaling, now, policy, plan)


def _sharing(world: World, memory: Memory) -> set[int]:
    """All ACTIVE brokers that are wanted and were not emptied."""
    active = {each.node_id for each in world.brokers if each.status is Status.ACTIVE and world.is_wanted(each.node_id)}
    return active - _emptied(world, memory)


def _sample(world: World, active: set[int], now: float, policy: ScalePolicy) -> tuple[float | None, str | None]:
    """The mean utilisation of these brokers, or why there is none."""
    loads = [each for each in world.loads if each.node_id in active]
    fresh = [each for each in loads if elapsed(each.measured_at, now) <= policy.stale_s]
    if not active or len(fresh) < len(active):
        return None, f"fresh figures of {len(active) - len(fresh)} brokers are missing"
    if any(each.baseline <= 0 for each in fresh):
        return None, "the network baseline of a broker is not known"
    mean = sum(each.utilisation for each in fresh) / len(fresh)
    # What is held back is not idle: fewer brokers would have less room in their logs, and look more idle still.
    least = (policy.high + policy.low) / 2 if any(each.is_held_back for each in fresh) else 0.0
    return max(mean, least), None


def _emptied(world: World, memory: Memory) -> set[int]:
    """Brokers that the operator drains, and those that people have drained: they take no load."""
    return {
        *memory.drains,
        *(each.node_id for each in world.brokers if each.is_cordoned and not each.partitions_assigned),
    }


def _within(samples: tuple[tuple[float, float], ...], now: float, window_s: float) -> tuple[tuple[float, float], ...]:
    """Those of the window, and the one before it: it shows that the window was seen from its beginning.

    A new window begins after the clock was set back, and after a gap, as when the resource was paused: else the first sample
    after it would count for the whole window.
    """
    if samples and not 0 <= now - samples[-1][0] <= _GAP_MAX_S:
        return ()
    begin = sum(at <= now - window_s for at, _ in samples)
    return samples[max(begin - 1, 0) :]


def _mean(scaling: Scaling, now: float, window_s: float) -> float | None:
    """Mean over the window; None until the whole window was seen."""
    samples = scaling.samples
    if not samples or samples[0][0] > now - window_s + window_s / 10:
        return None
    within = [value for at, value in samples if at > now - window_s]
    return sum(within) / len(within) if within else None


def _decide(world: World, scaling: Scaling, now: float, policy: ScalePolicy, plan: Plan) -> Plan:
    count = len(world.slots)
    since_s = elapsed(scaling.changed_at, now) if scaling.changed_at is not None else float("inf")
    mean = _mean(scaling, now, policy.window_s)
    if mean is None:
        return _defer(plan, "window", f"utilisation was not seen for {policy.window_s:.0f} s yet")
    if mean > policy.high:
        return _scale_out(world, mean, count, since_s, policy, plan, scaling, now)
    longest = _mean(scaling, now, policy.in_window_s)
    if longest is not None and longest < policy.low and mean < policy.low:
        if leaving := why_leaving(world, plan.memory):
            return _defer(plan, "busy", leaving)
        return _scale_in(world, longest, count, since_s, policy, plan, scaling, now)
    return plan


def _scale_out(
    world: World, mean: float, count: int, since_s: float, policy: ScalePolicy, plan: Plan, scaling: Scaling, now: float
) -> Plan:
    seen = f"utilisation {mean:.0%} is above {policy.high:.0%}"
    target = (policy.high + policy.low) / 2
    waiting = _waiting(world)
    empty = sum(map(world.is_wanted, _emptied(world, plan.memory) | waiting))
    wanted = min(empty + ceil((count - empty) * mean / target), count + policy.out_step, policy.maximum)
    usable = min(wanted, max(world.partitions, count))
    if world.unaddressed:
        return _defer(plan, "limit", f"{seen}, but new brokers wait for {world.waits}")
    if _is_in_every_zone(world, waiting - _failing_alone(world, plan.memory)):
        return _defer(plan, "limit", f"{seen}, but {_why_waiting(world, waiting)}")
    if usable <= count:
        limit = (
            f"{policy.maximum} brokers are the most"
            if wanted <= count
            else f"{world.partitions} partitions use no more"
        )
        return _defer(plan, "limit", f"{seen}, but {limit}")
    if since_s < policy.out_pause_s:
        return _defer(plan, "pause", f"{seen}, but the last change was {since_s:.0f} s ago")
    return _change(
        plan, scaling, now, ScaleTo(count=usable, reason=f"{seen}; {usable} brokers bring it near {target:.0%}")
    )


def _waiting(world: World) -> set[int]:
    """Brokers that take no load, maybe for long: they have no machine, or have one and do not serve yet."""
    started = {each.node_id for each in world.brokers if each.status is Status.ACTIVE}
    return {*dict(world.unplaced), *(slot.node_id for slot in world.slots if slot.node_id not in started)}


def _failing_alone(world: World, memory: Memory) -> set[int]:
    """One that has a machine and does not start again is no sign that new ones would not; a second one is."""
    failing = {each.key.node_id for each in memory.recoveries if not each.is_done} - dict(world.unplaced).keys()
    return failing if len(failing) == 1 else set()


def _why_waiting(world: World, waiting: set[int]) -> str:
    if world.unplaced:
        return f"there is no machine for broker {world.unplaced[0][0]} yet"
    return f"broker {min(waiting)} has not started yet"


def _is_in_every_zone(world: World, waiting: set[int]) -> bool:
    """Whether each zone has one of them. New brokers go to the zones in turn, so some run if any zone lets them."""
    full = {each.zone for each in (*world.slots, *world.places) if each.node_id in waiting}
    return bool(waiting) and all(slot.zone in full for slot in world.slots)


def _scale_in(
    world: World, mean: float, count: int, since_s: float, policy: ScalePolicy, plan: Plan, scaling: Scaling, now: float
) -> Plan:
    seen = f"utilisation {mean:.0%} is below {policy.low:.0%}"
    if count <= policy.minimum:
        return plan
    after = _with_one_less(world, plan.memory, mean)
    if after is None:
        return _defer(plan, "simulation", f"{seen}, but only one broker serves")
    if [each.node_id for each in world.instances if each.is_working] == [world.first_to_go]:
        return _defer(plan, "simulation", f"{seen}, but broker {world.first_to_go} is the only one that is ready")
    if after >= policy.high * policy.in_margin:
        return _defer(plan, "simulation", f"{seen}, but {count - 1} brokers would be at {after:.0%}")
    if since_s < policy.in_pause_s:
        return _defer(plan, "pause", f"{seen}, but the last change was {since_s:.0f} s ago")
    return _change(
        plan, scaling, now, ScaleTo(count=count - 1, reason=f"{seen}; {count - 1} brokers will be at {after:.0%}")
    )


def _with_one_less(world: World, memory: Memory, mean: float) -> float | None:
    """Utilisation once the next broker to go is gone; None if no other is there to take its load."""
    idle = _emptied(world, memory) | _waiting(world)
    if world.first_to_go in idle:
        return mean
    serving = sum(slot.node_id not in idle for slot in world.slots)
    return mean * serving / (serving - 1) if serving > 1 else None


def _change(plan: Plan, scaling: Scaling, now: float, step: ScaleTo) -> Plan:
    changed = replace(scaling, samples=(), desired=step.count, changed_at=now)
    return replace(plan, steps=(step,), memory=replace(plan.memory, scaling=changed))


def _defer(plan: Plan, gate: str, reason: str) -> Plan:
    return replace(plan, deferrals=(Deferral(subject=_SUBJECT, gate=gate, reason=reason),))


__all__ = ["plan_scale"]
