"""Files and variables that were written for Kafka are read as Kafka reads them; misspelt names are refused."""

from pathlib import Path

import pytest
from automq_broker.assembly.listeners import limits
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata.configs import topic as topic_configs
from automq_broker.settings import from_assignments, load_settings
from automq_broker.settings.loading.ignored_keys import ignorable_keys, why_ignored, why_refused
from automq_broker.settings.loading.load import SPECS

TLS = ("listeners=SSL://:9093", "ssl.keystore.location=/key.pem")
PLAIN = (
    "listeners=SASL_SSL://:9093,OUT://:9094",
    "listener.security.protocol.map=SASL_SSL:SASL_SSL,OUT:SASL_SSL",
    "ssl.keystore.location=/key.pem",
    "sasl.enabled.mechanisms=PLAIN",
)
JAAS = """\
// Users of all listeners
KafkaServer {
    org.apache.kafka.common.security.scram.ScramLoginModule required;
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="ops" password="hunter2"
    user_ops="hunter2" /* user_gone="x" */
    user_ann="a;b}c";
};
out.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_guest="hunter3"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="zk" password="zk"; };
"""


def load(*assignments: str, file: Path | None = None, **environment: str):
    return load_settings(config_file=file, environment=environment, flags=from_assignments(assignments))


def refusal(*assignments: str, file: Path | None = None, **environment: str) -> str:
    with pytest.raises(Refused) as refused:
        load(*assignments, file=file, **environment)
    assert "\n" not in str(refused.value)
    return str(refused.value)


def naming(file: Path) -> dict[str, str]:
    return {"KAFKA_OPTS": f"-Xmx1g -Djava.security.auth.login.config={file} -Dother=1"}


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("log.retention.hour", "log.retention.hours"),
        ("log.cleanup.polcy", "log.cleanup.policy"),
        ("log.cleaner.enabled", "log.cleaner.enable"),
        ("LOG.RETENTION.MS", "log.retention.ms"),
        ("retention.ms", "log.retention.ms"),
        ("group.share.max.sise", "group.share.max.size"),
        ("transaction.max.timeout", "transaction.max.timeout.ms"),
        ("sasl.enabled.mechanism", "sasl.enabled.mechanisms"),
        ("autobalancer.controller.enabled", "autobalancer.controller.enable"),
        ("zookeeper.conect", "zookeeper.connect"),
        ("listener.name.ssl.ssl.client.auht", "listener.name.ssl.ssl.client.auth"),
        ("listener.name.ssl.plian.sasl.jaas.config", "listener.name.ssl.plain.sasl.jaas.config"),
    ],
)
def test_a_misspelt_name_is_refused_with_the_right_one_at_the_start_and_at_run_time(typed: str, meant: str) -> None:
    assert f"the nearest name is {meant} " in refusal(f"{typed}=1")
    with pytest.raises(Refused, match=f"the nearest name is {meant} "):
        load().with_dynamic(cluster={}, broker={typed: "1"})


def test_no_setting_is_ignored_when_it_loses_its_last_letter() -> None:
    assert [name for name in SPECS if why_ignored(name[:-1])] == []


def test_one_message_lists_the_wrong_keys_of_all_sources(tmp_path: Path) -> None:
    (file := tmp_path / "server.properties").write_text('log.retention.hour=720\nuser_ann="hunter2"\n')
    message = refusal("log.cleanup.polcy=compact", "process.roles=controller", file=file, AUTOMQ_LOG_ROLL_HOUR="1")
    assert message.startswith("5 settings are refused")
    for part in ("server.properties:1", "log.cleanup.policy", "AUTOMQ_LOG_ROLL_HOUR", "no separate controller"):
        assert part in message
    assert "hunter2" not in message


def test_a_jaas_file_given_as_the_configuration_is_refused_without_its_passwords(tmp_path: Path) -> None:
    (file := tmp_path / "jaas.conf").write_text(JAAS)
    assert "hunter" not in refusal(file=file)


def test_every_listed_key_of_kafka_and_automq_is_ignored_with_a_reason() -> None:
    keys = {key for key in ignorable_keys() if why_refused(key, "broker") is None} | {
        "rsm.config.storage.backend.class",
        "listener.name.ssl.ssl.endpoint.identification.algorithm",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config",
        "listener.name.plaintext.max.connections",
    }
    assert {each.key for each in load(*(f"{key}=broker" for key in keys)).ignored} == keys


def test_a_misspelt_listener_does_not_run_without_its_client_authentication() -> None:
    assert "the nearest name is ssl " in refusal(*TLS, "listener.name.sll.ssl.client.auth=required")


def test_a_variable_reaches_a_listener_with_an_underscore_in_its_name() -> None:
    settings = load(
        *PLAIN,
        AUTOMQ_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_LOCATION="/own.pem",
        AUTOMQ_LISTENER_NAME_OUT_PLAIN_SASL_JAAS_CONFIG='PlainLoginModule required user_ann="pw";',
        AUTOMQ_CLUSTER_ID="A" * 22,
        AUTOMQ_PORT="tcp://10.0.0.1:9092",
    )
    assert settings.tls_of("SASL_SSL").keystore_location == "/own.pem"
    assert settings.logins["OUT"].plain_users == {"ann": "pw"}
    assert (settings.text("automq.cluster.id"), settings.ignored) == ("A" * 22, [])


def test_all_unknown_topic_configs_are_named_with_suggestions() -> None:
    with pytest.raises(ClientFault) as fault:
        topic_configs.validate({"retention.m": "1", "segment.ms": "1", "cleanup.polcy": "compact", "colour": "red"})
    assert fault.value.message == (
        "Unknown topic config name: retention.m (did you mean retention.ms?), "
        "cleanup.polcy (did you mean cleanup.policy?), colour"
    )


def test_kafka_variables_are_not_read_and_the_warning_names_the_variable_to_use() -> None:
    settings = load(KAFKA_NUM_PARTITIONS="6", KAFKA_CFG_BROKER_RACK="a", KAFKA_HEAP_OPTS="-Xmx1g", KAFKA_PORT="tcp://x")
    assert settings.topics.num_partitions == 1
    reasons = {each.key: each.reason for each in settings.ignored}
    assert reasons.keys() == {"KAFKA_NUM_PARTITIONS", "KAFKA_CFG_BROKER_RACK"}
    assert "AUTOMQ_BROKER_RACK" in reasons["KAFKA_CFG_BROKER_RACK"]


@pytest.mark.parametrize(
    ("words", "value"),
    [
        ("LOG_RETENTION_HOURS", "720"),
        ("LOG_CLEANUP_POLICY", "compact"),
        ("AUTHORIZER_CLASS_NAME", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", "required"),
    ],
)
def test_a_kafka_variable_that_protects_data_stops_the_start_until_it_is_replaced(words: str, value: str) -> None:
    assert f"rename it to AUTOMQ_{words}" in refusal(**{f"KAFKA_{words}": value})
    assert len(load(**{f"KAFKA_{words}": value, f"AUTOMQ_{words}": value}).ignored) == 1


def test_a_kafka_variable_with_the_default_value_is_only_a_warning() -> None:
    assert len(load(KAFKA_LOG_RETENTION_HOURS="168").ignored) == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_plain_users_come_from_the_listeners_section_of_a_jaas_file(tmp_path: Path, encoding: str) -> None:
    (file := tmp_path / "jaas.conf").write_text(JAAS, encoding=encoding, newline="\r\n")
    settings = load(*PLAIN, **naming(file))
    file.unlink()
    users = {name: each.plain_users for name, each in settings.with_dynamic(cluster={}).logins.items()}
    assert users == {"SASL_SSL": {"ops": "hunter2", "ann": "a;b}c"}, "OUT": {"guest": "hunter3"}}
    assert (settings.ignored, "hunter" in repr((settings, settings.jaas_file))) == ([], False)


def test_a_jaas_file_in_utf16_stops_the_start(tmp_path: Path) -> None:
    (file := tmp_path / "jaas.conf").write_text(JAAS, encoding="utf-16")
    with pytest.raises(Refused, match=r"jaas\.conf: it is UTF-16"):
        load(*PLAIN, **naming(file))


def test_a_listeners_own_users_replace_those_of_the_jaas_file(tmp_path: Path) -> None:
    (file := tmp_path / "jaas.conf").write_text(JAAS)
    own = 'listener.name.out.plain.sasl.jaas.config=PlainLoginModule required user_bob="pw";'
    assert load(*PLAIN, own, **naming(file)).logins["OUT"].plain_users == {"bob": "pw"}


@pytest.mark.parametrize("name", ["com.example.LdapLoginModule", "com.example.PlainLoginModule"])
def test_a_custom_login_class_stops_the_start(tmp_path: Path, name: str) -> None:
    module = f'{name} required user_ann="hunter2";'
    (file := tmp_path / "jaas.conf").write_text(JAAS.replace("KafkaServer {", f"KafkaServer {{ {module}", 1))
    for message in (
        refusal(*PLAIN, **naming(file)),
        refusal(*PLAIN, f"listener.name.out.plain.sasl.jaas.config={module}"),
    ):
        assert (f"{name}, but Java classes cannot run here" in message, "hunter" in message) == (True, False)


@pytest.mark.parametrize("text", [None, JAAS[:-4], JAAS.replace("required", ""), 'user_ops="hunter2";'])
def test_a_bad_jaas_file_stops_only_a_broker_that_needs_it(tmp_path: Path, text: str | None) -> None:
    file = tmp_path / "jaas.conf"
    if text is not None:
        file.write_text(text)
    message = refusal(*PLAIN, **naming(file))
    assert (str(file) in message, "KAFKA_OPTS" in message, "hunter" in message) == (True, True, False)
    assert [each.key for each in load(**naming(file)).ignored] == [str(file)]


def test_lists_and_choices_take_kafkas_spellings() -> None:
    groups = load(
        "group.coordinator.rebalance.protocols=classic,CONSUMER,share",
        "group.consumer.assignors=org.apache.kafka.coordinator.group.assignor.RangeAssignor,uniform",
        "group.consumer.migration.policy=UPGRADE",
    ).consumer_groups
    assert groups.group_coordinator_rebalance_protocols == ("classic", "consumer", "share")
    assert (groups.group_consumer_assignors, groups.group_consumer_migration_policy) == (
        ("range", "uniform"),
        "upgrade",
    )


def test_obsolete_tls_versions_are_dropped_with_a_warning_but_not_replaced() -> None:
    settings = load(*TLS, "ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1")
    assert settings.tls_of("SSL").enabled_protocols == ("TLSv1.2",)
    assert [each.key.split()[0] for each in settings.ignored] == ["TLSv1.1", "TLSv1"]
    assert "allowed: any of TLSv1.2, TLSv1.3" in refusal(*TLS, "ssl.enabled.protocols=TLSv1.1")


def test_a_private_key_on_lines_that_are_not_continued_is_not_printed(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("\nssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMG\n-----END PRIVATE KEY-----\n")
    message = refusal(file=file)
    assert ("line 2" in message, "backslash" in message, "MIGH" in message) == (True, True, False)


def test_an_unquoted_off_from_yaml_turns_the_console_off() -> None:
    assert load("automq.console.mode=false").node.console_mode == "off"


@pytest.mark.parametrize(
    "assignment",
    [
        "group.min.session.timeout.ms=0",
        "broker.heartbeat.interval.ms=50",
        "max.connections=0",
        "socket.request.max.bytes=1",
        "sasl.server.max.receive.size=1",
        "offsets.retention.check.interval.ms=9223372036854775807",
    ],
)
def test_extreme_values_that_kafka_allows_are_accepted(assignment: str) -> None:
    name, value = assignment.split("=")
    assert load(assignment).text(name) == value


@pytest.mark.parametrize(("given", "limit"), [(-1, 64 << 20), (0, 64 << 20), (1024, 1 << 20), (5 << 20, 5 << 20)])
def test_request_memory_has_a_usable_limit_for_every_value_of_kafka(given: int, limit: int) -> None:
    assert limits(load(f"queued.max.request.bytes={given}")).in_flight_bytes == limit
