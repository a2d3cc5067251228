"""Reads and validates the operator's configuration, such as the namespaces to watch and the broker image.

The settings come only from environment variables, which the Helm chart sets.
"""

from collections.abc import Mapping
from typing import Final

from automq_broker.contract import release
from pydantic import BaseModel, ConfigDict, Field, Json

from automq_operator import names

_PREFIX: Final = "AUTOMQ_OPERATOR_"


class Settings(BaseModel):
    """The configuration of the operator process, such as the namespaces to watch and the broker image.

    Each field is read from AUTOMQ_OPERATOR_ followed by its name in upper case.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", use_attribute_docstrings=True)

    namespace: str = "default"
    """The operator's own namespace, which holds its Lease."""
    identity: str = "automq-operator"
    """The name of this pod, used as the Lease's holder identity."""
    watch_namespaces: str = ""
    """Comma-separated namespaces to watch. Empty means all."""
    application_namespaces: str = ""
    """Comma-separated additional namespaces in which only AutoMQTopics and AutoMQUsers are watched."""
    image_repository: str = names.LOADED_IMAGE
    """The broker image without its tag."""
    version: str = release.NUMBER
    """The broker image tag for resources that specify none."""
    tables_image: str = ""
    """The table worker's image for resources that specify none. If empty, it follows from the broker image."""
    adopter_priority_class: str = ""
    """The PriorityClass of adopter pods, with preemptionPolicy Never. Empty if none could be created."""
    monitoring_labels: Json[dict[str, str]] = Field(default_factory=dict)
    """Labels for the PodMonitors of all clusters, as a JSON object."""
    interval_seconds: float = Field(default=10.0, ge=1.0, le=30.0)
    """Seconds between polls of broker metrics in Watermark mode.

    Other clusters are reconciled every 30 to 60 s. Changes are handled at once.
    """
    port: int = Field(default=8080, ge=1, le=65535)
    """The port that serves /healthz and /metrics."""

    @property
    def default_tables_image(self) -> str:
        """The table worker's image: the given one, or else the one that `make push` puts beside the broker image."""
        parent, _, name = self.image_repository.rpartition("/")
        repository = f"{parent}/{names.TABLES}" if parent and name == names.CONTAINER else names.LOADED_TABLES_IMAGE
        return self.tables_image or f"{repository}:{self.version}"

    @property
    def namespaces(self) -> tuple[str, ...]:
        """Namespaces to watch; () for all."""
        return _split(self.watch_namespaces)

    @property
    def entity_namespaces(self) -> tuple[str, ...]:
        """Namespaces in which AutoMQTopics and AutoMQUsers are watched; () for all."""
        return self.namespaces and _split(f"{self.watch_namespaces},{self.application_namespaces}")


def _split(text: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(filter(None, (each.strip() for each in text.split(",")))))


def settings_from(environment: Mapping[str, str]) -> Settings:
    """Read the settings from the environment. Raises pydantic.ValidationError for an unknown or invalid variable."""
    given = {key.removeprefix(_PREFIX).lower(): value for key, value in environment.items() if key.startswith(_PREFIX)}
    return Settings.model_validate(given)
