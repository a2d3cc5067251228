"""How a call of the admin API is defined."""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field

from automq_broker.contract.admin.values import Answer, Question


class Call(BaseModel):
    """The definition of one admin API endpoint: its HTTP method, path, and request and response models.

    `query` maps the query parameters of a GET to their JSON schemas.
    """

    model_config = ConfigDict(frozen=True, arbitrary_types_allowed=True)

    name: str
    method: str
    path: str
    answer: type[Answer]
    question: type[Question] | None = None
    query: dict[str, dict[str, Any]] = Field(default_factory=dict)
    meaning: str


def get(name: str, answer: type[Answer], meaning: str, **query: dict[str, Any]) -> Call:
    """Define a call that reads."""
    return Call(name=name, method="GET", path=f"/v1/{name}", answer=answer, query=query, meaning=meaning)


def post(name: str, question: type[Question], answer: type[Answer], meaning: str) -> Call:
    """Define a call that changes something."""
    return Call(name=name, method="POST", path=f"/v1/{name}", question=question, answer=answer, meaning=meaning)
