"""Admin API models for managing users with their ACLs and quotas in bulk, for programs that do so declaratively."""

from typing import Annotated, Literal

from pydantic import Field

from automq_broker.contract.admin.values import Answer, IterationsField, Question

USERS_MAX = 100
RULES_MAX = 200

OwnerField = Annotated[
    str,
    Field(pattern=r"^[a-zA-Z0-9-]{1,64}$", description="Unique id of the user's owner, such as a resource's uid."),
]
NameField = Annotated[
    str, Field(min_length=1, max_length=249, description="The NAME in `User:NAME`. For a client certificate, CN=NAME.")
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
    """The salted keys with which brokers verify a Kafka user's password in SCRAM authentication (RFC 5802).

    It can verify a password but cannot be used to authenticate. The password is not sent.
    """

    mechanism: Literal["SCRAM-SHA-256", "SCRAM-SHA-512"] = "SCRAM-SHA-512"
    iterations: IterationsField = 4096
    salt: Base64Field
    stored_key: Base64Field
    server_key: Base64Field


class Rule(Question):
    """An ACL that allows or denies a Kafka user an operation on topics, groups, transactional ids or the cluster."""

    kind: Literal["topic", "group", "cluster", "transactional_id"]
    name: str = Field(
        default="*",
        min_length=1,
        max_length=249,
        description="Resource name, or * for all. Not needed for the cluster.",
    )
    is_prefix: bool = Field(default=False, description="Whether the name is a prefix.")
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
    host: str = Field(default="*", max_length=64, description="Client address, or * for all.")
    is_denied: bool = False


class WantedUser(Question):
    """The desired credentials, ACLs and quotas of one Kafka user, in a request to create or update users."""

    owner: OwnerField
    name: NameField
    credential: Credential | None = Field(
        default=None, description="Null for a user that authenticates with a certificate."
    )
    previous_credential: Credential | None = Field(
        default=None,
        description=(
            "The credential that is being replaced and is still accepted. It must have the same mechanism, salt "
            "and iterations."
        ),
    )
    rules: tuple[Rule, ...] = Field(default=(), max_length=RULES_MAX)
    quotas: dict[Annotated[str, Field(max_length=64)], float] = Field(
        default={},
        max_length=10,
        description="Quotas by their Kafka names, such as producer_byte_rate. They apply per broker.",
    )
    is_adopted: bool = Field(
        default=False, description="Take over an existing user of this name that was created manually."
    )
    is_rights_only: bool = Field(
        default=False,
        description="Change only the ACLs and quotas of the owner's existing user, and keep its credential.",
    )


class UsersRequest(Question):
    """A request to create, change and delete users. An empty request only lists the owners.

    Anything that an owner created and no longer lists is removed. Anything created by others is kept.
    """

    wanted: tuple[WantedUser, ...] = Field(default=(), max_length=USERS_MAX)
    gone: tuple[OwnerField, ...] = Field(
        default=(), max_length=USERS_MAX, description="Owners whose users are deleted, with their ACLs and quotas."
    )


class UserResult(Answer):
    """Whether a request to create, update or delete a Kafka user changed anything, or why it was rejected."""

    owner: str
    name: str
    conflict: str = Field(description="Why the user was left unchanged. Empty if it is in the desired state.")
    is_changed: bool = Field(description="Whether this call changed anything.")


class UsersChanged(Answer):
    """The response to a request to create, update and delete Kafka users: each result, and all users this API manages.

    Each such user has an owner.
    """

    results: tuple[UserResult, ...]
    owners: dict[str, str] = Field(description="User name by owner.")
