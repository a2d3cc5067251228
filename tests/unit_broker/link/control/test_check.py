"""`check` reports what would fail later, and how clients' access would change."""

import pytest
from automq_broker.contract.admin import links as api
from automq_broker.link.control.context import Access
from automq_broker.link.source import SourceDenied, SourceUnsupported
from automq_broker.metadata import features, keyspaces
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.security.acls import Acl, Kind, Operation, Pattern, Permission
from automq_broker.wire.codes import ErrorCode
from fakes.engine.link_control_world import reasons, wanted
from fakes.metadata.link_control import Unconnected, link_control_of
from fakes.metadata.meta_port import MetaPort
from fakes.metadata.meta_world import MetaWorld
from fakes.source import FakeCluster
from fakes.virtual_time import LoopClock, run_virtual

NO_AUTHORIZER, DENYING, ALLOWING = Access(), Access(True, False), Access(True, True)
DEFAULT = "allow.everyone.if.no.acl.found"


@pytest.fixture
def source():
    cluster = FakeCluster()
    log = cluster.create_topic("t").logs[0]
    for number in range(100):
        log.write([bytes(1000)], timestamp=number)
    return cluster


def check(source, access=NO_AUTHORIZER, stored=None, **settings):
    async def scenario():
        world = MetaWorld(nodes=1)
        levels = {features.TRANSACTION_VERSION: "2"}
        for name, upserts in {"features": levels, **(stored or {})}.items():
            world.do(SetConfigs(resource_type=ResourceType.BROKER, resource_name=name, upserts=upserts))
        control = link_control_of(MetaPort(world), LoopClock(), Unconnected({"old:9092": source}), access=access)
        return await control.act(api.CheckLinkRequest(link=wanted(**settings)))

    return run_virtual(scenario())


def warned(checked):
    return {each.reason: each.message for each in checked.warnings}


def allow(user, kind, name, *operations):
    return [Acl(kind, name, Pattern.LITERAL, f"User:{user}", "*", each, Permission.ALLOW) for each in operations]


def refusing(error, *calls):
    def on_call(name):
        if name in calls:
            raise error

    return on_call


def test_a_plain_source_only_lacks_a_fence(source):
    checked = check(source)
    assert (checked.problems, list(warned(checked)), checked.fence_scope) == ((), ["NoFence"], "")


def test_missing_rights_of_the_login_are_named(source):
    source.create_topic("t-empty")
    source.groups["billing"].commit("t", 0, 5)
    source.allows_by_default = False
    source.acls = [
        *allow("link", Kind.TOPIC, "t", Operation.READ),
        *allow("link", Kind.TOPIC, "t-empty", Operation.WRITE),
        *allow("link", Kind.GROUP, "billing", Operation.DESCRIBE),
        *allow("link", Kind.CLUSTER, "kafka-cluster", Operation.DESCRIBE),
    ]
    checked = check(source, groups=(".*",))
    found = warned(checked)
    assert reasons(checked.problems) == [("t-empty", "SourceRefused")]
    assert (found["NoWriteRight"].endswith(": t"), found["NoReturnRight"].endswith(": billing")) == (True, True)
    assert ("lacks Alter" in found["NoFence"], checked.can_fence) == (True, False)


@pytest.mark.parametrize("acls", [False, True])
def test_a_cluster_without_an_authorizer_would_open_a_protected_source(source, acls):
    source.acls, source.super_users = allow("app", Kind.TOPIC, "t", Operation.READ), {"User:link"}
    checked = check(source, acls=acls)
    assert ("copied ACLs would have no effect" in warned(checked)["NoAuthorizer"]) == acls
    assert "does not stop super users" in checked.fence_scope


@pytest.mark.parametrize(
    ("default", "access", "acls", "expected"),
    [
        ("true", DENYING, True, {"OpenAtSource": "topic t-open"}),
        (None, DENYING, True, {"OpenAtSource": "topic t-open"}),
        ("false", DENYING, True, {}),
        ("false", DENYING, False, {"AclsNotCopied": "add --acls"}),
        ("true", ALLOWING, True, {}),
        ("false", ALLOWING, True, {"OpenHere": "topic t-open"}),
        ("true", ALLOWING, False, {"AclsNotCopied": "add --acls", "OpenHere": "topic t"}),
    ],
)
def test_resources_that_are_open_in_only_one_cluster_are_named(source, default, access, acls, expected):
    source.create_topic("t-open")
    source.acls, source.super_users = allow("*", Kind.TOPIC, "t", Operation.READ), {"User:link"}
    source.broker_configs[DEFAULT] = default
    found = warned(check(source, access, acls=acls))
    assert {reason: message.rpartition(": ")[2] for reason, message in found.items()} == expected


def test_users_quotas_and_cluster_acls_that_this_cluster_lacks_are_named(source):
    source.scram_users = ["app", "present", "tool"]
    source.quota_entities = [(("user", "app"),), (("client-id", None),)]
    source.super_users = {"User:link"}
    source.acls = allow("app", Kind.TOPIC, "t", Operation.READ)
    source.acls += allow("tool", Kind.CLUSTER, "kafka-cluster", Operation.CREATE)
    stored = {
        keyspaces.SCRAM_CREDENTIALS.name: {"SCRAM-SHA-512:present": ""},
        keyspaces.QUOTAS.name: {'["producer_byte_rate",["user","app"]]': "1000.0"},
    }
    checked = check(source, DENYING, stored, acls=True)
    assert [(each.reason, each.subject or each.message.rpartition(": ")[2]) for each in checked.warnings] == [
        ("ClusterAclsNotCopied", "User:tool"),
        ("NoLogin", "User:app"),
        ("QuotasNotCopied", "client-id <default>"),
        ("UsersNotCopied", "User:tool"),
    ]


@pytest.mark.parametrize("error", [SourceDenied("denied"), SourceUnsupported("no such API")])
def test_a_source_that_refuses_lookups_is_still_checked(source, error):
    source.on_call = refusing(error, "acls", "rights", "scram_users", "quota_entities", "list_groups")
    checked = check(source)
    assert ([each.name for each in checked.topics], checked.problems) == (["t"], ())
    assert [each.reason for each in checked.warnings] == ["NoAuthorizer", "NoFence", *["NotChecked"] * 5]
    assert reasons(check(source, acls=True, groups=(".*",)).problems) == [("", "SourceRefused")] * 2


def test_no_fence_is_claimed_for_amazon_msk(source):
    source.acls, source.is_msk = [], True
    checked = check(source)
    assert (checked.can_fence, checked.fence_scope) == (False, "")
    assert "IAM" in warned(checked)["NoFence"]
    assert "IamNotCopied" in warned(checked)


@pytest.mark.parametrize(("protocol", "is_refused"), [("2.8-IV1", True), ("0.11.0", True), ("3.6-IV2", False)])
def test_a_topic_that_stores_new_records_in_an_old_format_is_refused_despite_a_start_time(source, protocol, is_refused):
    source.topics["t"].configs["message.format.version"] = "0.10.2-IV0"
    source.broker_configs["inter.broker.protocol.version"] = protocol
    assert reasons(check(source, start_time_ms=1000).problems) == [("t", "OldFormat")] * is_refused


def test_retention_that_the_copy_may_not_outrun_is_named(source):
    source.topics["t"].configs["retention.ms"] = "3600000"
    source.create_topic("t-short", configs={"cleanup.policy": "compact", "delete.retention.ms": "100"})
    source.create_topic("t-hour", configs={"cleanup.policy": "compact", "delete.retention.ms": "3600000"})
    fast, slow = warned(check(source)), warned(check(source, bytes_per_second=10))
    assert (fast["ShortTombstones"].endswith(": t-short"), "ShortRetention" in fast) == (True, False)
    assert (slow["ShortTombstones"].endswith(": t-hour, t-short"), slow["ShortRetention"][-3:]) == (True, ": t")


def test_tiered_topics_are_sized_from_a_sample_or_named(source):
    size = sum(map(len, source.log("t").batches))
    source.create_topic("t2").logs[0].write([bytes(1000)])
    source.topic_defaults["remote.storage.enable"] = "false"
    for topic in source.topics.values():
        topic.configs["remote.storage.enable"] = "true"
    source.remote_read_s = 0.8
    assert [each.size_bytes for each in check(source).topics] == [size, size // 100]
    source.remote_read_s = 60
    assert warned(check(source))["NotSized"].endswith("t, t2")


def test_groups_that_would_not_read_the_same_records_are_named(source):
    source.create_topic("payments")
    for name, offset in {"g-fine": 100, "g-behind": 10, "g-stale": 500, "g-flink": 60, "g-two": 60, "left": 60}.items():
        source.groups[name].commit("t", 0, offset)
    source.groups["g-flink"].is_simple = True
    source.groups["g-two"].commit("payments", 0, 0)
    for name in ("g-hidden", "hidden"):
        source.groups[name].members, source.groups[name].error = 1, ErrorCode.GROUP_AUTHORIZATION_FAILED
    checked = check(source, groups=("g-.*",), start_time_ms=50)
    found = {reason: message.rpartition(": ")[2] for reason, message in warned(checked).items()}
    assert {reason: found[reason] for reason in found.keys() - {"NoFence", "RecordsLeftOut"}} == {
        "GroupMissedRecords": "g-behind",
        "StaleOffsets": "g-stale",
        "NeedsMoveGroup": "g-flink",
        "GroupReadsOtherTopics": "g-two (payments)",
        "GroupUnknown": "hidden",
    }
    assert "left" in checked.groups
    assert ["g-hidden" in each.message for each in checked.problems] == [True]
