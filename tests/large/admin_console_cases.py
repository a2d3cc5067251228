"""The calls of the web console, by a user who signs in as `tool`."""

import json

from automq_broker.admin.http import CONSOLE_PATH
from large.cases import covers
from large.large_broker import GROUPS, PARTITIONS, PASSWORD, TOPICS, USERS, until
from large.routes import console_calls


class Visitor:
    """A signed-in user of the console."""

    def __init__(self, large):
        self._large, self._authorization = large, ""
        self._authorization = self.ask("login", user="tool", password=PASSWORD)["authorization"]

    def ask(self, call, /, **fields):
        path, body = f"{CONSOLE_PATH}api/{call}", json.dumps(fields).encode()
        return json.loads(self._large.http("POST", path, body, self._authorization))

    def view(self, view, **fields):
        self._large.sent.update(console_calls(f"cluster {view}"))
        return self.ask("cluster", view=view, **fields)


@covers(f"GET {CONSOLE_PATH}", *console_calls("login", "session", "logout", "brokers", "broker-configs", "topics"))
def first_pages(large):
    with large.measuring():
        assert b"importmap" in large.http("GET", CONSOLE_PATH)
        visitor = Visitor(large)
        assert visitor.ask("session")["visitor"]["name"] == "tool"
        assert visitor.ask("broker-configs", node_id=visitor.ask("brokers")["brokers"][0]["node_id"])["configs"]
        assert {each["name"] for each in visitor.ask("topics")["topics"]} >= set(TOPICS)
        visitor.ask("logout")


@covers(*console_calls("groups", "topic-groups"))
def all_groups_and_those_of_a_topic(large):
    visitor = Visitor(large)
    with large.measuring():
        groups = visitor.ask("groups")["groups"]
        readers = visitor.ask("topic-groups", topic=TOPICS[1])["groups"]
    assert {each["name"] for each in groups if each["lag"] is not None} >= set(GROUPS)
    assert {each["name"] for each in readers} & set(GROUPS) == set(GROUPS[:2])


@covers(*console_calls("group", "reset-preview", "reset-offsets", "delete-group"))
def group_of_many_topics(large):
    visitor, topics = Visitor(large), TOPICS[:1500]
    offsets = [{"partition_index": index, "committed_offset": 0} for index in PARTITIONS]
    large.root.ok(
        "OffsetCommit", 9, group_id="shown", topics=[{"name": each, "partitions": offsets} for each in topics]
    )
    with large.measuring():
        rows = visitor.ask("group", group="shown")["partitions"]
        visitor.ask("reset-preview", group="shown", topic=rows[0]["topic"], to="end")
        visitor.ask("reset-offsets", group="shown", topic=rows[0]["topic"], offsets=[(0, rows[0]["end"])])
    # The coordinator lists the tombstones of one group in one step.
    with large.measuring(lines_max=50 * len(rows)):
        visitor.ask("delete-group", group="shown")
    assert [(row["topic"], row["partition"]) for row in rows] == [(t, n) for t in sorted(topics) for n in PARTITIONS]


@covers(
    *console_calls("create-topic", "grow-topic", "configure-topic", "delete-topic"),
    *console_calls("configs", "partitions", "topic-durability", "topic-table", "send", "records"),
)
def topic_with_many_partitions(large):
    visitor, topic = Visitor(large), {"topic": "shown"}
    with large.measuring():
        visitor.ask("create-topic", **topic, partitions=100, configs={})
        visitor.ask("grow-topic", **topic, partitions=200)
        visitor.ask("configure-topic", **topic, configs={"retention.ms": "1000000"})
        assert any(each["is_set"] for each in visitor.ask("configs", **topic)["configs"])
        assert visitor.ask("topic-table", **topic) == {"table": None}
        assert visitor.ask("topic-durability", **topic)["durability"]["effective"] == "zonal"
        until(lambda: all(row["end"] == 0 for row in visitor.ask("partitions", **topic)["partitions"]))
        visitor.ask("send", **topic, value="text")
        assert len(visitor.ask("records", **topic, ranges=[(n, 0, 1) for n in range(200)])["records"]) == 1
        visitor.ask("delete-topic", **topic)


@covers(
    *console_calls("users", "create-user", "set-password", "delete-user", "create-acls", "delete-acl", "set-quotas")
)
def users_and_acls(large):
    visitor = Visitor(large)
    resource = {"resource_type": 2, "resource_name": "shown", "pattern_type": 3}
    acl = resource | {"principal": "User:shown", "host": "*", "operation": 3, "permission": 3}
    with large.measuring():
        visitor.ask("create-user", user="shown", password="first", mechanism="SCRAM-SHA-256")
        visitor.ask("set-password", user="shown", password="second")
        visitor.ask("create-acls", acls=[acl])
        visitor.ask("set-quotas", entity={"user": "shown"}, quotas={"producer_byte_rate": 1e6})
        found = visitor.ask("users")
        visitor.ask("set-quotas", entity={"user": "shown"}, quotas={"producer_byte_rate": None})
        visitor.ask("delete-acl", **acl)
        visitor.ask("delete-user", user="shown")
    assert {each["user"] for each in found["credentials"]} >= {*USERS, "shown"}
    assert len(found["acls"]) > 2 * len(USERS)
    assert acl in found["acls"]


@covers(
    *console_calls("cluster overview", "cluster sizes", "cluster decisions"),
    *console_calls("cluster dry-run", "cluster cost", "cluster managed-users"),
)
def views_of_the_cluster(large):
    visitor = Visitor(large)
    with large.measuring():
        assert visitor.view("overview")["cluster"]["topics"] >= len(TOPICS)
        (sizes,) = visitor.view("sizes")["reports"].values()
        assert dict(sizes["rows"]).keys() >= set(TOPICS)
        assert "moves" in visitor.view("decisions")
        assert sum(visitor.view("dry-run")["partitions"].values()) >= 3 * len(TOPICS)
        assert visitor.view("cost")["topics"]
        assert visitor.view("cost", load={"bytes_per_s": 1e8, "fan_out": 2, "retention_s": 1e5, "zones": 3})[
            "zone_bills"
        ]
        assert "users" in visitor.view("managed-users")
