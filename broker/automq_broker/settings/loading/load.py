"""Validates the configured broker properties and builds the typed settings from them.

Errors are reported in one line.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from pydantic import ValidationError

from automq_broker.contract.config_rows import ConfigSource, ConfigType
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.spelling import LISTED_MAX, and_more, nearest
from automq_broker.settings.loading.ignored_keys import foreign_keys, ignorable_keys, why_ignored, why_refused
from automq_broker.settings.names import Names, listener_key
from automq_broker.settings.schema.fields import Group, Spec, Update, specs_of
from automq_broker.settings.schema.types import parse_value
from automq_broker.settings.sections.authorization import AccessSettings
from automq_broker.settings.sections.balancer import BalancerSettings
from automq_broker.settings.sections.cleaner import CleanerSettings
from automq_broker.settings.sections.client_metrics import ClientMetricsSettings
from automq_broker.settings.sections.cluster import ClusterSettings
from automq_broker.settings.sections.consumer_groups import ConsumerGroupSettings
from automq_broker.settings.sections.delegation_tokens import DelegationSettings
from automq_broker.settings.sections.groups import GroupSettings
from automq_broker.settings.sections.network import NetworkSettings
from automq_broker.settings.sections.node import NodeSettings, RecoverySettings, TlsSettings
from automq_broker.settings.sections.oauth import OAUTH_PREFIX, OAuthSettings
from automq_broker.settings.sections.relay import RelaySettings
from automq_broker.settings.sections.sasl import PLAIN_JAAS, SaslSettings
from automq_broker.settings.sections.schema_registry import SchemaRegistrySettings
from automq_broker.settings.sections.service_accounts import ServiceAccountSettings
from automq_broker.settings.sections.share_groups import ShareGroupSettings
from automq_broker.settings.sections.storage import BucketSettings, CacheSettings, WalSettings
from automq_broker.settings.sections.streams_groups import StreamsGroupSettings
from automq_broker.settings.sections.topics import TopicSettings
from automq_broker.settings.sections.transactions import TransactionSettings
from automq_broker.settings.sources import ConfiguredValue

GROUPS: dict[str, type[Group]] = {
    "node": NodeSettings,
    "network": NetworkSettings,
    "cluster": ClusterSettings,
    "balancer": BalancerSettings,
    "relay": RelaySettings,
    "tls": TlsSettings,
    "sasl": SaslSettings,
    "oauth": OAuthSettings,
    "service_accounts": ServiceAccountSettings,
    "delegation": DelegationSettings,
    "access": AccessSettings,
    "topics": TopicSettings,
    "cleaner": CleanerSettings,
    "groups": GroupSettings,
    "transactions": TransactionSettings,
    "consumer_groups": ConsumerGroupSettings,
    "streams_groups": StreamsGroupSettings,
    "share_groups": ShareGroupSettings,
    "bucket": BucketSettings,
    "wal": WalSettings,
    "cache": CacheSettings,
    "recovery": RecoverySettings,
    "client_metrics": ClientMetricsSettings,
    "schema_registry": SchemaRegistrySettings,
}

SPECS: dict[str, Spec] = {spec.name: spec for group in GROUPS.values() for _, spec in specs_of(group)}

# Alternative names of settings. The main name takes precedence if both are set.
ALIASES: dict[str, str] = {"broker.id": "node.id", "queued.max.requests.size.bytes": "queued.max.request.bytes"}

NAMES = Names((*SPECS, *ALIASES, *sorted(ignorable_keys())))

_WATCHED_FILES = ("ssl.keystore.location", "ssl.truststore.location")
_OF_ONE_LISTENER = frozenset(
    {
        PLAIN_JAAS,
        "sasl.enabled.mechanisms",
        "connections.max.reauth.ms",
        *(name for name in SPECS if name.startswith("ssl.")),
        *(prefix + name for name in SPECS if name.startswith("sasl.oauthbearer.") for prefix in ("", OAUTH_PREFIX)),
    }
)


class ClassifiedValues:
    """Sorts the configured broker properties into settings, per-listener overrides, ignored keys and rejected keys."""

    def __init__(self) -> None:
        self.settings: dict[str, list[ConfiguredValue]] = {}
        self.per_listener: dict[str, dict[str, ConfiguredValue]] = {}
        self.ignored: dict[str, list[ConfiguredValue]] = {}
        self.reasons: dict[str, str] = {}
        self.rejected: list[ConfiguredValue] = []

    def add(self, given: ConfiguredValue) -> None:
        """Classify one value. It is rejected if its key is unknown or must not be ignored."""
        name, parts = ALIASES.get(given.key, given.key), listener_key(given.key)
        if name in SPECS:
            self.settings.setdefault(name, []).append(given)
        elif parts is not None and parts.key in _OF_ONE_LISTENER:
            self.per_listener.setdefault(parts.listener, {})[parts.key] = given
        elif why_refused(given.key, given.value) is None and (reason := _why_without_effect(given.key)):
            self.ignored.setdefault(given.key, []).append(given)
            self.reasons[given.key] = reason
        else:
            self.rejected.append(given)


def _why_without_effect(key: str) -> str | None:
    """Return the reason to ignore a key, which may have a listener prefix. Return None for an unknown key."""
    parts = listener_key(key)
    if parts is None:
        return why_ignored(key) or ("it has no effect with this value" if key in foreign_keys() else None)
    if parts.key not in NAMES.of_listeners:
        return None
    name = parts.key if parts.key in NAMES.plain else parts.key.partition(".")[2]
    return why_ignored(name) or f"this setting cannot be given for one listener or mechanism; set {name}"


def check_listener_names(given: ClassifiedValues, listeners: Collection[str]) -> None:
    """Raise Refused for settings of a listener that does not exist: the intended listener would run without them."""
    faults = []
    for name, settings in given.per_listener.items():
        if name not in listeners:
            meant = nearest(name, [each.lower() for each in listeners])
            hint = f"the nearest name is {meant}" if meant else "remove the setting"
            faults += [
                f"{_truncated(each.key)} names a listener that is in neither listeners nor listener.security.protocol.map; "
                f"{hint} (from {each.origin})"
                for each in settings.values()
            ]
    if faults:
        raise Refused(_in_one_line(faults[:LISTED_MAX], len(faults)))


def check_dynamic(cluster: Mapping[str, str], broker: Mapping[str, str]) -> None:
    """Raise Refused unless these cluster-wide and per-broker keys may be set at runtime.

    The values of ignored keys are validated here. Those of real settings are validated when the settings are built.
    """
    for key, value in (*cluster.items(), *broker.items()):
        foreign = foreign_keys().get(key)
        if key.endswith(_WATCHED_FILES):
            raise Refused(f"{key} cannot change at run time; replace the file that it names, which reloads by itself")
        if _update_of(key) is Update.READ_ONLY or key.endswith(PLAIN_JAAS):
            raise Refused(
                f"Cannot update these configs dynamically: [{key}]. "  # Kafka's message
                f"{key} cannot change at run time; set it in the configuration and restart"
            )
        if foreign is not None and foreign.kind is ConfigType.PASSWORD:
            raise Refused(f"{key} has no effect here, so this secret is not stored")
        if foreign is not None:
            spec = Spec(name=key, kind=foreign.kind, default=foreign.default, meaning="", why="")
            _parsed(spec, ConfiguredValue(key=key, value=value, origin="dynamic config"))
    for key in cluster:
        if _update_of(key) is Update.PER_BROKER:
            raise Refused(f"{key} cannot be set for all brokers at once; name the broker")


def _update_of(key: str) -> Update | None:
    """Return a key's update mode, or None for an unknown key."""
    parts = listener_key(key)
    name = ALIASES.get(key, key)
    if parts is not None and (parts.key in SPECS or parts.key in _OF_ONE_LISTENER):
        name = parts.key.removeprefix(OAUTH_PREFIX)
    known = SPECS.get(name) or foreign_keys().get(name)
    return None if known is None else known.update


def effective(candidates: Sequence[ConfiguredValue], name: str) -> list[ConfiguredValue]:
    """Sort one setting's values by precedence, highest first: by source, then main name before alias, then later before
    earlier.
    """
    order = {id(given): position for position, given in enumerate(candidates)}
    return sorted(
        candidates,
        key=lambda g: (g.source, g.key != name and g.source is not ConfigSource.DYNAMIC_BROKER, -order[id(g)]),
    )


def build_groups(winners: Mapping[str, ConfiguredValue]) -> dict[str, Any]:
    """Build and validate every settings group from the effective values. Raises Refused."""
    built = {}
    for attribute, group in GROUPS.items():
        values = {field: _parsed(spec, winners[spec.name]) for field, spec in specs_of(group) if spec.name in winners}
        try:
            built[attribute] = group(**values)
        except ValidationError as error:
            raise Refused(_first_fault(error, group, winners)) from error
    return built


def _parsed(spec: Spec, given: ConfiguredValue) -> Any:
    try:
        return parse_value(spec, given.value)
    except ValueError as error:
        raise Refused(_invalid_value(spec, given)) from error


def _first_fault(error: ValidationError, group: type[Group], winners: Mapping[str, ConfiguredValue]) -> str:
    field = error.errors()[0]["loc"][0]
    spec = dict(specs_of(group))[str(field)]
    return _invalid_value(spec, winners[spec.name])


def _invalid_value(spec: Spec, given: ConfiguredValue) -> str:
    unit = f" ({spec.unit})" if spec.unit else ""
    value = "<hidden>" if spec.is_sensitive else _truncated(given.value)
    return f"{given.key}={value} is invalid; allowed: {spec.allowed}{unit} (from {given.origin})"


def _why_rejected(given: ConfiguredValue) -> str:
    if (reason := why_refused(given.key, given.value)) is not None:
        return f"{_shown(given)} cannot be honoured: {reason} (from {given.origin})"
    meant = NAMES.nearest(given.key)
    allowed = f" ({SPECS[meant].allowed})" if meant in SPECS else ""
    hint = f"the nearest name is {meant}{allowed}" if meant else "`automq config` lists all"
    return f"{_shown(given)} is not a setting; {hint} (from {given.origin})"


def _in_one_line(faults: Sequence[str], count: int) -> str:
    if count == 1:
        return faults[0]
    numbered = " ".join(f"({number}) {fault}" for number, fault in enumerate(faults, start=1))
    return f"{count} settings are refused: {numbered}{and_more(count)}"


def _shown(given: ConfiguredValue) -> str:
    is_secret = re.search(r"(?i)passw|passphrase|secret|jaas|token|credential|^user|[.]key$", given.key)
    holds_secret = re.search(r"(?i)(passw|secret|user_)\w*\s*=", given.value)
    return f"{_truncated(given.key)}={'<hidden>' if is_secret or holds_secret else _truncated(given.value)}"


def _truncated(text: str) -> str:
    shown = printable(text)
    return shown if len(shown) <= 100 else shown[:97] + "..."


def classify(layers: Iterable[Iterable[ConfiguredValue]]) -> ClassifiedValues:
    """Classify the values of all layers, given in rising precedence. Raises Refused with all rejected keys in one line."""
    found = ClassifiedValues()
    for layer in layers:
        for given in layer:
            found.add(given)
    if found.rejected:
        raise Refused(_in_one_line([_why_rejected(each) for each in found.rejected[:LISTED_MAX]], len(found.rejected)))
    return found
