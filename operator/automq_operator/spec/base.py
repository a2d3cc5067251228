"""The base class, CEL rule helper and field types that all spec models share."""

from typing import Annotated, Any, Final

from pydantic import AfterValidator, BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel

from automq_operator import quantity

REPLICAS_MAX: Final = 300
ZONES_MAX: Final = 9


def _rules(*rules: tuple[str, str]) -> dict[str, Any]:
    return {"x-kubernetes-validations": [_rule(rule, message) for rule, message in rules]}


def _rule(rule: str, message: str) -> dict[str, Any]:
    """The API server skips a rule with `oldSelf` for a new value, unless `oldSelf` is declared optional."""
    return {"rule": rule, "message": message} | ({"optionalOldSelf": True} if "oldSelf.hasValue()" in rule else {})


class Part(BaseModel):
    """Base class of the spec models: immutable, with camelCase field names, and without unknown fields."""

    model_config = ConfigDict(
        frozen=True, extra="forbid", alias_generator=to_camel, populate_by_name=True, use_attribute_docstrings=True
    )


def with_rules(*rules: tuple[str, str]) -> ConfigDict:
    """Return a model config with CEL validation rules, given as (rule, error message) pairs."""
    return ConfigDict(json_schema_extra=_rules(*rules))


FreeForm = Annotated[dict[str, Any], Field(json_schema_extra={"x-kubernetes-preserve-unknown-fields": True})]
"""A Kubernetes API object that is passed through unchanged, such as a toleration."""

_QUANTITIES: Final = {
    "type": "object",
    # A quantity can be a string or a number.
    "additionalProperties": {"pattern": quantity.PATTERN, "x-kubernetes-preserve-unknown-fields": True},
}


def _are_quantities(resources: dict[str, Any]) -> dict[str, Any]:
    for part in ("requests", "limits"):
        for name, each in (resources.get(part) or {}).items():
            try:
                quantity.parse(0 if each is None else each)
            except ValueError as error:
                raise ValueError(f"{part}.{name}: {error}") from None
    return resources


Resources = Annotated[
    dict[str, Any],
    AfterValidator(_are_quantities),
    Field(
        json_schema_extra={
            "x-kubernetes-preserve-unknown-fields": True,
            "properties": {
                "requests": _QUANTITIES | {"description": "Resources reserved for the container, such as 500m or 2Gi."},
                "limits": _QUANTITIES | {"description": "Maximum resources that the container may use."},
            },
        }
    ),
]
"""A container's resource requirements. The API server rejects an amount that is not a quantity."""

KEY: Final = r"^[A-Za-z0-9][A-Za-z0-9._-]*$"
_NAME: Final = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"

BUCKET: Final = r"^[A-Za-z0-9][A-Za-z0-9._-]{1,253}[A-Za-z0-9]$"
PREFIX: Final = r"^([A-Za-z0-9!_.*'()-]+(/[A-Za-z0-9!_.*'()-]+)*)?$"
ENDPOINT: Final = r"^https?://[^\s?#]+$"
HTTPS_ENDPOINT: Final = r"^https://[^\s?#&]+$"
AZURE_ACCOUNT: Final = r"^[a-z0-9]{3,24}$"
AZURE_CONTAINER: Final = r"^[a-z0-9]+(-[a-z0-9]+)*$"
GCS_BUCKET: Final = r"^[a-z0-9][a-z0-9._-]{1,220}[a-z0-9]$"
SCHEDULE: Final = r"^(@(hourly|daily|weekly|monthly)|[A-Za-z0-9*,/-]+( +[A-Za-z0-9*,/-]+){4})$"
CIDR: Final = r"^[0-9A-Fa-f:.]+/[0-9]{1,3}$"
NAME_PREFIX: Final = r"^[A-Za-z0-9][A-Za-z0-9._@:-]*$"
"""SAFETY: such a prefix cannot match the wildcard *, an internal topic (__) or a certificate's subject (CN=)."""

ObjectName = Annotated[str, Field(pattern=_NAME, max_length=253)]
Zone = Annotated[str, Field(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=30)]
