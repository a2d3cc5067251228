"""Translation of a --command-config file, written for the Java clients or for librdkafka, to librdkafka properties."""

import os
import re
from pathlib import Path
from typing import Final

import click

from automq_broker.adapters.properties_file import read_properties
from automq_broker.contract.schema_registry import (
    CLIENT_CREDENTIALS_SOURCE,
    CLIENT_PREFIX,
    CLIENT_URL,
    CLIENT_USER_INFO,
)
from automq_broker.kafka_client.java_properties import (
    check_placeholders,
    translate_key_store,
    translate_trust_store,
    trimmed,
)
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.spelling import nearest, with_suggestions
from automq_broker.tls_formats.cipher_suites import openssl_ciphers

_JAVA_ONLY_KEYS: Final = """\
bootstrap.controllers buffer.memory compression.gzip.level compression.lz4.level compression.zstd.level config.providers
default.api.timeout.ms exclude.internal.topics interceptor.classes key.deserializer key.serializer max.block.ms
metadata.max.idle.ms metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms
partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms partitioner.class partitioner.ignore.keys
receive.buffer.bytes sasl.client.callback.handler.class sasl.jaas.config sasl.kerberos.ticket.renew.jitter
sasl.kerberos.ticket.renew.window.factor sasl.login.callback.handler.class sasl.login.class sasl.login.connect.timeout.ms
sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds sasl.login.refresh.min.period.seconds
sasl.login.refresh.window.factor sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms
sasl.login.retry.backoff.ms sasl.oauthbearer.assertion.template.file sasl.oauthbearer.clock.skew.seconds
sasl.oauthbearer.expected.audience sasl.oauthbearer.expected.issuer sasl.oauthbearer.header.urlencode
sasl.oauthbearer.jwks.endpoint.refresh.ms sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms
sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.url sasl.oauthbearer.jwt.retriever.class
sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.scope.claim.name security.providers send.buffer.bytes
share.acquire.mode socket.connection.setup.timeout.max.ms ssl.enabled.protocols ssl.engine.factory.class
ssl.keymanager.algorithm ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.type ssl.protocol ssl.provider
ssl.secure.random.implementation ssl.trustmanager.algorithm ssl.truststore.certificates ssl.truststore.location
ssl.truststore.password ssl.truststore.type transaction.two.phase.commit.enable value.deserializer value.serializer
bootstrap.resolve.timeout.ms buffer.memory.allocation.strategy metadata.cluster.check.enable partitioner.rack.aware
sasl.oauthbearer.allow.unverified.audience sasl.oauthbearer.allow.unverified.issuer
"""
"""The keys in the ConfigDefs of Kafka 4.4's producer, consumer and admin client that librdkafka lacks."""
_JAVA_ONLY: Final = frozenset(_JAVA_ONLY_KEYS.split())
_RENAMED: Final = {"fetch.max.wait.ms": "fetch.wait.max.ms", "max.request.size": "message.max.bytes"}
_VALUES: Final = {
    ("ssl.endpoint.identification.algorithm", ""): "none",
    ("auto.offset.reset", "none"): "error",
    ("client.dns.lookup", "default"): "use_all_dns_ips",
    ("group.protocol", "consumer"): "consumer",
}
"""librdkafka's value for each (key, lower-case Java value)."""
_ASSIGNORS: Final = {
    "RangeAssignor": "range",
    "RoundRobinAssignor": "roundrobin",
    "CooperativeStickyAssignor": "cooperative-sticky",
}
_SECURITY_KEYS: Final = (
    "security.protocol",
    "sasl.mechanism",
    "sasl.jaas.config",
    "ssl.ca.location",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.keystore.location",
)
"""Keys whose misspelling is an error, because the client would connect without TLS or trust the system's CAs."""
_JAAS: Final = re.compile(r"""(username|password|tokenauth)\s*=\s*(?:"((?:\\.|[^"\\])*)"|'([^']*)'|([^\s;]+))""")


def read_client_properties(path: Path) -> dict[str, str]:
    """Return the file as librdkafka properties. Warns on stderr about unknown keys. Raises Refused."""
    given = {_RENAMED.get(key, key): value for key, value in _read(path).items() if not _is_for_registry(key)}
    try:
        check_placeholders(given)
        _drop_unknown(given, path)
        _translate_values(given)
        protocol = given.get("security.protocol", "").upper()
        _translate_login(given, is_needed=protocol.startswith("SASL"))
        if protocol.endswith("SSL"):
            _warn_of_tls_versions(given, path)
            translate_trust_store(given)
            translate_key_store(given)
    except Refused as refused:
        raise Refused(f"{path}: {refused}") from refused
    return {name: value for name, value in given.items() if name not in _JAVA_ONLY}


def read_registry_properties(path: Path) -> dict[str, str]:
    """Return the file's properties for a schema registry, with librdkafka's names for TLS. Raises Refused.

    The result is empty if the file has no schema.registry.url. Its keys have no prefix.
    """
    given = {key: value for key, value in _read(path).items() if _is_for_registry(key)}
    if not given.get(CLIENT_URL):
        return {}
    given = {key.removeprefix(CLIENT_PREFIX): value for key, value in given.items()}
    try:
        translate_trust_store(given)
        translate_key_store(given)
    except Refused as refused:
        raise Refused(f"{path}: {CLIENT_PREFIX}ssl: {refused}") from refused
    return given


def _read(path: Path) -> dict[str, str]:
    return {each.key: trimmed(each.key, each.value) for each in read_properties(path)}


def _is_for_registry(key: str) -> bool:
    return key.startswith(CLIENT_PREFIX) or key in (CLIENT_USER_INFO, CLIENT_CREDENTIALS_SOURCE)


def _drop_unknown(given: dict[str, str], path: Path) -> None:
    """Remove unknown keys. The Java clients ignore them, so applications keep their own settings in the same file."""
    unknown = [key for key in given if key not in _JAVA_ONLY and not _is_librdkafka_key(key)]
    misspelt = [key for key in unknown if nearest(key, set(_SECURITY_KEYS) - given.keys(), cutoff=0.9)]
    if misspelt:
        raise Refused(f"no client has the property {with_suggestions(misspelt, _SECURITY_KEYS)}")
    if unknown:
        click.echo(f"automq: {path}: ignoring unknown properties: {with_suggestions(unknown, _JAVA_ONLY)}", err=True)
    for key in unknown:
        del given[key]


def _is_librdkafka_key(key: str) -> bool:
    """Whether the installed librdkafka knows `key`.

    It offers no key list, so try a config whose invalid last key prevents a client.
    """
    try:
        from confluent_kafka import KafkaException, Producer  # noqa: PLC0415 - an optional extra
    except ImportError:
        return True  # only the console works without the library, and it ignores unknown keys
    try:
        Producer({key: "", "": ""})
    except (KafkaException, ValueError, TypeError) as error:
        unknown = re.search(r'No such configuration property: "([^"]+)"', str(error))
        return bool(key) and not (unknown and key.endswith(unknown[1]))  # it reports topic.x as x
    return True


def _translate_values(given: dict[str, str]) -> None:
    for key, value in given.items():
        given[key] = _VALUES.get((key, value.lower()), value)
    if suites := openssl_ciphers(re.findall(r"[^,\s]+", given.pop("ssl.cipher.suites", ""))):
        given["ssl.cipher.suites"] = suites
    if strategy := given.get("partition.assignment.strategy"):
        names = [_ASSIGNORS.get(each.rpartition(".")[2], each) for each in re.findall(r"[^,\s]+", strategy)]
        # If the list mixes eager and cooperative assignors, Java rebalances eagerly, while librdkafka rejects the list.
        given["partition.assignment.strategy"] = ",".join([n for n in names if n != "cooperative-sticky"] or names)


def _translate_login(given: dict[str, str], *, is_needed: bool) -> None:
    line = given.get("sasl.jaas.config", "")
    options = {
        name: re.sub(r'\\(["\\])', r"\1", double) or single or bare
        for name, double, single, bare in _JAAS.findall(line)
    }
    if is_needed and not line and "sasl.username" not in given:
        from automq_broker.settings.kafka_variables import jaas_file  # noqa: PLC0415 - slow to import

        if file := jaas_file(os.environ):
            options = next((each.options for each in file.modules("KafkaClient")), {})
    if options.get("tokenauth", "").lower() == "true":
        raise Refused("automq cannot log in with a delegation token (tokenauth=true); Kafka's own tools can")
    given.update({f"sasl.{name}": options[name] for name in ("username", "password") if name in options})
    is_for_librdkafka = "sasl.oauthbearer.method" in given or "sasl.oauthbearer.config" in given
    if is_needed and "OAuthBearerLoginModule" in line and not is_for_librdkafka:
        raise Refused(
            "Java's OAuth login classes cannot run here; add sasl.oauthbearer.method=oidc, sasl.oauthbearer.client.id, "
            "sasl.oauthbearer.client.secret and sasl.oauthbearer.token.endpoint.url"
        )


def _warn_of_tls_versions(given: dict[str, str], path: Path) -> None:
    if "TLSv1.2" not in (given.get("ssl.enabled.protocols") or "TLSv1.2"):
        click.echo(f"automq: {path}: ignoring ssl.enabled.protocols: the client offers TLS 1.2 and 1.3", err=True)
