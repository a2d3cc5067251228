"""Admin API models by which an operator tells the web console which brokers could fail over unattended."""

from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer, NodeIdField, Question

GAPS_MAX: Final = 64
GAP_MESSAGE_MAX: Final = 600
REPORT_KEPT_S: Final = 180
"""Seconds for which a broker keeps a report. The sender must repeat it sooner."""


class FailoverGap(Question):
    """Something that an unattended failover needs, and the brokers that lack it."""

    node_ids: list[NodeIdField] = Field(min_length=1)
    message: str = Field(max_length=GAP_MESSAGE_MAX, description="What is missing, and how to provide it.")


class FailoverReadinessRequest(Question):
    """A report of which brokers could fail over without a person, for the web console. It changes no decision.

    It replaces the previous report. The broker keeps it in memory, and the consoles of all brokers show it.
    """

    ready: list[NodeIdField] = Field(description="The brokers that could fail over unattended.")
    gaps: list[FailoverGap] = Field(max_length=GAPS_MAX, description="What the other brokers lack.")


class FailoverReadinessNoted(Answer):
    """The response to a report of failover readiness."""

    kept_seconds: int = Field(description="Seconds after which the broker drops the report, unless it is repeated.")
