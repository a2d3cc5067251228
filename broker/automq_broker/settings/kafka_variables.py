"""Environment variables that configure Apache Kafka: the KAFKA_ settings of its container images, and KAFKA_OPTS.

The broker does not take settings from KAFKA_ variables, because clients and tools use the same prefix. It names the
AUTOMQ_ variable to use instead. It does read the JAAS file that KAFKA_OPTS names.
"""

import re
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from automq_broker.contract.environment import variable_name
from automq_broker.contract.text import read_text
from automq_broker.kernel.errors import Refused
from automq_broker.security.jaas import LoginModule, parse_jaas_file
from automq_broker.settings.names import Names
from automq_broker.settings.sources import ConfiguredValue

OPTIONS_VARIABLE: Final = "KAFKA_OPTS"

_SETTING: Final = re.compile(r"KAFKA_(?:CFG_)?(.+)")
_JAAS_OPTION: Final = re.compile(r"""-Djava\.security\.auth\.login\.config==?["']?(?:file:)?([^\s"']+)""")
_RETENTION: Final = ("log.retention.ms", "log.retention.minutes", "log.retention.hours")
_CRITICAL: Final = {
    **dict.fromkeys(_RETENTION, "the default retention would delete records"),
    "log.cleanup.policy": "the default policy would delete records",
    "authorizer.class.name": "every client could do everything",
    "ssl.client.auth": "clients would need no certificate",
}
"""For each critical setting, what would happen if the broker started without it."""


def kafka_settings(environment: Mapping[str, str], names: Names) -> list[ConfiguredValue]:
    """Return the KAFKA_ and KAFKA_CFG_ variables that name a setting. Each value's origin is the variable's name."""
    return [
        ConfiguredValue(key=key, value=environment[variable], origin=variable)
        for variable in sorted(environment)
        if (match := _SETTING.fullmatch(variable)) and (key := names.of_variable(match[1]))
    ]


def advice(variable: ConfiguredValue) -> str:
    """Return advice for a variable found by `kafka_settings`."""
    return f"KAFKA_ variables are not read; rename it to {variable_name(variable.key)}, or unset it"


def risk_of_ignoring(variable: ConfiguredValue, name: str, given: Container[str]) -> str | None:
    """Return why the broker must not start while ignoring this variable, or None.

    `name` is its key without a listener prefix. `given` holds the keys that are set in sources that the broker reads.
    """
    is_replaced = any(each in given for each in (_RETENTION if name in _RETENTION else (variable.key,)))
    return None if is_replaced or not variable.value.strip() else _CRITICAL.get(name)


@dataclass(frozen=True, slots=True, kw_only=True)
class JaasFile:
    """The parsed login modules of the JAAS file that the KAFKA_OPTS environment variable names.

    `fault` holds a read error, which is raised only if a caller needs the file.
    """

    path: str
    sections: Mapping[str, list[LoginModule]] = field(default_factory=dict, repr=False)
    fault: str | None = None

    def modules(self, *sections: str) -> list[LoginModule]:
        """Return the login modules of the first of these sections that exists.

        Raises Refused if the file cannot be read.
        """
        if self.fault is not None:
            raise Refused(f"{self.fault} (the JAAS file of {OPTIONS_VARIABLE})")
        return next((self.sections[name] for name in sections if name in self.sections), [])


def jaas_file(environment: Mapping[str, str]) -> JaasFile | None:
    """Read the file of -Djava.security.auth.login.config in KAFKA_OPTS. Return None if no file is named."""
    paths = _JAAS_OPTION.findall(environment.get(OPTIONS_VARIABLE, ""))
    if not paths:
        return None
    path = paths[-1]
    try:
        return JaasFile(path=path, sections=parse_jaas_file(read_text(Path(path))))
    except OSError as error:
        return JaasFile(path=path, fault=f"cannot read {path}: {error.strerror}")
    except Refused as refused:
        return JaasFile(path=path, fault=f"{path}: {refused}")
