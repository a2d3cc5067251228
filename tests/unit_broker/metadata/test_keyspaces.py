"""The stored form of every keyspace, and that the registry has all such state.

The literal texts are those that release 0.3.0 writes. Never change one: earlier releases read them after a rollback.
"""

import ast
from itertools import pairwise
from pathlib import Path
from uuid import UUID

import automq_broker
import pytest
from automq_broker.commands import meta
from automq_broker.contract.durability import Durability, WalKind
from automq_broker.handlers.configs.describe_configs import check_broker_name
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.keyspaces import RegisteredWal
from automq_broker.metadata.links import Gap, LastKnown, Link
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state import State
from automq_broker.security import credentials, delegation, quotas
from automq_broker.security.acls import Acl

ACL = Acl(2, "zürich", 3, "User:app", "*", 3, 3)
ACL_TEXT = '[2,"zürich",3,"User:app","*",3,3]'
PASSWORD = credentials.Upsertion(user="app", mechanism=1, iterations=4096, salt=b"salt", salted_password=b"p")
QUOTA = quotas.QuotaAlteration([("user", "app"), ("client-id", None)], [("producer_byte_rate", 1000)])
TOKENS = delegation.Tokens({}, delegation.TokenPolicy(secret=b"s", max_lifetime_ms=9, renewal_ms=5), now_ms=1)
TOKEN = delegation.Token(
    token_id="id",
    owner="User:a",
    requester="User:b",
    renewers=["User:c"],
    issued_ms=1,
    max_ms=10,
    expiry_ms=6,
    credentials={"SCRAM-SHA-256:id": "salt=..."},
)
TOKEN_KEY = "49105f4997a7dbc60ec84bd6bad5a5ac308878cdcdb7182617ee3196790c8eb4"

# The stored name: (the keyspace, its entries, the stored entries)
STORED = {
    "points": (
        keyspaces.POINTS,
        {
            3: keyspaces.Point(
                number=3,
                request_id=UUID(int=1),
                created_ms=4,
                expires_ms=5,
                is_confirmed=True,
                next_object_id=9,
                unused_ids=(7, 9),
            )
        },
        {
            "3": '{"created_ms":4,"expires_ms":5,"is_confirmed":true,"next_object_id":9,"number":3,'
            '"request_id":"00000000-0000-0000-0000-000000000001","unused_ids":[7,9]}'
        },
    ),
    "point-numbers": (keyspaces.POINT_NUMBERS, {"last": 3}, {"last": "3"}),
    "features": (keyspaces.FEATURE_LEVELS, {"link.version": 1, "epoch": 2}, {"link.version": "1", "epoch": "2"}),
    "durability": (
        keyspaces.DURABILITY,
        {3: RegisteredWal(17, WalKind.DISK, Durability.ZONAL), "first.pool": Durability.REGIONAL},
        {"3": "17,disk,zonal", "first.pool": "regional"},
    ),
    "pod-volumes": (
        keyspaces.POD_VOLUMES,
        {3: keyspaces.PodVolume(id="u/h", uuid=UUID(int=1), handle="serial:naa.1", own_handle="serial:eui.2")},
        {
            "3": '{"handle":"serial:naa.1","id":"u/h","own_handle":"serial:eui.2",'
            '"uuid":"00000000-0000-0000-0000-000000000001"}'
        },
    ),
    "zonal-volumes": (keyspaces.ZONAL_VOLUMES, {3: "serial:naa.1"}, {"3": "serial:naa.1"}),
    "pairings": (
        keyspaces.PAIRINGS,
        {3: keyspaces.Pairing(broker_epoch=7, number=2, follower_id=1, follower_epoch=5, is_granted=True)},
        {"3": '{"broker_epoch":7,"follower_epoch":5,"follower_id":1,"is_granted":true,"number":2}'},
    ),
    "taken-streams": (
        keyspaces.TAKEN_STREAMS,
        {3: keyspaces.TakenStreams(broker_epoch=7, stream_ids=(4, 9))},
        {"3": '{"broker_epoch":7,"stream_ids":[4,9]}'},
    ),
    "permanent-drains": (keyspaces.PERMANENT_DRAINS, {3: UUID(int=7)}, {"3": "00000000-0000-0000-0000-000000000007"}),
    "awaited-brokers": (keyspaces.AWAITED_BROKERS, {"second": None}, {"second": ""}),
    "guessed-levels": (keyspaces.GUESSED_LEVELS, {"durability.version": None}, {"durability.version": ""}),
    "outages": (
        keyspaces.OUTAGES,
        {3: keyspaces.Outage(broker_epoch=7, began_ms=5, cause="silent", partitions=4, has_takeover=True)},
        {"3": '{"began_ms":5,"broker_epoch":7,"cause":"silent","has_takeover":true,"partitions":4}'},
    ),
    "failovers": (
        keyspaces.FAILOVERS,
        {
            1: keyspaces.Failover(
                node_id=3, began_ms=5, duration_ms=9, cause="silent", partitions=4, method="follower", taken_by=2
            )
        },
        {
            "1": '{"began_ms":5,"cause":"silent","duration_ms":9,"method":"follower","node_id":3,"partitions":4,'
            '"taken_by":2}'
        },
    ),
    "erased-until": (keyspaces.ERASED_UNTIL, {3: 1_700_000_000_000}, {"3": "1700000000000"}),
    "last-erasure": (keyspaces.LAST_ERASURE, {"requested.ms": 5}, {"requested.ms": "5"}),
    "restore-origin": (
        keyspaces.RESTORE_ORIGIN,
        {
            "origin": keyspaces.RestoreOrigin(
                source="s3://b/p",
                source_cluster_id="old",
                point=3,
                point_ms=5,
                cluster_id="new",
                restored_ms=7,
                topics=("t",),
                links={"l": True},
            )
        },
        {
            "origin": '{"cluster_id":"new","links":{"l":true},"point":3,"point_ms":5,"restored_ms":7,'
            '"source":"s3://b/p","source_cluster_id":"old","topics":["t"]}'
        },
    ),
    "restore-holds": (keyspaces.RESTORE_HOLDS, {"links": ""}, {"links": ""}),
    "schema-registries": (keyspaces.SCHEMA_REGISTRIES, {3: None}, {"3": ""}),
    "other-schema-registries": (keyspaces.OTHER_REGISTRIES, {0: "", 7: "g"}, {"0": "", "7": "g"}),
    "schema-losses": (keyspaces.SCHEMA_LOSSES, {"wal": 2, "data": 5}, {"wal": "2", "data": "5"}),
    "managed-configs": (keyspaces.MANAGED_CONFIGS, {"log.retention.ms": None}, {"log.retention.ms": ""}),
    "takeovers": (keyspaces.TAKEOVERS, {"by.survivors": True}, {"by.survivors": "true"}),
    "trash": (keyspaces.TRASH_DEFAULTS, {"retention.ms": 86400000}, {"retention.ms": "86400000"}),
    "topic-policies": (
        keyspaces.TOPIC_POLICIES,
        {("shop.", "operator"): keyspaces.TopicLimits(partitions=0, retention_ms=5, retention_bytes=7)},
        {"shop.:operator": '{"partitions":0,"retention_bytes":7,"retention_ms":5}'},
    ),
    "topic-policy-min-retentions": (keyspaces.MIN_RETENTIONS, {("shop.", "operator"): 5}, {"shop.:operator": "5"}),
    "static-topic-defaults": (keyspaces.STATIC_TOPIC_DEFAULTS, {"retention.ms": "-1"}, {"retention.ms": "-1"}),
    "former-topic-ids": (
        keyspaces.FORMER_TOPIC_IDS,
        {UUID(int=1): UUID(int=2)},
        {"00000000-0000-0000-0000-000000000001": "00000000-0000-0000-0000-000000000002"},
    ),
    "producer-id-floors": (keyspaces.PRODUCER_ID_FLOORS, {4: 1000}, {"4": "1000"}),
    "acls": (keyspaces.ACLS, {ACL: "team/app"}, {ACL_TEXT: "team/app"}),
    "quotas": (
        keyspaces.QUOTAS,
        quotas.texts_of(QUOTA),
        {'["producer_byte_rate",["client-id",null],["user","app"]]': "1000.0"},
    ),
    "scram-credentials": (
        keyspaces.SCRAM_CREDENTIALS,
        credentials.plan_alterations({}, [PASSWORD], b"\1\2").upserts,
        {
            "SCRAM-SHA-256:app": "salt=c2FsdA==,stored_key=48dpIHFaLfSa7IDPFfRzxqJBTome0/BJoy2ca/E6/8c=,"
            "server_key=WgmjNcSkIpU/J7TP2JIkr7XJfyoHcIvwk7aHUIT8KxA=,iterations=4096",
            "decoys": "0102",
        },
    ),
    "delegation-tokens": (
        keyspaces.DELEGATION_TOKENS,
        TOKENS.entries(TOKEN),
        {
            TOKEN_KEY: '{"token_id": "id", "owner": "User:a", "requester": "User:b", "renewers": ["User:c"], '
            '"issued_ms": 1, "max_ms": 10, "credentials": {"SCRAM-SHA-256:id": "salt=..."}}',
            f"expiry:{TOKEN_KEY}": "6",
        },
    ),
    "hidden-records:7": (keyspaces.HIDDEN_RECORDS.of("7"), {8: (keyspaces.HidingStep(5, 1, 9),)}, {"8": "[[5,1,9]]"}),
    "offset-gaps": (keyspaces.OFFSET_GAPS, {8: ((5, 90), (95, 1 << 40))}, {"8": "5-90,95-1099511627776"}),
    "retention-defaults": (keyspaces.RETENTION_DEFAULTS, {"1": '{"retention.ms":"1"}'}, {"1": '{"retention.ms":"1"}'}),
    "user-owners": (keyspaces.USER_OWNERS, {"app": "team/app"}, {"app": "team/app"}),
    "links": (
        keyspaces.LINKS,
        {"old": Link(name="old", bootstrap="a:9092", version=2, topics=("t.*",), copies_acls=True)},
        {"old": '{"bootstrap":"a:9092","copies_acls":true,"name":"old","topics":["t.*"],"version":2}'},
    ),
    "link-groups:old": (keyspaces.LINK_MOVED_GROUPS.of("old"), {"g": 7}, {"g": "7"}),
    "link-acls:old": (keyspaces.LINK_ACLS.of("old"), {ACL: None}, {ACL_TEXT: ""}),
    "link-left-out:old": (keyspaces.LINK_LEFT_OUT_TOPICS.of("old"), {"t": None}, {"t": ""}),
    "link-dropped-configs:old": (keyspaces.LINK_DROPPED_CONFIGS.of("old"), {"t": ("a.b", "c")}, {"t": "a.b,c"}),
    "link-adopted:old": (
        keyspaces.LINK_ADOPTIONS.of("old"),
        {UUID(int=1): 7},
        {"00000000-0000-0000-0000-000000000001": "7"},
    ),
    "link-demoted:old": (
        keyspaces.LINK_DEMOTIONS.of("old"),
        {UUID(int=1): 7},
        {"00000000-0000-0000-0000-000000000001": "7"},
    ),
    "link-local-groups:old": (keyspaces.LINK_LOCAL_GROUPS.of("old"), {"g": None}, {"g": ""}),
    "link-gaps:old": (
        keyspaces.LINK_GAPS.of("old"),
        {("t", 3): Gap(topic_id=UUID(int=1), start=5, end=9, offsets=4, at_ms=7)},
        {"t:3": '{"at_ms":7,"end":9,"offsets":4,"start":5,"topic_id":"00000000-0000-0000-0000-000000000001"}'},
    ),
    "link-last-known:old": (
        keyspaces.LINK_LAST_KNOWN.of("old"),
        {UUID(int=1): LastKnown(reached_ms=7, starts=(0, 2), ends=(5, 9), lacking=1)},
        {"00000000-0000-0000-0000-000000000001": '{"ends":[5,9],"lacking":1,"reached_ms":7,"starts":[0,2]}'},
    ),
    "link-source-gaps:old": (keyspaces.LINK_SOURCE_GAPS.of("old"), {3: ((5, 9),)}, {"3": "5-9"}),
    "link-failing-steps:old": (keyspaces.LINK_FAILING_STEPS.of("old"), {"Reason": "x"}, {"Reason": "x"}),
    "link-groups-in-gaps:old": (keyspaces.LINK_GROUPS_IN_GAPS.of("old"), {"g": "x"}, {"g": "x"}),
    "link-late-commits:old": (keyspaces.LINK_LATE_COMMITS.of("old"), {"g": "x"}, {"g": "x"}),
    "link-groups-left-out:old": (keyspaces.LINK_GROUPS_LEFT_OUT.of("old"), {"g": "x"}, {"g": "x"}),
    "link-guarantees:old": (keyspaces.LINK_GUARANTEES.of("old"), {"t": ("a=b", "c=d")}, {"t": "a=b,c=d"}),
    "link-groups-deselected:old": (keyspaces.LINK_GROUPS_DESELECTED.of("old"), {"g": "x"}, {"g": "x"}),
}


def state_with(name, texts, kind=4):
    state = State("cluster")
    upserts = tuple(text for entry in texts.items() for text in entry)
    state.replay(ConfigsChanged(resource_type=kind, resource_name=name, upserts=upserts, deletes=()))
    return state


def test_every_keyspace_has_its_stored_form_here():
    assert {name.partition(":")[0] for name in STORED} == keyspaces.REGISTRY.keys()


@pytest.mark.parametrize("name", STORED)
def test_a_keyspace_writes_and_reads_the_released_texts(name):
    keyspace, entries, texts = STORED[name]
    assert keyspace.command(entries) == SetConfigs(resource_type=4, resource_name=name, upserts=texts)
    assert keyspace.command(deletes=entries) == SetConfigs(resource_type=4, resource_name=name, deletes=tuple(texts))
    state = state_with(name, texts)
    assert dict(keyspace.read(state)) == entries
    assert {key: keyspace.get(state, key) for key in entries if key in keyspace.read(state)} == entries

    state.replay(keyspace.record(deletes=entries))
    assert (state.configs(4, name), dict(keyspace.read(state))) == ({}, {})
    state.replay(keyspace.record(entries))
    assert list(state.configs(4, name).items()) == list(texts.items())


def test_an_entry_of_a_later_release_does_not_disturb_the_others():
    acls = keyspaces.ACLS.read(state_with("acls", {"[1,2]": "", ACL_TEXT: ""}))
    assert (ACL in acls, len(acls)) == (True, 2)
    state = state_with("durability", {"3": "17,tape,global,more"})
    assert keyspaces.DURABILITY.get(state, 3) == (17, "tape", "global")


def test_the_dump_hides_the_values_of_secret_keyspaces_only():
    def dumped(name, texts, kind=ResourceType.BROKER):
        (row,) = meta._configs(None, state_with(name, texts, kind), None)
        return row["values"]

    changed = {name: shown for name, (_, _, texts) in STORED.items() if (shown := dumped(name, texts)) != texts}
    secret = "scram-credentials", "delegation-tokens"
    assert changed == {name: dict.fromkeys(STORED[name][2], "(hidden)") for name in secret}
    assert dumped("scram-credentials", {"a": "b"}, ResourceType.GROUP) == {"a": "b"}


@pytest.mark.parametrize("name", STORED)
def test_clients_cannot_name_a_keyspace_as_a_broker(name):
    with pytest.raises(ClientFault, match="Broker id must be an integer"):
        check_broker_name(name, None)


# The uses of the broker resource type whose name is computed. In each, the name is "" or a broker id.
COMPUTED_NAMES = {
    ("settings/live.py", "name"),
    ("engine/partitions/manager.py", "name"),
    ("handlers/configs/config_changes.py", "name"),  # check_broker_name has accepted it
    ("handlers/configs/config_changes.py", "node"),
    ("handlers/configs/incremental_alter_configs.py", "resource.resource_name"),  # checked before it is stored
}


def broker_names(source):
    """Yield the expression that follows `ResourceType.BROKER` in each call, tuple or pattern."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call():
                parts = [*node.args, *(each.value for each in node.keywords)]
            case ast.Tuple():
                parts = node.elts
            case ast.MatchClass():
                parts = node.kwd_patterns
            case _:
                continue
        for kind, name in pairwise(map(ast.unparse, parts)):
            if kind in ("ResourceType.BROKER", "int(ResourceType.BROKER)", "ResourceType.BROKER.value"):
                yield name


def test_no_state_is_stored_outside_the_registry():
    """Declare a new table in `keyspaces`. Only the settings of all brokers and of one broker are plain broker configs."""
    root = Path(automq_broker.__file__).parent
    sources = {path.relative_to(root).as_posix(): path.read_text() for path in root.rglob("*.py")}
    del sources["metadata/keyspace.py"]
    found = {
        (path, name)
        for path, source in sources.items()
        if "ResourceType.BROKER" in source
        for name in broker_names(source)
        if name not in ("''", "str(node_id)")
    }
    assert found == COMPUTED_NAMES
    assert [path for path, source in sources.items() if "Keyspace(" in source] == ["metadata/keyspaces.py"]
