"""Authorization settings: whether ACLs are enforced, and the super users."""

from typing import Final

from automq_broker.kernel.errors import Refused
from automq_broker.settings.schema.fields import Group, boolean, text

_KNOWN: Final = ("StandardAuthorizer", "AclAuthorizer")
"""Kafka's built-in authorizers for KRaft and for ZooKeeper. Both apply the same rules."""


class AccessSettings(Group):
    """Authorization (ACL) settings."""

    authorizer_class_name: str = text(
        "authorizer.class.name",
        "",
        meaning=(
            "Set this to org.apache.kafka.metadata.authorizer.StandardAuthorizer to enforce ACLs, which you "
            "manage with `automq acl`."
        ),
        why="Empty by default, as in Kafka: every client that can connect and authenticate may do everything.",
    )
    super_users: str = text(
        "super.users",
        "",
        meaning="Principals that may do everything regardless of ACLs, separated by semicolons: User:admin;User:ops.",
        why="Empty by default. Without a super user, no client can create the first ACL.",
    )
    allow_everyone: bool = boolean(
        "allow.everyone.if.no.acl.found",
        False,
        meaning="Whether every client may access a resource that has no ACLs.",
        why="Off by default, so that a forgotten resource is not left open.",
    )

    @property
    def is_enforced(self) -> bool:
        """Whether ACLs are enforced. Raises Refused for an unsupported authorizer."""
        name = self.authorizer_class_name.strip()
        if name and name.rpartition(".")[2] not in _KNOWN:
            raise Refused(
                f"authorizer.class.name={name} cannot be honoured: Java classes cannot run here, and ignoring it would open "
                "the broker to everybody; allowed: org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            )
        return bool(name)

    @property
    def super_principals(self) -> frozenset[str]:
        """The super users. Raises Refused for an entry that is not TYPE:NAME."""
        found = frozenset(each.strip() for each in self.super_users.split(";") if each.strip())
        for each in sorted(found):
            if ":" not in each or ",User:" in each.replace(" ", ""):  # other commas are part of a certificate's DN
                raise Refused(f"super.users: {each!r} is not understood; allowed: User:NAME, with ; between several")
        return found
