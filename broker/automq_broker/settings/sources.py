"""Readers for each source of settings: properties file, environment, options and dynamic configs."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from automq_broker.adapters.properties_file import read_properties
from automq_broker.contract.config_rows import ConfigSource
from automq_broker.contract.environment import ENVIRONMENT_PREFIX, variable_name
from automq_broker.contract.tables import VARIABLE_PREFIX as TABLES_PREFIX
from automq_broker.kernel.errors import Refused
from automq_broker.settings.names import Names

CONFIG_FILE_VARIABLE = "AUTOMQ_CONFIG"

# Kubernetes injects such variables for each Service in the pod's namespace, including one named "automq".
_SERVICE_LINK = re.compile(r"AUTOMQ_(.*_)?(SERVICE_(HOST|PORT).*|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)")


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredValue:
    """A setting's value as the user wrote it, with a description of where it came from."""

    key: str
    value: str
    origin: str
    source: ConfigSource = ConfigSource.STATIC_BROKER


def from_properties(path: Path) -> list[ConfiguredValue]:
    """Return the values of a properties file in file order. Raises Refused if it cannot be read."""
    properties = read_properties(path)
    return [ConfiguredValue(key=each.key, value=each.value, origin=f"{path}:{each.line}") for each in properties]


def from_environment(environment: Mapping[str, str], names: Names) -> list[ConfiguredValue]:
    """Return the values of the AUTOMQ_ variables, sorted by variable name.

    A variable that matches none of `names` gets a guessed key, so that the loader can suggest the closest name.
    """
    # The first name wins: AUTOMQ_CLUSTER_ID is automq.cluster.id, not the ignored cluster.id.
    by_variable = {variable_name(name): name for name in reversed(list(names.plain))}
    found = []
    for variable in sorted(environment):
        if (
            not variable.startswith(ENVIRONMENT_PREFIX)
            or variable == CONFIG_FILE_VARIABLE
            or variable.startswith(TABLES_PREFIX)
        ):
            continue
        words = variable.removeprefix(ENVIRONMENT_PREFIX)
        key = by_variable.get(variable) or (names.of_variable(words) if words.startswith("LISTENER_NAME_") else None)
        if key in (None, "port") and _SERVICE_LINK.fullmatch(variable):
            continue
        guessed = key or words.lower().replace("_", ".")
        found.append(ConfiguredValue(key=guessed, value=environment[variable], origin=f"environment {variable}"))
    return found


def from_assignments(assignments: Iterable[str], origin: str = "--set") -> list[ConfiguredValue]:
    """Parse key=value arguments in order. Raises Refused for an argument without '='."""
    found = []
    for word in assignments:
        key, separator, value = word.partition("=")
        if not separator or not key.strip():
            raise Refused(f"{origin} {word!r}: allowed is {origin} key=value, such as {origin} num.partitions=4")
        found.append(ConfiguredValue(key=key.strip(), value=value, origin=f"{origin} {key.strip()}"))
    return found


def from_dynamic(configs: Mapping[str, str], source: ConfigSource) -> list[ConfiguredValue]:
    """Return the values of dynamic configs, which are stored in the metadata."""
    where = (
        "dynamic config of this broker" if source is ConfigSource.DYNAMIC_BROKER else "dynamic default of all brokers"
    )
    return [ConfiguredValue(key=key, value=configs[key], origin=where, source=source) for key in sorted(configs)]


__all__ = [
    "CONFIG_FILE_VARIABLE",
    "ENVIRONMENT_PREFIX",
    "ConfiguredValue",
    "from_assignments",
    "from_dynamic",
    "from_environment",
    "from_properties",
    "variable_name",
]
