"""The table of the row `interfaces`. The steps of a part run in order, and a part needs no other part."""

from base64 import b64encode
from collections.abc import Callable
from typing import Any
from uuid import NAMESPACE_URL, uuid4, uuid5

from large.large_broker import until

from bench.cluster import TOKEN
from bench.interfaces.entry import Step, change, change_all, read, read_all
from bench.interfaces.site import FORMATS, Site, commit, create_topics, delete_topics, lines, write
from bench.rows.schema_registry import revision

_SERVER = "a server, whose work has its own rows: "
NOT_MEASURED = {
    "automq serve": _SERVER + "`start`, `restart` and most others",
    "automq relay": _SERVER + "`zones` and `relay_default_clients`",
    "automq tables run": _SERVER + "`make bench-tables`",
    "automq up": "it only starts and watches `automq serve` processes",
    "automq test-broker": "it only starts `automq serve`",
    "automq console": "it serves the console's calls, which are measured in the broker",
    "registry GET /subjects/{subject}/ids": "only brokers may call it, to validate records as in the row `schema_registry`",
    "automq drill": "it generates load for a given time",
    "automq sim": "it runs the simulator for a given time",
    "automq tables reset": "it needs an Iceberg catalog with a halted table",
    "automq wal accept-copy": "it needs a copied volume, and writes only the WAL's superblocks",
    "automq transaction describe": "it sends one small request about one transactional id",
    "automq transaction abort": "it needs an open transaction, and writes only its markers",
    "automq group accept-loss": "it needs a lost object of `__consumer_offsets`, and then loads it as `restart` does",
}
"""What has no entry, and why."""

_ONE, _WIDE = {"topic": "app.events.v1"}, {"topic": "wide"}
_ACL = {"resource_type": 2, "resource_name": "shown", "pattern_type": 3, "principal": "User:shown", "host": "*"}
_ACL |= {"operation": 3, "permission": 3}


def _note(**functions: Callable[[Site], Any]) -> Step:
    """Return a step that sets values for placeholders."""
    return lambda site: site.values.update({name: function(site) for name, function in functions.items()})


def _ids(site: Site) -> list[str]:
    return [str(uuid5(NAMESPACE_URL, each)) for each in site.names("applied", "few")]


def _managed_users(site: Site) -> dict[str, Any]:
    credential = dict.fromkeys(("salt", "stored_key", "server_key"), b64encode(bytes(64)).decode())
    user = {"credential": credential, "rules": [{"kind": "topic", "name": "log", "operation": "read"}]}
    return {"wanted": [{"owner": each, "name": each, **user} for each in site.names("managed", "few")[::2]]}


def _write_input(site: Site) -> None:
    (site.directory / "lines").write_text("".join(f"{each}\n" for each in lines(site.sizes["records"])))
    create_topics(site.kafka, ["ours", "theirs"])


def _overwrite_keys(site: Site) -> None:
    create_topics(site.kafka, ["prices"], 1, {"cleanup.policy": "compact"})
    write(site.broker, (("prices", 0, each) for each in lines(site.sizes["records"] // 4)))
    site.values["middle"] = site.sizes["records"] // 8


def _fill_trash(site: Site) -> None:
    create_topics(site.kafka, names := site.names("old", "groups"))
    commit(site.kafka, "old-reader", names)
    delete_topics(site.kafka, names)
    until(lambda: all(each["is_settled"] for each in site.request("GET", "/v1/trash")["topics"]))
    site.values |= {each["name"]: each["topic_id"] for each in site.request("GET", "/v1/trash")["topics"]}


def _trashed(name: str, /, **fields: str) -> Callable[[Site], dict[str, str]]:
    return lambda site: {"topic_id": site.values[name], **fields}


def _remove_records(site: Site) -> None:
    cuts = [{"partition_index": index, "offset": -1} for index in range(site.sizes["wide"])]
    site.kafka.ok("DeleteRecords", topics=[{"name": "wide", "partitions": cuts}], timeout_ms=60_000)


def _schema(kind: str, number: int) -> dict[str, str]:
    return {"schemaType": kind, "schema": revision(kind, number)}


def _start_source(site: Site) -> None:
    source, _ = site.new_cluster(1)
    (broker,), names = source.brokers, site.names("linked", "few")
    create_topics(client := site.connect(broker), [*names, *site.names("paired", "few")])
    until(source.is_settled)
    write(broker, ((names[n % len(names)], n % 3, each) for n, each in enumerate(lines(site.sizes["records"] // 4))))
    for name in names:
        commit(client, f"{name}-reader", [name])
    site.values["source"] = broker.bootstrap
    site.values["back"] = (
        f"--source-admin http://127.0.0.1:{broker.admin_port} --source-token-file {source.directory}/token"
    )


def _link_follows(site: Site) -> None:
    until(lambda: site.request("GET", "/v1/links")["links"][0]["topic_states"].keys() - {"promoted"} == {"following"})


def _second_broker(site: Site) -> dict[str, Any]:
    (found,) = [each for each in site.request("GET", "/v1/brokers")["brokers"] if each["node_id"] == 2]  # noqa: PLR2004
    return {"node_id": 2, "broker_epoch": found["broker_epoch"]}


def _kill_second_broker(site: Site) -> None:
    """Start broker 2, and kill it while its WAL has records of a topic that only it leads."""
    site.second.settings |= {"s3.wal.upload.threshold": "-1", "s3.wal.upload.interval.ms": "600000"}
    site.second.start()
    site.cluster.make_topic(name := f"unsaved-{uuid4()}", [2] * site.sizes["wide"])
    write(
        site.second, ((name, n % site.sizes["wide"], each) for n, each in enumerate(lines(site.sizes["records"] // 4)))
    )
    site.second.kill()


_BUCKET, _SECOND = "--bucket {bucket}", "--data {directory}/node-2/data --bucket {bucket}"

# fmt: off
PARTS: dict[str, list[Step]] = {
    "cluster": [
        *map(read, ("GET /", "GET /healthz", "GET /readyz", "GET /v1/openapi.json", "GET /v1/decisions")),
        *map(read, ("GET /v1/moves", "GET /v1/recoveries", "GET /console/", "console session", "console brokers")),
        *map(read, ("automq cluster decisions", "automq cluster moves", "automq cluster recoveries", "automq config")),
        *map(read, ("automq cost --ingest 100MB/s", "console cluster decisions")),
        *map(read_all, ("GET /metrics", "GET /status", "GET /v1/cluster", "GET /v1/brokers", "GET /v1/cost")),
        *map(read_all, ("GET /v1/partitions", "automq cluster status", "automq cluster brokers", "automq cost")),
        read_all("GET /v1/impact"),
        *(read_all(f"console cluster {view}") for view in ("overview", "sizes", "dry-run", "cost")),
        read("console broker-configs", body={"node_id": 1}),
        change("console login", body={"token": TOKEN}),
        change("console logout"),
        # Every topic inherits this config.
        change_all("POST /v1/configs", body={"set": {"log.retention.ms": "999999999"}}),
        change("POST /v1/features", body={"levels": {"link.version": 1}}),
        change("automq cluster finish-upgrade --yes"),
        change("POST /v1/scaling", body={"brokers_before": 1, "brokers_after": 2, "reason": "more load"}),
        change_all("POST /v1/failover-readiness", body=lambda site: {"ready": list(range(site.sizes["few"])), "gaps": []}),
        change("automq cluster announce-stop --seconds 1", also=("stop-cluster",)),
        change_all("automq cluster sweep-orphans --yes", also=("sweep",)),
        change_all("automq cluster erase --wait", also=("erase",)),
        change("automq cluster release-holds --yes"),
        change("POST /v1/release-cluster-holds", body={}),
        read_all("GET /v1/release-effects"),
    ],
    "topics": [
        *map(read_all, ("automq topic list", "kcat -L", "GET /v1/topics", "console topics", "GET /v1/tables")),
        *map(read_all, ("automq tables status", "automq topic describe wide", "automq topic describe log --admin {admin}")),
        *map(read, ("automq topic describe log", "automq topic configs log")),
        read_all("console partitions", body=_WIDE),
        *(read(f"console {call}", body=_ONE) for call in ("configs", "topic-durability", "topic-table", "topic-safeguards")),
        change("automq topic create new"),
        change_all("automq topic alter new --partitions {wide}"),
        change("automq topic configs log --set retention.ms=999999999"),
        read("automq cluster configs --broker 1"),
        change("automq topic move log 0 --to 1"),
        read("automq transaction list"),
        read_all("automq transaction find-hanging"),
        change("console create-topic", body={"topic": "shown", "partitions": 3, "configs": {}}),
        change_all("console grow-topic", body=lambda site: {"topic": "shown", "partitions": site.sizes["wide"]}),
        change("console configure-topic", body=_ONE | {"configs": {"retention.ms": "999999999"}}),
        change_all("console delete-topic", body={"topic": "shown"}),
        change("automq topic delete app.events.v2 --yes"),
        change_all("POST /v1/apply-topics", values={"to": "create"}, body=lambda site: {
            "create": [{"name": each, "topic_id": each, "partitions": 3} for each in _ids(site)]}),
        change_all("POST /v1/apply-topics", values={"to": "delete"}, body=lambda site: {"delete": _ids(site)}),
        change("automq policy set app. --max-partitions 1000000", also=("apply-topic-policies",)),
        *map(read_all, ("automq policy list", "GET /v1/topic-policies")),
        change("automq policy delete app."),
    ],
    "records": [
        _write_input,
        change_all("automq produce ours --key-separator : --file {directory}/lines"),
        change_all("kcat -P -t theirs -K : -X enable.idempotence=true -l {directory}/lines"),
        *map(read_all, ("automq consume log --from-beginning --until-end", "kcat -C -t log -e -o beginning")),
        read_all("automq consume log --from-beginning --until-end --format json"),
        read_all("kcat -C -t log -e -o beginning -J"),
        read("automq consume log --from-beginning --max-messages 1"),
        read_all("automq tables infer log --records {records}"),
        change("console send", body=_ONE | {"value": "text"}),
        read("console records", body=lambda site: {
            "topic": "log", "ranges": [(n, 0, site.sizes["records"] // 3) for n in range(3)], "filter": {"value": "absent"}}),
        _overwrite_keys,
        change_all("automq topic rewind prices --to-offsets 0:{middle} --delete-unknown --yes"),
    ],
    "groups": [
        *map(read_all, ("automq group list", "console groups", "automq group describe wide-reader")),
        read("automq group describe reader5"),
        read_all("automq group ahead log:0:1"),
        read_all("console group", body={"group": "wide-reader"}),
        read_all("console topic-groups", body=_ONE),
        change_all("automq group reset-offsets wide-reader --topic wide --to latest --execute"),
        change_all("automq group undo-reset wide-reader"),
        read_all("console reset-preview", body=_WIDE | {"group": "wide-reader", "to": "start"}),
        change_all("console reset-offsets", body=lambda site: _WIDE | {
            "group": "wide-reader", "offsets": [(n, 1) for n in range(site.sizes["wide"])]}),
        change_all("console delete-group", body={"group": "wide-reader"}),
        read("console deleted-groups"),
        read_all("console undo-plan", body={"group": "wide-reader"}),
        change_all("console undo-reset", body={"group": "wide-reader"}),
        read_all("console missed-records", body=_ONE | {"partitions": [{"partition": 0, "start_offset": 0, "end_offset": 9}]}),
        change("automq group delete reader6 --yes"),
    ],
    "users": [
        *map(read_all, ("automq users list", "console users")),
        change("automq users add ann --password-file {directory}/token"),
        change("automq users delete ann"),
        read_all("automq acl list"),
        change("automq acl add --principal User:ann --producer --topic shown"),
        change_all("automq acl remove --principal User:ann --yes"),
        change("automq quota set --user ann producer_byte_rate=1000000"),
        read("automq quota list"),
        change("automq quota remove --user ann"),
        change("console create-user", body={"user": "shown", "password": "first", "mechanism": "SCRAM-SHA-256"}),
        change("console set-password", body={"user": "shown", "password": "second"}),
        change("console create-acls", body={"acls": [_ACL]}),
        change("console set-quotas", body={"entity": {"user": "shown"}, "quotas": {"producer_byte_rate": 1e6}}),
        change("console delete-acl", body=_ACL),
        change("console delete-user", body={"user": "shown"}),
        change_all("POST /v1/users", body=_managed_users),
        read_all("console cluster managed-users"),
    ],
    "trash": [
        _fill_trash,
        *map(read_all, ("automq topic trash", "GET /v1/trash", "console trash")),
        change("automq topic restore old0 --yes"),
        read("console release-effect", body={"topic": "old0"}),
        change("automq topic release old0 --yes"),
        change("automq topic purge old1 --yes"),
        change("POST /v1/restore-topic", body=_trashed("old2")),
        change("POST /v1/release-hold", body=_trashed("old2")),
        change("POST /v1/purge-topic", body=_trashed("old3")),
        change("console restore-topic", body=_trashed("old4", topic="old4", name="old4")),
        change("console release-hold", body={"topic": "old4"}),
        change("console purge-topic", body=_trashed("old5", topic="old5")),
        _remove_records,
        read_all("console removed-records", body=_WIDE),
        change_all("console undelete-records", body=_WIDE),
        _remove_records,
        read_all("automq topic missed wide"),
        change_all("automq topic undelete wide"),
        change_all("automq topic delete-records wide --all --yes"),
    ],
    "bucket": [
        lambda site: (site.directory / "empty").mkdir(),
        change("automq bucket check file://{directory}/empty"),
        change_all("automq point take", also=("take-point",)),
        _note(point=lambda site: site.request("GET", "/v1/points")["points"][0]["number"]),
        *map(read, ("automq point list", "GET /v1/points")),
        change("automq point keep {point} --for 7d", also=("keep-point",)),
        change_all(f"automq topic import log --point {{point}} --as imported {_BUCKET}",
                   also=("begin-import", "add-to-import", "finish-import")),
        change("automq point delete {point} --yes", also=("delete-point",)),
        change_all("automq backup --from {bucket} --to {directory}/backup"),
        change_all("automq restore --from {directory}/backup --to {directory}/restored"),
        *map(read_all, (f"automq verify {_BUCKET}", f"automq verify --deep {_BUCKET}", f"automq meta dump {_BUCKET}")),
        read_all("automq verify --bucket {directory}/backup"),
        _note(object=lambda site: max((site.directory / "backup/data").glob("*/*"), key=lambda each: each.stat().st_size)),
        read_all("automq object inspect {object} --batches"),
        read_all("automq rescue --bucket {directory}/restored --data {directory}/empty --replace-head --dry-run"),
    ],
    "registry": [
        Site.start_registry,
        _note(subject=lambda _: "AVRO-value", version=lambda _: "latest"),
        read("registry GET /subjects/{subject}/versions/{version}"),
        read("registry GET /subjects/{subject}/versions/{version}", values={"subject": "s1-value"}),
        _note(guid=lambda site: site.last["guid"], id=lambda site: site.last["id"]),
        *(read(f"registry GET /{path}") for path in (
            "", "contexts", "schemas/types", "v1/metadata/id", "v1/metadata/version", "config", "mode",
            "schemas/ids/{id}", "schemas/ids/{id}/schema", "schemas/guids/{guid}", "schemas/guids/{guid}/ids",
            "subjects/{subject}/versions/{version}/schema", "subjects/{subject}/versions/{version}/referencedby")),
        *(read_all(f"registry GET /{path}") for path in (
            "schemas", "subjects", "subjects/{subject}/versions", "schemas/ids/{id}/subjects", "schemas/ids/{id}/versions")),
        read_all("console subjects"),
        read_all("console subject", body={"subject": "AVRO-value"}),
        read("console schema", body={"subject": "AVRO-value", "version": 1}),
        read_all("registry POST /subjects/{subject}", body=_schema("AVRO", 1)),
        *(read("registry POST /compatibility/subjects/{subject}/versions/{version}",
               values={"subject": f"{kind}-value"}, body=_schema(kind, 0)) for kind in FORMATS),
        change("registry POST /subjects/{subject}/versions", values={"subject": "new"},
               body=_schema("AVRO", -1) | {"metadata": {"properties": {"team": "a"}}}),
        read("registry GET /subjects/{subject}/metadata?key=team&value=a", values={"subject": "new"}),
        change("registry PUT /config", body={"compatibility": "FULL_TRANSITIVE"}),
        *(change_all("registry POST /subjects/{subject}/versions",
                     values={"subject": f"{kind}-value"}, body=_schema(kind, 0)) for kind in FORMATS),
        read_all("registry POST /compatibility/subjects/{subject}/versions", values={"subject": "JSON-value"},
                 body=_schema("JSON", -1)),
        change("registry DELETE /config"),
        change("registry PUT /config/{subject}", body={"compatibility": "NONE"}),
        *(change(f"registry PUT /mode{scope}", body={"mode": "READWRITE"}) for scope in ("", "/{subject}")),
        *(read(f"registry GET /{path}/{{subject}}") for path in ("config", "mode")),
        *(change(f"registry DELETE /{path}") for path in ("config/{subject}", "mode/{subject}", "mode")),
        change("registry DELETE /subjects/{subject}/versions/{version}"),
        *(change_all(f"registry DELETE /subjects/{{subject}}{query}") for query in ("", "?permanent=true")),
    ],
    "links": [
        _start_source,
        read_all("automq link check old --source {source} --topics linked.* --groups linked.*", also=("check-link",)),
        change_all("automq link create old --source {source} --topics linked.* --groups linked.*", also=("apply-links",)),
        _link_follows,
        *map(read_all, ("automq link list", "automq link status old", "GET /v1/links", "GET /v1/link-status?link=old")),
        read_all("console cluster links"),
        read_all("console cluster link", body={"link": "old"}),
        read("console cluster topic-link", body={"topic": "linked0"}),
        change_all("automq link verify old", also=("verify-link",)),
        change_all("automq link pause old", also=("change-link",)),
        change_all("automq link resume old"),
        change("automq link recopy old linked0 --yes"),
        change("automq link drop old linked1 --yes"),
        _link_follows,
        change("automq link move-group old linked2-reader"),
        change("automq link return old linked2-reader"),
        # A promotion checks every group of the source.
        change_all("automq link promote old linked2 --producers-stopped", also=("promote-link",)),
        change("automq link abort old"),
        change_all("automq link failover old --all --accept-loss", also=("failover-link",)),
        change_all("automq link delete old"),
        change_all("automq link create pair --source {source} --topics paired.*"),
        _link_follows,
        change_all("automq link reverse pair {back} --bootstrap {bootstrap}", also=("reverse-link",)),
    ],
    "brokers": [
        lambda site: site.second.start(),
        change_all("automq cluster rebalance", also=("balance",)),
        lambda site: site.cluster.make_topic("moved", [2] * site.sizes["wide"]),
        change_all("automq cluster drain 2 --wait", also=("drain",)),
        # The cancellation lets the balancer move partitions back.
        change_all("automq cluster drain 2 --cancel"),
        lambda site: site.second.stop(),
        _kill_second_broker,
        read_all(f"automq wal inspect {_SECOND} --records"),
        change_all("automq cluster fence 2", also=("fence",)),
        change_all("POST /v1/rescue", body=lambda site: _second_broker(site) | {"rescue": uuid4()}),
        _note(epoch=lambda site: site.last["broker_epoch"]),
        change_all(f"automq adopt --node 2 --broker-epoch {{epoch}} --secret-file {{directory}}/secret {_SECOND}"),
        change("POST /v1/adopt-done", body=lambda site: {"node_id": 2, "broker_epoch": site.values["epoch"]}),
        _kill_second_broker,
        lambda site: site.request("POST", "/v1/fence", _second_broker(site)),
        change_all("automq cluster accept-wal-loss 2 --yes", also=("accept-wal-loss",)),
        lambda site: create_topics(site.kafka, ["recovered"]),
        change_all(f"automq wal export {_SECOND} --to-topic recovered"),
        # Brokers check the durability of all their partitions when the set of brokers changes.
        change_all("automq cluster forget 2", also=("forget",)),
    ],
}
# fmt: on
