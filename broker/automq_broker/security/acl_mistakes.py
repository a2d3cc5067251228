"""Finds ACLs that Kafka's protocol accepts although they match nothing. The console and `automq acl` refuse them."""

from automq_broker.security.acls import ANYWHERE, EVERY, Kind, Pattern
from automq_broker.security.addresses import address_range, peer_address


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
    if kind == Kind.TOPIC and EVERY in name:
        return f"No topic has the name {name!r}, because a * in a name is not a wildcard. Use a prefix or a whole name."
    return None
