"""The operator's main loop, which repeatedly observes a cluster, decides on actions and carries them out.

Each pass has five phases: observe, plan, store state, act and report.

It is level-triggered: each pass observes again.

ORDER: a plan's state is durable before its first step is tried. A failed step does not stop the loop: the next
reconcile observes the cluster again and makes a new plan.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from automq_operator.decide.model import Plan, Policy
from automq_operator.decide.plan import plan
from automq_operator.persisted_state import Memory
from automq_operator.steps import Step, StepFailure
from automq_operator.world import World


class StepFailedError(Exception):
    """Raised when an action of a reconcile, such as starting a broker, cannot be carried out.

    The message says why. The step is retried only if the next plan contains it.
    """

    def __init__(self, message: str, *, reason: str = "StepFailed") -> None:
        super().__init__(message)
        self.failure = StepFailure(reason, message)


class Platform(Protocol):
    """The interface through which the reconcile loop observes and controls brokers, on Kubernetes or as local processes."""

    async def observe(self) -> World:
        """Return the current state of the cluster, with the stored state. An unresponsive broker is not an error."""

    async def remember(self, memory: Memory) -> None:
        """Store this state durably for later reconciles and operators.

        On failure, raise or refuse the steps that need it.
        """

    async def act(self, step: Step) -> None:
        """Carry out one step. Raises StepFailedError."""


class Reporter(Protocol):
    """The interface that receives the decisions and the outcome of each reconcile, to report them to users."""

    def decided(self, world: World, planned: Plan) -> None:
        """Report a plan before its steps run, because a step may take a while."""

    def reconciled(self, world: World, planned: Plan, failures: dict[Step, StepFailure]) -> None:
        """Report the outcome of a finished reconcile."""


async def reconcile(platform: Platform, reporter: Reporter, policy: Policy, now: Callable[[], float]) -> Plan:
    """Observe once, make a plan, and try each of its steps once. Return the plan."""
    world = await platform.observe()
    planned = plan(world, now(), policy)
    if planned.memory != world.memory:
        await platform.remember(planned.memory)
    reporter.decided(world, planned)
    failures: dict[Step, StepFailure] = {}
    for step in planned.steps:
        try:
            await platform.act(step)
        except StepFailedError as error:
            failures[step] = error.failure
    reporter.reconciled(world, planned, failures)
    return planned


async def run(
    platform: Platform,
    reporter: Reporter,
    policy: Policy,
    *,
    now: Callable[[], float],
    wake: asyncio.Event,
    interval_s: float,
    failed: Callable[[Exception], None],
) -> None:
    """Reconcile every `interval_s` and whenever `wake` is set, until cancelled.

    `failed` receives each reconcile's error.
    """
    while True:
        wake.clear()
        try:
            await reconcile(platform, reporter, policy, now)
        except Exception as error:  # noqa: BLE001
            # This is the loop's only supervisor. An error must not end the process that manages the brokers, and them
            # with it.
            failed(error)
        try:
            async with asyncio.timeout(interval_s):
                await wake.wait()
        except TimeoutError:
            continue
