"""The resources of the config APIs that stand for something else, by the prefix of their topic name.

Kafka has no API for a trash or an undo, but every admin client can send config requests, with every kind of login. Such a
resource must be alone in its request. Each has its definition in `contract`.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeVar

from automq_broker.contract import durability_report
from automq_broker.contract import resets_resource as resets
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.hold_resource import PREFIX as HOLD_PREFIX
from automq_broker.contract.lag_resource import PREFIX as LAG_PREFIX
from automq_broker.contract.removed_resource import PREFIX as REMOVED_PREFIX
from automq_broker.contract.rewind_resource import PREFIX as REWIND_PREFIX
from automq_broker.contract.tables import GAPS_PREFIX
from automq_broker.contract.trash_resource import PREFIX as TRASH_PREFIX
from automq_broker.handlers.configs import (
    durability_entries,
    gaps_resource,
    hold_resource,
    lag_resource,
    removed_resource,
    resets_resource,
    rewind_resource,
    trash_resource,
)
from automq_broker.handlers.context import RequestContext
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest

T = TypeVar("T")

Entries = Callable[[str, RequestContext], Awaitable[list[ConfigRow]]]
Action = Callable[[IncrementalAlterConfigsRequest, RequestContext], Awaitable[None]]

DESCRIBED: Final[Mapping[str, Entries]] = {
    HOLD_PREFIX: hold_resource.entries,
    GAPS_PREFIX: gaps_resource.entries,
    durability_report.PREFIX: durability_entries.entries,
    LAG_PREFIX: lag_resource.entries,
    REMOVED_PREFIX: removed_resource.entries,
    resets.PREFIX: resets_resource.entries,
    resets.DELETED_PREFIX: resets_resource.deleted_groups,
    resets.JUMPS_PREFIX: resets_resource.jumps,
    REWIND_PREFIX: rewind_resource.entries,
}
"""For DescribeConfigs. It lists the trash itself, which needs no wait."""

ALTERED: Final[Mapping[str, Action]] = {
    TRASH_PREFIX: trash_resource.act,
    HOLD_PREFIX: hold_resource.act,
    REMOVED_PREFIX: removed_resource.act,
    resets.PREFIX: resets_resource.act,
    REWIND_PREFIX: rewind_resource.act,
}
"""For IncrementalAlterConfigs."""


def find(table: Mapping[str, T], request: Any) -> T | None:
    """Return the function for a request's only resource, or None if the request is an ordinary one."""
    return next((each for prefix, each in table.items() if trash_resource.is_only_for(prefix, request)), None)
