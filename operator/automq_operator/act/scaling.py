"""Tells the brokers why the operator changes their number, so that the web console can show the reason.

The reason goes into the cluster's decision log.
"""

import asyncio
import logging
from typing import Final

from automq_broker.contract import admin

from automq_operator.act.context import StepContext
from automq_operator.broker_api import NoAnswerError, RefusedError

log = logging.getLogger("automq_operator.act.scaling")

_TIMEOUT_S: Final = 2.0


async def announce(before: int, after: int, reason: str, context: StepContext) -> None:
    """Send the reason once, to the lowest node id that responds, which a scale-in removes last.

    Failures are only logged.
    """
    request = admin.ScalingRequest(brokers_before=before, brokers_after=after, reason=reason)
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            await context.brokers.change(context.answering, admin.SCALING, admin.Decision, request)
    except (NoAnswerError, RefusedError, TimeoutError) as error:
        log.info("%s: could not report the reason for scaling to the brokers: %r", context.cluster.name, error)
