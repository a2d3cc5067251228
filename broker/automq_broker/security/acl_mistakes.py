"""Finds ACLs and quotas that Kafka's protocol accepts although they match nothing. The console and the commands refuse them."""

import re
from typing import Final

from automq_broker.contract.user_names import PRINCIPAL_PREFIX, mistake_in_user_name
from automq_broker.security.acls import ANYBODY, ANYWHERE, EVERY, Kind, Pattern
from automq_broker.security.addresses import address_range, peer_address
from automq_broker.security.quotas import CLIENT_ID, USER

_NOT_IN_TOPIC_NAMES: Final = re.compile(r"[^A-Za-z0-9._-]")
_MEANT_AS_DEFAULT: Final = ("*", "<default>", "(default)")


def mistake_in(kind: int, name: str, pattern: int, host: str) -> str | None:
    """Return why such an ACL would not apply as its author expects, and what to write instead. None if it would."""
    if host != ANYWHERE and peer_address(host) is None and address_range(host) is None:
        return (
            f"The host {host!r} matches no client. Give an IP address, a range such as 10.0.0.0/8, or * for all hosts."
        )
    if name == EVERY:
        return (
            "The prefix * matches no name. For all names, use the literal name *."
            if pattern == Pattern.PREFIXED
            else None
        )
    if name.endswith(EVERY):
        return f"A * in a name is not a wildcard. Use the prefix {name.rstrip(EVERY)!r} instead of {name!r}."
    if kind == Kind.TOPIC and (wrong := _NOT_IN_TOPIC_NAMES.search(name)):
        return f"No topic has the name {name!r}, because it contains {wrong[0]!r}. Use one prefix or one whole name."
    return None


def mistake_in_principal(principal: str) -> str | None:
    """Return why an ACL with this principal would apply to no client, and what to write instead. None if it may apply."""
    if principal == ANYBODY:
        return None
    if principal == PRINCIPAL_PREFIX or not principal.startswith(PRINCIPAL_PREFIX):
        return f"The principal {principal!r} matches no client; write User:NAME."
    return mistake_in_user_name(principal.removeprefix(PRINCIPAL_PREFIX))


def mistake_in_quota_name(kind: str, name: str) -> str | None:
    """Return why a quota for this name would limit no client, and what to do instead. None if it may limit one."""
    if name in _MEANT_AS_DEFAULT:
        return f"In a quota, {name!r} is an ordinary name. To limit every {kind}, set the default quota."
    if kind == USER:
        return mistake_in_user_name(name)
    if kind == CLIENT_ID and EVERY in name:
        return f"The * in the client id {name!r} is not a wildcard. Name each client id separately."
    return None
