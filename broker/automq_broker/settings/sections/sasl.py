"""SASL settings: the mechanisms of each listener, and PLAIN users defined in the configuration."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from automq_broker.kernel.errors import Refused
from automq_broker.security.jaas import parse_jaas
from automq_broker.security.oauth import OAUTHBEARER
from automq_broker.security.plain import PLAIN
from automq_broker.security.scram import MECHANISMS
from automq_broker.settings.kafka_variables import OPTIONS_VARIABLE, JaasFile
from automq_broker.settings.listeners import Listener
from automq_broker.settings.schema.fields import Group, Update, boolean, integer, long, names

PLAIN_JAAS: Final = "plain.sasl.jaas.config"
"""The key after `listener.name.<name>.` that defines the PLAIN users."""

SERVED: Final = (*(each.name for each in MECHANISMS), PLAIN, OAUTHBEARER)
_READABLE: Final = (PLAIN, OAUTHBEARER)
"""Mechanisms whose credentials an eavesdropper can replay."""
_NO_JAVA: Final = "but Java classes cannot run here. List the users in Kafka's PlainLoginModule, or use SCRAM or OAuth"


class SaslSettings(Group):
    """SASL settings (override for one listener with the prefix `listener.name.<name>.`)."""

    enabled_mechanisms: tuple[str, ...] = names(
        "sasl.enabled.mechanisms",
        ("GSSAPI",),
        update=Update.PER_BROKER,
        meaning=f"The SASL mechanisms that clients may use: any of {', '.join(SERVED)}.",
        why="Kafka's default is Kerberos, which is not supported, so every SASL listener needs this setting.",
    )
    failed_delay_ms: int = integer(
        "connection.failed.authentication.delay.ms",
        100,
        low=0,
        unit="ms",
        meaning="Delay before the broker reports a failed authentication and closes the connection.",
        why="Kafka's default slows down password guessing and clients that retry in a loop.",
    )
    max_reauth_ms: int = long(
        "connections.max.reauth.ms",
        0,
        low=0,
        unit="ms",
        meaning=(
            "Lifetime of a SASL session. Clients must re-authenticate on the same connection before it ends, or "
            "they are disconnected."
        ),
        why=(
            "With the default of 0, as in Kafka, a session lasts as long as its connection, even if the user is "
            "deleted."
        ),
    )
    plain_without_tls: bool = boolean(
        "automq.sasl.plain.without.tls",
        False,
        meaning=(
            "Whether PLAIN and OAUTHBEARER are allowed on a SASL_PLAINTEXT listener, which sends passwords and "
            "tokens unencrypted."
        ),
        why="Off by default. SCRAM does not expose the password, even without TLS.",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerLogins:
    """The SASL mechanisms, session lifetime and PLAIN passwords that the settings specify for one listener."""

    mechanisms: tuple[str, ...]
    session_ms: int
    plain_users: Mapping[str, str] | None = field(repr=False)
    """Passwords of the configured PLAIN users by name. If None, PLAIN checks the passwords of SCRAM users."""
    is_from_jaas_file: bool = False
    """Whether `plain_users` come from the JAAS file of KAFKA_OPTS."""


def logins_of(listener: Listener, sasl: SaslSettings, jaas: str | None, file: JaasFile | None) -> ListenerLogins:
    """Return a listener's SASL configuration. Raises Refused if it is unsupported or unsafe, without revealing a secret."""
    chosen = tuple(each.upper() for each in sasl.enabled_mechanisms)
    unknown = [each for each in chosen if each not in SERVED]
    if unknown or not chosen:
        raise Refused(
            f"listener {listener.name} uses SASL, and sasl.enabled.mechanisms is "
            f"{', '.join(chosen) or 'empty'}; allowed: {', '.join(SERVED)}"
        )
    shown = next((each for each in _READABLE if each in chosen), None)
    if shown is not None and not listener.is_tls and not sasl.plain_without_tls:
        raise Refused(
            f"listener {listener.name}: {shown} without TLS exposes credentials on the network; use SASL_SSL "
            f"or {MECHANISMS[-1].name}, or set automq.sasl.plain.without.tls=true"
        )
    users = None
    if PLAIN in chosen:
        users = _users_in_file(listener, file) if jaas is None else _users_in_setting(listener, jaas)
    return ListenerLogins(
        mechanisms=chosen,
        session_ms=sasl.max_reauth_ms,
        plain_users=users,
        is_from_jaas_file=users is not None and jaas is None,
    )


def _users_in_file(listener: Listener, file: JaasFile | None) -> Mapping[str, str] | None:
    """Return the PLAIN users of a JAAS file.

    As in Kafka, the listener's section overrides KafkaServer, and the first module with a user wins.
    """
    modules = file.modules(f"{listener.name.lower()}.KafkaServer", "KafkaServer") if file is not None else []
    if custom := next((each for each in modules if each.is_custom), None):
        raise Refused(
            f"listener {listener.name}: the JAAS file of {OPTIONS_VARIABLE} names {custom.class_name}, {_NO_JAVA}"
        )
    plain = [each for each in modules if each.name == "PlainLoginModule"]
    return {name: password for each in reversed(plain) for name, password in each.users.items()} if plain else None


def _users_in_setting(listener: Listener, jaas: str) -> Mapping[str, str]:
    key = f"listener.name.{listener.name.lower()}.{PLAIN_JAAS}"
    try:
        module = parse_jaas(jaas)
    except Refused as refused:
        raise Refused(f"{key}: {refused}") from None
    if module.is_custom:
        raise Refused(f"{key} must name PlainLoginModule. It names {module.class_name}, {_NO_JAVA}")
    if module.name != "PlainLoginModule":
        raise Refused(f'{key} must name PlainLoginModule, with users as user_NAME="PASSWORD"')
    return module.users
