"""Users as a whole, with what they may do and use: for programs that keep them in a declared state."""

from typing import Annotated, Literal

from pydantic import Field

from automq_broker.contract.admin.values import Answer, IterationsField, Question

USERS_MAX = 100
RULES_MAX = 200

OwnerField = Annotated[
    str,
    Field(pattern=r"^[a-zA-Z0-9-]{1,64}$", description="Whose user it is: a unique name, such as a uid."),
]
NameField = Annotated[
    str, Field(min_length=1, max_length=249, description="As in `User:NAME`; CN=NAME for a certificate.")
]
Base64Field = Annotated[
    str,
    Field(
        min_length=4,
        max_length=172,
        pattern=r"^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{4}|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)$",
        repr=False,
    ),
]


class Credential(Question):
    """What proves a password: enough to check it, too little to log in with (RFC 5802). The password stays with its maker."""

    mechanism: Literal["SCRAM-SHA-256", "SCRAM-SHA-512"] = "SCRAM-SHA-512"
    iterations: IterationsField = 4096
    salt: Base64Field
    stored_key: Base64Field
    server_key: Base64Field


class Rule(Question):
    """Something that the user may do, or may not."""

    kind: Literal["topic", "group", "cluster", "transactional_id"]
    name: str = Field(
        default="*", min_length=1, max_length=249, description="* is all of them; the cluster needs none."
    )
    is_prefix: bool = Field(default=False, description="Whatever begins with the name.")
    operation: Literal[
        "all",
        "read",
        "write",
        "create",
        "delete",
        "alter",
        "describe",
        "cluster_action",
        "describe_configs",
        "alter_configs",
        "idempotent_write",
    ]
    host: str = Field(default="*", max_length=64, description="An address, or * for all.")
    is_denied: bool = False


class WantedUser(Question):
    """One user as it shall be."""

    owner: OwnerField
    name: NameField
    credential: Credential | None = Field(default=None, description="None for who logs in by a certificate.")
    previous_credential: Credential | None = Field(
        default=None,
        description="Of a password that is being replaced and still counts: same mechanism, salt, iterations.",
    )
    rules: tuple[Rule, ...] = Field(default=(), max_length=RULES_MAX)
    quotas: dict[Annotated[str, Field(max_length=64)], float] = Field(
        default={}, max_length=10, description="By Kafka's names, such as producer_byte_rate; they hold at each broker."
    )
    is_adopted: bool = Field(default=False, description="Take over a user of this name that was made by hand.")
    is_rights_only: bool = Field(
        default=False, description="Change rules and quotas of the owner's user, if it has one; its login stays."
    )


class UsersRequest(Question):
    """Make, change and delete users. What their owners do not want goes; what others made stays. Without any: only look."""

    wanted: tuple[WantedUser, ...] = Field(default=(), max_length=USERS_MAX)
    gone: tuple[OwnerField, ...] = Field(
        default=(), max_length=USERS_MAX, description="Owners whose users go, with their rules and quotas."
    )


class UserResult(Answer):
    """What became of a wanted user."""

    owner: str
    name: str
    conflict: str = Field(description="Why it was left as it is; empty if it is as wanted.")
    is_changed: bool = Field(description="Something was not as wanted before.")


class UsersChanged(Answer):
    """Each wanted user, and all that have an owner."""

    results: tuple[UserResult, ...]
    owners: dict[str, str] = Field(description="The user of each owner.")


__all__ = ["Credential", "Rule", "UserResult", "UsersChanged", "UsersRequest", "WantedUser"]
