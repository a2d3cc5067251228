"""Defines the Ready condition of AutoMQTopics and AutoMQUsers, and which one wins if two name the same topic or user."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol, TypeVar


@dataclass(frozen=True, slots=True)
class ReadyCondition:
    """A resource's Ready condition: whether the cluster matches the resource, and why not."""

    is_ready: bool
    reason: str
    message: str


class EntityResource(Protocol):
    """The interface of an AutoMQTopic or AutoMQUser, for choosing a winner when several name the same topic or user.

    Only one resource may manage a topic or user at a time.
    """

    @property
    def uid(self) -> str:
        """The resource's uid."""

    @property
    def made_at(self) -> str:
        """The resource's creation timestamp."""

    @property
    def is_going(self) -> bool:
        """Whether the resource is being deleted."""

    @property
    def about(self) -> str:
        """The name of the topic or user that the resource manages."""


C = TypeVar("C", bound=EntityResource)


def first_of(claims: Iterable[C]) -> dict[str, C]:
    """Return the oldest resource for each topic or user. Resources that are being deleted do not count."""
    found: dict[str, C] = {}
    for claim in sorted(claims, key=lambda each: (each.made_at, each.uid)):
        if not claim.is_going:
            found.setdefault(claim.about, claim)
    return found
