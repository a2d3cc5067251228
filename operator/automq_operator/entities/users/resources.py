"""Parses and validates AutoMQUser resources."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from pydantic import ValidationError

from automq_operator.broker_api import check_size
from automq_operator.entities.namespace_policy import NamespacePolicy
from automq_operator.entities.resources import is_from_application_namespace, paced, title_of
from automq_operator.entities.users import actions
from automq_operator.entities.users.credentials import principal_name
from automq_operator.kube import Object
from automq_operator.spec import AutoMQUserSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """The login name, spec and deletion state of one Kafka user, as read from an AutoMQUser resource.

    `about` is the name with which the user logs in.
    """

    uid: str
    name: str
    title: str
    """The resource's name for messages."""
    about: str
    made_at: str
    is_going: bool
    spec: AutoMQUserSpec
    """The spec. In an application namespace, only the part that the policy allows."""
    refusals: tuple[str, ...] = ()
    """The reasons why other parts of the spec were left out."""

    @property
    def secret(self) -> str:
        """The name of the user's Secret."""
        return self.spec.secret_name or self.name


def read(resource: Object) -> User:
    """Parse a resource without applying the namespace policy. Raises ValueError with a message for the status."""
    metadata = resource["metadata"]
    try:
        spec = AutoMQUserSpec.model_validate(resource.get("spec") or {})
        about = principal_name(metadata["namespace"], metadata["name"], spec)
        # Report here a user that is too large for the brokers to read.
        check_size(actions.wanted(metadata["uid"], about, spec))
    except ValidationError as error:
        raise ValueError(error.errors(include_url=False)[0]["msg"].removeprefix("Value error, ")) from None
    return User(
        uid=metadata["uid"],
        name=metadata["name"],
        title=title_of(resource),
        about=about,
        made_at=metadata.get("creationTimestamp", ""),
        is_going="deletionTimestamp" in metadata,
        spec=spec,
    )


async def read_all(resources: Sequence[Object], policy: NamespacePolicy) -> tuple[list[User], dict[str, str]]:
    """Parse the resources and apply the policy. Return the valid users, and the errors of the others by uid."""
    users, wrong = [], {}
    async for each in paced(resources):
        try:
            user = read(each)
        except ValueError as error:
            wrong[each["metadata"]["uid"]] = str(error)
            continue
        if is_from_application_namespace(each):
            spec, refusals = policy.restrict(each["metadata"]["namespace"], user.spec)
            user = replace(user, spec=spec, refusals=tuple(refusals))
        users.append(user)
    return users, wrong


def secret_in_use(resource: Object) -> str:
    """Return the name of the Secret with which the resource was last ready."""
    return str((resource.get("status") or {}).get("secret", ""))
