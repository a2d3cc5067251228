"""Finds ACLs that Kafka's protocol accepts although they match nothing. The console and `automq acl` refuse them."""

import re
from typing import Final

from automq_broker.security.acls import ANYWHERE, EVERY, Kind, Pattern
from automq_broker.security.addresses import address_range, peer_address

_NOT_IN_TOPIC_NAMES: Final = re.compile(r"[^A-Za-z0-9._-]")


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
