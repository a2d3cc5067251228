"""What AutoMQUsers say, as far as it is understood."""

from collections.abc import Sequence
from dataclasses import dataclass

from pydantic import ValidationError

from automq_operator.act import users as acts
from automq_operator.broker_api import check_size
from automq_operator.kube import Object
from automq_operator.platforms.kubernetes.claims import paced
from automq_operator.platforms.kubernetes.user_credentials import principal_name
from automq_operator.spec import AutoMQUserSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class User:
    """An AutoMQUser. `about` is the name that it logs in with."""

    uid: str
    name: str
    about: str
    made_at: str
    is_going: bool
    spec: AutoMQUserSpec

    @property
    def secret(self) -> str:
        """Name of its Secret."""
        return self.spec.secret_name or self.name


async def read_all(resources: Sequence[Object]) -> tuple[list[User], dict[str, str]]:
    """What the resources say; and what is wrong with others, by uid."""
    users, wrong = [], {}
    async for each in paced(resources):
        metadata = each["metadata"]
        try:
            spec = AutoMQUserSpec.model_validate(each.get("spec") or {})
            about = principal_name(metadata["name"], spec)
            # What the brokers would not even read is told here.
            check_size(acts.wanted(metadata["uid"], about, spec))
        except ValidationError as error:
            wrong[metadata["uid"]] = error.errors(include_url=False)[0]["msg"].removeprefix("Value error, ")
            continue
        except ValueError as error:
            wrong[metadata["uid"]] = str(error)
            continue
        users.append(
            User(
                uid=metadata["uid"],
                name=metadata["name"],
                about=about,
                made_at=metadata.get("creationTimestamp", ""),
                is_going="deletionTimestamp" in metadata,
                spec=spec,
            )
        )
    return users, wrong


def secret_in_use(resource: Object) -> str:
    """The last one that it was ready with."""
    return str((resource.get("status") or {}).get("secret", ""))


__all__ = ["User", "read_all", "secret_in_use"]
