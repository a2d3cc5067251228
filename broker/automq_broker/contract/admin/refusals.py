"""The codes of the admin API's refusals. A program decides by the HTTP status and the code, never by the message.

A code is a fixed word in CamelCase. It is empty if the status says everything, and later releases may add codes.
"""

from typing import Final

from pydantic import Field

from automq_broker.contract.admin.values import Answer

LINK_TOKEN_NEEDED: Final = "LinkTokenNeeded"
"""403: a single broker without an admin token needs the token in `local.LINK_TOKEN_FILE` for calls about links."""

READ_ONLY: Final = "ReadOnly"
"""403: the broker has no admin token, so it accepts no changes."""

UNKNOWN_BROKER: Final = "UnknownBroker"
"""404: the request names a broker that the cluster does not have."""

UNKNOWN_LINK: Final = "UnknownLink"
"""404: the request names a link that the cluster does not have."""

LINKED: Final = "Linked"
"""A topic was not created, changed or deleted, because a link copies it."""

NOT_IN_TRASH: Final = "NotInTrash"
"""404: the topic is not in the trash. It was purged or restored, or it never was there."""

NAME_TAKEN: Final = "NameTaken"
"""409: a topic was not restored, because another topic has the name."""

POLICY_VIOLATION: Final = "PolicyViolation"
"""A topic was not created, changed or deleted, because a topic policy or its deletion protection forbids that."""

UNKNOWN_POINT: Final = "UnknownPoint"
"""404: the cluster has no such restore point. It has expired or was deleted, or it never existed."""

TOO_MANY_POINTS: Final = "TooManyPoints"
"""409: no restore point is taken, because the cluster has as many as it can have."""

SAVING_COPY: Final = "SavingCopy"
"""503: a WAL was not given up yet, because the broker's follower is still saving its copy. Repeat the request."""


class Refusal(Answer):
    """Why one part of a request was rejected."""

    code: str = Field(
        description=f"A fixed word, or empty. {LINKED}: a link copies the topic. "
        f"{POLICY_VIOLATION}: a topic policy or deletion protection forbids the change."
    )
    message: str = Field(description="What is wrong and what to do.")
