"""Kafka's ACL model and the authorizer that evaluates it. Source: StandardAuthorizerData of Kafka 4.4.

A decision takes the first case that applies:

1. A super user is allowed.
2. A matching DENY denies.
3. A matching ALLOW allows.
4. If no ACL of any principal covers the resource, the configured default applies.
5. Otherwise the operation is denied.

Every matching prefix counts, not only the longest.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from enum import IntEnum
from functools import lru_cache
from itertools import chain
from typing import Final, NamedTuple

from automq_broker.security.addresses import is_in_range, peer_address
from automq_broker.security.stored_changes import removed_and_added

ANONYMOUS: Final = "User:ANONYMOUS"
ANYBODY: Final = "User:*"
ANYWHERE: Final = "*"
EVERY: Final = "*"
"""The wildcard: a literal pattern with this name covers every resource of its kind."""

_DECISIONS_MAX: Final = 100_000
_NAME_MAX: Final = 249
"""The maximum length of a topic name. Decisions on longer names, which clients can invent, are not cached."""


class Operation(IntEnum):
    """An ACL operation, with Kafka's numeric code."""

    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14


ALL: Final = 2
"""The operation ALL, which occurs only in ACLs and matches every operation."""

OPERATION_MAX: Final = 15


class Kind(IntEnum):
    """An ACL resource type, with Kafka's numeric code."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


KIND_MAX: Final = 7

CLUSTER_NAME: Final = "kafka-cluster"

_O = Operation
OPERATIONS: Final = {
    Kind.TOPIC: (
        _O.READ, _O.WRITE, _O.CREATE, _O.DELETE, _O.ALTER, _O.DESCRIBE, _O.DESCRIBE_CONFIGS, _O.ALTER_CONFIGS,
    ),
    Kind.GROUP: (_O.READ, _O.DELETE, _O.DESCRIBE, _O.DESCRIBE_CONFIGS, _O.ALTER_CONFIGS),
    Kind.TRANSACTIONAL_ID: (_O.WRITE, _O.DESCRIBE),
    Kind.CLUSTER: (
        _O.CREATE, _O.ALTER, _O.DESCRIBE, _O.CLUSTER_ACTION, _O.DESCRIBE_CONFIGS, _O.ALTER_CONFIGS, _O.IDEMPOTENT_WRITE,
    ),
}  # fmt: skip
"""The operations that brokers check for these resource types."""


class Pattern(IntEnum):
    """An ACL pattern type: how the ACL's name matches resource names."""

    LITERAL = 3
    PREFIXED = 4


class Permission(IntEnum):
    """An ACL permission type: allow or deny."""

    DENY = 2
    ALLOW = 3


class Resource(NamedTuple):
    """A resource that ACLs protect, identified by type and name."""

    kind: Kind
    name: str


class Acl(NamedTuple):
    """One ACL. Its enums are plain integers, because a stored ACL may use types and operations of a later release."""

    kind: int
    name: str
    pattern: int
    principal: str
    host: str
    operation: int
    permission: int

    def text(self) -> str:
        """Return the ACL's key in the metadata. Equal ACLs always have the same key."""
        return json.dumps(self, ensure_ascii=False, separators=(",", ":"))

    def words(self) -> str:
        """Describe the ACL for the audit log, in the terms of `kafka-acls`."""
        operation = "ALL" if self.operation == ALL else _name(Operation, self.operation)
        resource = f"{_name(Pattern, self.pattern)} {_name(Kind, self.kind)} {self.name}"
        return f"{_name(Permission, self.permission)} {self.principal} from {self.host}: {operation} on {resource}"


def _name(names: type[IntEnum], number: int) -> str:
    return next((each.name for each in names if each == number), str(number))


_TYPES: Final = [int, str, int, str, str, int, int]
_JSON: Final = json.JSONDecoder()


def parse_acl(text: str) -> Acl:
    """Parse the result of `Acl.text`. Raises ValueError for an unreadable ACL, because skipping it could drop a DENY."""
    fields, end = _JSON.raw_decode(text)  # COST: half the time of json.loads
    if end != len(text) or not isinstance(fields, list) or list(map(type, fields)) != _TYPES:
        raise ValueError("an ACL has an unknown format")
    return Acl(*fields)


_IMPLIED_BY: Final[Mapping[int, set[int]]] = {
    Operation.DESCRIBE: {ALL, Operation.DESCRIBE, Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER},
    Operation.DESCRIBE_CONFIGS: {ALL, Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS},
}
"""For each operation, the operations whose ALLOW also allows it. A DENY has no such implications."""


_PatternKey = tuple[int, str, bool]
"""A resource pattern: the resource type, the name, and whether the name is a prefix."""

_ByPrincipal = dict[str, list[Acl]]


class AclIndex:
    """A collection of ACLs, indexed by resource pattern and by principal. Queries return new, unsorted lists."""

    def __init__(self, acls: Iterable[Acl] = ()) -> None:
        # Both tables share their lists, and neither keeps an empty entry.
        self._by_pattern: dict[_PatternKey, _ByPrincipal] = {}
        self._by_principal: dict[str, dict[_PatternKey, list[Acl]]] = {}
        # This has an entry for every resource type, even for one without prefixes.
        self._prefix_lengths: dict[int, Counter[int]] = defaultdict(Counter)
        for acl in acls:
            self.add(acl)

    def add(self, acl: Acl) -> None:
        """Add an ACL."""
        lengths, is_prefix = self._prefix_lengths[acl.kind], acl.pattern != Pattern.LITERAL
        key = acl.kind, acl.name, is_prefix
        acls = self._by_pattern.setdefault(key, {}).setdefault(acl.principal, [])
        self._by_principal.setdefault(acl.principal, {})[key] = acls
        acls.append(acl)
        if is_prefix:
            lengths[len(acl.name)] += 1

    def remove(self, acl: Acl) -> None:
        """Remove an ACL that was added before."""
        lengths, is_prefix = self._prefix_lengths[acl.kind], acl.pattern != Pattern.LITERAL
        key = acl.kind, acl.name, is_prefix
        principals, patterns = self._by_pattern[key], self._by_principal[acl.principal]
        patterns[key].remove(acl)
        if not patterns[key]:
            del principals[acl.principal], patterns[key]
        if not principals:
            del self._by_pattern[key]
        if not patterns:
            del self._by_principal[acl.principal]
        if is_prefix:
            lengths[len(acl.name)] -= 1
            if not lengths[len(acl.name)]:
                del lengths[len(acl.name)]

    def covering(self, resource: tuple[int, str]) -> list[_ByPrincipal]:
        """Return the ACLs of each pattern that covers a resource, by principal. They are valid until the next change.

        COST: one lookup for each distinct prefix length.
        """
        kind, name = resource
        keys = [(kind, name[:length], True) for length in self._prefix_lengths.get(kind, ()) if length <= len(name)]
        keys += {(kind, name, False), (kind, EVERY, False)}
        return list(filter(None, map(self._by_pattern.get, keys)))

    def of_principal(self, principal: str) -> list[Acl]:
        """Return the ACLs that name exactly this principal."""
        return list(chain.from_iterable(self._by_principal.get(principal, {}).values()))

    def find(self, name: str | None, principal: str | None, *, includes_covering: bool = False) -> list[Acl]:
        """Return the ACLs with this resource name and principal, where None matches any.

        `includes_covering` adds the wildcards and prefixes that cover the name.
        """
        patterns: Iterable[_ByPrincipal]
        if name is None:
            if principal is not None:
                return self.of_principal(principal)
            patterns = self._by_pattern.values()
        elif includes_covering:
            patterns = [each for kind in self._prefix_lengths for each in self.covering((kind, name))]
        else:
            keys = [(kind, name, is_prefix) for kind in self._prefix_lengths for is_prefix in (False, True)]
            patterns = filter(None, map(self._by_pattern.get, keys))
        if principal is None:
            return list(chain.from_iterable(chain.from_iterable(map(dict.values, patterns))))
        return [acl for each in patterns for acl in each.get(principal, ())]


class AclAuthorizer:
    """Authorizes operations against the currently stored ACLs. Decisions are cached until the ACLs change.

    SAFETY: every call checks whether the stored ACLs have changed, so no decision depends on a notification.
    """

    def __init__(
        self, stored: Callable[[], Mapping[str, str]], super_users: frozenset[str], *, allows_by_default: bool
    ) -> None:
        """`stored` must return a new mapping whenever the ACLs have changed, and leave the old one unchanged.

        `allows_by_default` applies to resources that no ACL covers.
        """
        self._stored = stored
        self._super_users = super_users
        self._allows_by_default = allows_by_default
        self._seen: Mapping[str, str] = {}
        self._index = AclIndex()
        self._unreadable: set[str] = set()
        self._decisions_by_kind: dict[tuple[str, str, int, Kind], bool] = {}
        self._decisions: dict[tuple[str, str, int, Resource], bool] = {}

    def allows(self, principal: str, host: str, operation: Operation, resource: Resource) -> bool:
        """Whether the principal, connecting from `host`, may perform the operation on the resource."""
        if self._stored() is not self._seen:
            self.refresh()
        requested = (principal, host, operation, resource)
        decision = self._decisions.get(requested)
        if decision is None:
            decision = self._decide(principal, host, operation, resource)
            if len(resource.name) <= _NAME_MAX:
                if len(self._decisions) >= _DECISIONS_MAX:
                    self._decisions.clear()
                self._decisions[requested] = decision
        return decision

    def allows_any(self, principal: str, host: str, operation: Operation, kind: Kind) -> bool:
        """Whether the principal may perform the operation on at least one possible resource of this kind (KIP-679).

        That is the case if some ALLOW pattern is not completely covered by a DENY pattern.
        """
        # Kafka's placeholder name for any resource
        if self.allows(principal, host, operation, Resource(kind, "hardcode")):
            return True
        requested = (principal, host, operation, kind)
        if requested not in self._decisions_by_kind:
            if len(self._decisions_by_kind) >= _DECISIONS_MAX:
                self._decisions_by_kind.clear()
            self._decisions_by_kind[requested] = not self._unreadable and self._decide_any(*requested)
        return self._decisions_by_kind[requested]

    def is_super_user(self, principal: str) -> bool:
        """Whether the principal is exempt from all ACLs."""
        return principal in self._super_users

    def acls(self) -> AclIndex:
        """Return the current ACLs. Raises ValueError if one of them is unreadable."""
        self.refresh()
        if self._unreadable:
            raise ValueError("an ACL has an unknown format")
        return self._index

    def refresh(self) -> None:
        """Apply the ACLs that were added or removed since the last call. This is atomic, like their commit."""
        stored = self._stored()
        if stored is self._seen:
            return
        removed, added = removed_and_added(self._seen, stored)
        for text in removed:
            if text in self._unreadable:
                self._unreadable.remove(text)
            else:
                self._index.remove(parse_acl(text))
        for text in added:
            try:
                self._index.add(parse_acl(text))
            except ValueError:
                self._unreadable.add(text)
        self._decisions.clear()
        self._decisions_by_kind.clear()
        self._seen = stored

    def _decide_any(self, principal: str, host: str, operation: Operation, kind: Kind) -> bool:
        named = self._index.of_principal(principal) + self._index.of_principal(ANYBODY)
        own = [
            acl
            for acl in named
            if acl.kind == kind and acl.operation in (ALL, operation) and applies_to_host(acl, host)
        ]
        denied = {(acl.pattern, acl.name) for acl in own if acl.permission == Permission.DENY}
        if (Pattern.LITERAL, EVERY) in denied:
            return False
        return any(not _is_covered(acl, denied) for acl in own if acl.permission == Permission.ALLOW)

    def _decide(self, principal: str, host: str, operation: Operation, resource: Resource) -> bool:
        if principal in self._super_users:
            return True
        if self._unreadable:  # an unreadable ACL of a later release may be a DENY
            return False
        covering = self._index.covering(resource)
        if not covering:
            return self._allows_by_default
        is_allowed = False
        for pattern in covering:
            for acl in (*pattern.get(principal, ()), *pattern.get(ANYBODY, ())):
                if applies_to_operation(acl, operation) and applies_to_host(acl, host):
                    if acl.permission == Permission.ALLOW:
                        is_allowed = True
                    elif acl.permission == Permission.DENY:
                        return False
        return is_allowed


_cached_peer_address: Final = lru_cache(maxsize=4096)(peer_address)
_cached_is_in_range: Final = lru_cache(maxsize=4096)(is_in_range)


def applies_to_operation(acl: Acl, operation: int) -> bool:
    """Whether an ACL allows or denies an operation, also by implication."""
    if acl.operation in (ALL, operation):
        return True
    return acl.permission == Permission.ALLOW and acl.operation in _IMPLIED_BY.get(operation, ())


def applies_to_host(acl: Acl, host: str) -> bool:
    """Whether an ACL applies to a client's host. Kafka writes IPv6 addresses in full, so they are normalised."""
    if "/" in acl.host:
        return _cached_is_in_range(host, acl.host)
    return acl.host in (host, ANYWHERE) or (":" in acl.host and _cached_peer_address(acl.host) == host)


def _is_covered(acl: Acl, denied: set[tuple[int, str]]) -> bool:
    """Whether a DENY pattern covers everything that this ACL allows."""
    if acl.pattern == Pattern.LITERAL and acl.name == EVERY:
        return False
    is_same = acl.pattern == Pattern.LITERAL and (Pattern.LITERAL, acl.name) in denied
    return is_same or any((Pattern.PREFIXED, acl.name[:end]) in denied for end in range(1, len(acl.name) + 1))
