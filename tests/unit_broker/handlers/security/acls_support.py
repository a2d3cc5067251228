"""ACL constants, an ACL builder and a request context with an authorizer."""

from typing import Any

from automq_broker.assembly.security import build_authorizer
from automq_broker.handlers.context import RequestContext
from automq_broker.settings import from_assignments, load_settings
from automq_broker.wire.apis.k30_create_acls import AclCreation
from fakes.engine.engine_world import Life
from fakes.engine.handler_context import context_of

ANY, MATCH, LITERAL, PREFIXED, TOPIC, GROUP, CLUSTER, READ, DENY, ALLOW = 1, 2, 3, 4, 2, 3, 4, 3, 2, 3
KAFKAS = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"


def guarded(life: Life, metadata: Any = None) -> RequestContext:
    """Return the context of a principal that may do everything, at a broker with an authorizer."""
    context = context_of(life)
    settings = load_settings(flags=from_assignments([KAFKAS, "super.users=User:ops;User:ANONYMOUS"]))
    context.services.metadata = metadata or life.control
    context.services.authorizer = build_authorizer(settings, context.services.metadata)
    return context


def rule(name: str = "orders-", **fields: Any) -> AclCreation:
    """`kafka-acls --add --allow-principal User:ann --operation Read --topic orders- --resource-pattern-type prefixed`."""
    given = {"resource_type": TOPIC, "resource_pattern_type": PREFIXED, "principal": "User:ann", "host": "*"}
    return AclCreation(resource_name=name, **{**given, "operation": READ, "permission_type": ALLOW, **fields})
