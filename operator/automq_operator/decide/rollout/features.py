"""Decides to raise Kafka feature levels, such as `transaction.version`, once a rolling upgrade has finished.

From then on a downgrade to an earlier release is impossible.
"""

from automq_broker.contract import durability

from automq_operator.decide.model import Plan
from automq_operator.steps import RaiseFeatures
from automq_operator.world import World


def plan_features(world: World, busy: str | None) -> Plan:
    """Plan one step for all levels once every desired broker has the desired revision. The brokers verify support again."""
    instances = [world.instance(slot.node_id) for slot in world.slots]
    is_rolled_out = all(each is not None and world.is_desired_revision(each.revision) for each in instances)
    if busy or not is_rolled_out or not world.features_due or _would_expose_copies(world):
        return Plan()
    levels = ", ".join(f"{name}={level}" for name, level in world.features_due)
    reason = f"every broker knows {levels}; this turns on {', '.join(world.features_off)}"
    return Plan(steps=(RaiseFeatures(levels=world.features_due, reason=reason),))


def _would_expose_copies(world: World) -> bool:
    """Whether the levels would start second copies while TLS between brokers is still being turned on."""
    wants_copies = dict(world.features_due).get(durability.FEATURE, 0) >= durability.COPY_LEVEL
    has_copies = world.durability is not None and world.durability.has_copies
    return world.is_internal_tls_off and wants_copies and not has_copies
