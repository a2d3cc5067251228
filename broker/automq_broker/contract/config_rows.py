"""Data types that describe a broker setting's value, type and source, for DescribeConfigs and `automq config`.

docs/reference/configuration.md shows the same descriptions.

The enum values are Kafka's, so handlers pass them on unchanged. Source: DescribeConfigsResponse, KIP-226, KIP-569.
"""

from dataclasses import dataclass
from enum import IntEnum


class ConfigType(IntEnum):
    """The data type of a config value, such as boolean, int or password, with the codes that DescribeConfigs uses."""

    UNKNOWN = 0
    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9


class ConfigSource(IntEnum):
    """Where a config value was set, such as on a topic or in a broker's static config, with Kafka's numeric codes.

    Among 2, 3, 4 and 5, the lower number takes precedence.
    """

    TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    DYNAMIC_BROKER_LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigSynonym:
    """One entry in a config's list of values by precedence, such as a topic override or the broker default below it."""

    name: str
    value: str | None
    source: ConfigSource


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigRow:
    """A broker setting with its effective value, default and source, as DescribeConfigs and `automq config` show it.

    `value` is None if it is null or sensitive.

    `origin` describes where the value came from (file and line, variable or option). `synonyms` are in order of
    precedence, the effective one first. `is_used` is False for Kafka settings that this broker ignores.
    """

    name: str
    value: str | None
    default: str | None
    type: ConfigType
    source: ConfigSource
    origin: str
    is_read_only: bool
    is_sensitive: bool
    doc: str
    unit: str = ""
    allowed: str = ""
    synonyms: tuple[ConfigSynonym, ...] = ()
    is_used: bool = True
