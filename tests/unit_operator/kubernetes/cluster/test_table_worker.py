"""spec.tables: the worker's objects, its login on each kind of listener, its condition, and the topic configs."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
import yaml
from automq_broker.contract import tables as contract
from automq_broker.security.acls import Operation
from automq_operator import names
from automq_operator.manifests import table_login, table_worker
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.manifests import manifests
from automq_operator.observe.api.informers import Informers
from automq_operator.quantity import size_bytes
from automq_operator.settings import Settings
from automq_operator.spec import AutoMQClusterSpec
from charts.rendering import ROOT
from fakes.kubernetes.admission import admit
from fakes.kubernetes.world import KubeWorld
from unit_operator.entities.support import Topics, Users
from unit_operator.kubernetes.rollout.support import pods_of
from unit_operator.manifests_support import SPECS, cluster

NAME = "orders-tables"
LAKE = {"catalog": {"uri": "https://lake.example"}}
FULL = {
    "catalog": {
        "uri": "https://lake.example",
        "warehouse": "s3://lake/$(HOME)",
        "properties": {"scope": "lake"},
        "secret": "catalog",
        "caSecret": "ca",
    },
    "s3": {"region": "eu-central-1", "endpoint": "https://s3.example", "credentialsSecret": {"name": "s3"}},
    "schemaRegistry": {"url": "https://registry.example", "credentialsSecret": {"name": "r"}, "caSecret": "ca"},
    "namespaces": ["analytics", "*"],
    "processes": 3,
}
GENERATED = {"tls": {"generated": {}}}
ACLS = GENERATED | {"authorization": {}}
OPEN = {"name": "open"}
SCRAM = {"name": "scram", "port": 9093, "tls": True, "authentication": ["ScramSha512"]}
MUTUAL = {"name": "mutual", "tls": True, "clientAuthentication": "Tls"}


def with_tables(tables: Any = LAKE, **spec: Any) -> Cluster:
    given = AutoMQClusterSpec.model_validate(SPECS["small"] | {"tables": tables} | spec)
    return replace(cluster(), spec=given, installation=replace(cluster().installation, tables_image="tables:1"))


def by_kind(made: Cluster) -> dict[str, Any]:
    return {each["kind"]: each for each in table_worker.manifests(made)}


def stored(world: KubeWorld, kind: str) -> Any:
    return world.api.objects.get((kind, "shop", NAME))


def reason(world: KubeWorld) -> str:
    world.run(world.operator(), 2)
    return world.condition("TablesReady")["reason"]


def test_the_worker_changes_no_other_manifest_and_no_broker_selector_matches_its_pod() -> None:
    made = with_tables(FULL | {"template": {"labels": names.selector("orders")}})
    assert manifests(made) == [*manifests(with_tables(None)), *table_worker.manifests(made)]
    objects = by_kind(made)
    labels = objects["Deployment"]["spec"]["template"]["metadata"]["labels"]
    assert labels[names.NAME_LABEL] != names.selector("orders")[names.NAME_LABEL]
    assert objects["NetworkPolicy"]["spec"]["podSelector"] == objects["PodMonitor"]["spec"]["selector"]
    assert objects["PodMonitor"]["spec"]["selector"]["matchLabels"].items() <= labels.items()
    assert (
        objects["PodMonitor"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"] == "shop/orders/tables"
    )


def test_the_pod_is_restricted_follows_the_contract_and_mounts_every_file_that_it_names() -> None:
    pod = by_kind(with_tables(FULL))["Deployment"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert pod["securityContext"]["runAsNonRoot"]
    assert container["securityContext"]["readOnlyRootFilesystem"]
    assert not pod["automountServiceAccountToken"]
    assert pod["terminationGracePeriodSeconds"] > contract.STOP_SECONDS
    planned = contract.SUPERVISOR_MEMORY_BYTES + 3 * contract.PROCESS_MEMORY_BYTES
    assert size_bytes(container["resources"]["requests"]["memory"]) == planned

    volumes = {each["name"]: each.get("secret") for each in pod["volumes"]}
    files = {f"{names.KAFKA_DIR}/{names.LOGIN_KEY}"}
    for mount in container["volumeMounts"]:
        if secret := volumes[mount["name"]]:
            files |= {f"{mount['mountPath']}/{each['path']}" for each in secret.get("items", ())} or {
                mount["mountPath"]
            }
    values = {each["name"]: each["value"] for each in container["env"]}
    assert {each for each in values.values() if each.startswith("/")} == files
    assert len(files) == 6
    assert values["AUTOMQ_TABLES_WAREHOUSE"] == "s3://lake/$$(HOME)"


@pytest.mark.parametrize(
    ("listeners", "security", "login"),
    [
        ([OPEN], {}, "PLAINTEXT"),
        ([OPEN | {"tls": True}], GENERATED, "SSL"),
        ([OPEN, SCRAM], GENERATED, "ScramSha512"),
        ([SCRAM | {"authentication": ["OAuth", "ScramSha256"]}], ACLS, "ScramSha256"),
        ([SCRAM | {"authentication": ["Plain"]}], ACLS, "ScramSha512"),
        ([MUTUAL], ACLS, "Tls"),
        ([MUTUAL], {"tls": {"certificateSecret": "own"}}, None),
        ([SCRAM | {"authentication": ["OAuth"]}], ACLS, None),
        ([SCRAM | {"type": "LoadBalancer"}], ACLS, None),
        ([OPEN], ACLS, None),
    ],
)
def test_the_login_fits_the_listeners(listeners: list[Any], security: Any, login: str | None) -> None:
    objects = by_kind(with_tables(listeners=listeners, security=security))
    if login is None:
        assert objects == {}
    elif user := objects.get("AutoMQUser"):
        assert (user["spec"]["authentication"]["type"], admit(user)[1]) == (login, [])
    else:
        assert objects["ConfigMap"]["data"]["client.properties"].startswith(f"security.protocol={login}\n")
        sources = objects["Deployment"]["spec"]["template"]["spec"]["volumes"][0]["projected"]["sources"]
        assert [each["configMap"]["name"] for each in sources] == [NAME, *["orders-ca"] * (login == "SSL")]


def test_the_worker_moves_to_a_new_listener_only_when_all_brokers_have_it() -> None:
    made = with_tables(listeners=[OPEN, SCRAM], security=GENERATED)
    chosen = [table_login.listener(replace(made, served_ports=each)).name for each in ({"open"}, {"open", "scram"})]
    assert chosen == ["open", "scram"]


@pytest.mark.parametrize(
    ("settings", "image"),
    [
        ({}, "automq/tables:7"),
        ({"image_repository": "registry.example/automq/broker"}, "registry.example/automq/tables:7"),
        ({"image_repository": "registry.example/kafka"}, "automq/tables:7"),
        ({"tables_image": "registry.example/lake:1"}, "registry.example/lake:1"),
    ],
)
def test_the_default_image_follows_the_broker_image(settings: dict[str, str], image: str) -> None:
    assert Settings(version="7", **settings).default_tables_image == image
    (container,) = by_kind(with_tables(LAKE | {"image": image}))["Deployment"]["spec"]["template"]["spec"]["containers"]
    assert (container["imagePullPolicy"] == "Never") == image.startswith("automq/")


def test_the_worker_gets_a_user_and_goes_with_the_field_and_no_broker_restarts() -> None:
    users = Users(listeners=[SCRAM], security=ACLS)
    world, before = users.world, pods_of(users.world)
    untouched = set(world.api.objects)
    world.change(tables=LAKE | {"topics": ["clicks", "web-*"]})
    assert (reason(world), stored(world, "Deployment")) == ("UserNotReady", None)
    users.reconcile()
    assert reason(world) == "Starting"
    assert "finalizers" not in stored(world, "AutoMQUser")["metadata"]
    password = users.secret(NAME)["password"]
    assert users.logs_in(NAME, password)
    asked = [
        (Operation.READ, "web-1"),
        (Operation.DESCRIBE_CONFIGS, "clicks"),
        (Operation.READ, "pay"),
        (Operation.WRITE, "clicks"),
    ]
    assert [users.may(NAME, *each) for each in asked] == [True, True, False, False]

    stored(world, "Deployment")["status"] = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas"), 1)
    assert reason(world) == "WorkerRuns"
    writes = len(world.api.writes)
    world.run(world.operator(), 2)
    assert len(world.api.writes) == writes

    world.change(tables=None)
    world.run(world.operator(), 2)
    users.reconcile()
    assert {key for key in world.api.objects if key[0] != "Event"} <= untouched
    assert not users.logs_in(NAME, password)
    assert (world.condition("TablesReady"), pods_of(world)) == ({}, before)


def test_a_foreign_user_of_that_name_is_neither_changed_nor_deleted() -> None:
    users = Users(listeners=[SCRAM], security=ACLS)
    world, own = users.world, users.apply(NAME)

    async def reconcile() -> None:
        views = Informers(world.api, lambda: world.api.now, (), lambda *_: None)
        await world.go(world.operator(views=views), 2)
        await views.stop()

    for tables, expected in ((LAKE, "NameTaken"), (None, None)):
        world.change(tables=tables)
        asyncio.run(reconcile())
        assert world.condition("TablesReady").get("reason") == expected
        assert (stored(world, "AutoMQUser"), stored(world, "Deployment")) == (own, None)


def test_the_condition_says_why_the_pod_does_not_run() -> None:
    world = KubeWorld.of()
    world.create(tables=LAKE)
    world.settle(world.operator())
    template = stored(world, "Deployment")["spec"]["template"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"] | {"name": NAME, "namespace": "shop"}}
    world.api.put(pod | {"spec": template["spec"] | {"nodeName": "n1"}})

    def shown(status: Any) -> str:
        stored(world, "Pod")["status"] = {"phase": "Pending"} | status
        asyncio.run(world.operator().reconcile())
        return "{reason}: {message}".format(**world.condition("TablesReady"))

    def container(state: Any) -> Any:
        return {"containerStatuses": [{"name": names.TABLES, "state": state}]}

    full = {"type": "PodScheduled", "status": "False", "message": "Insufficient memory"}
    assert shown({"conditions": [full]}) == "Unschedulable: Insufficient memory"
    assert "set tablesImage" in shown(container({"waiting": {"reason": "ErrImageNeverPull"}}))
    assert shown(container({"terminated": {"reason": "OOMKilled"}})).startswith("OOMKilled: ")
    assert shown(container({"terminated": {"exitCode": 2, "message": "usage\nbad URL\n"}})).endswith(
        "status 2: bad URL"
    )
    world.controllers.complain(stored(world, "Pod"), "FailedMount", 'secret "catalog" not found')
    assert shown(container({"waiting": {"reason": "ContainerCreating"}})) == 'FailedMount: secret "catalog" not found'
    assert (world.condition("Ready")["status"], world.condition("PodsCannotStart")) == ("True", {})


def test_brokers_run_without_the_permission_for_deployments() -> None:
    world = KubeWorld.of(forbidden=frozenset({"Deployment"}), denied=frozenset({("apply", "Deployment")}))
    world.create(tables=LAKE)
    world.settle(world.operator())
    assert "deployments" in world.condition("Degraded")["message"]
    assert world.condition("TablesReady")["status"] == "False"


def test_the_example_is_accepted_and_its_topic_configs_are_set_restored_and_removed() -> None:
    example, topic = yaml.safe_load_all((ROOT / "examples" / "tables" / "cluster.yaml").read_text())
    assert (admit(example)[1], admit(topic)[1]) == ([], [])
    topics = Topics()
    configs = topic["spec"]["config"] | {contract.PARTITION_BY: ["region", "bucket(id, 16)"]}
    topics.apply("clicks", config=configs)
    topics.reconcile()
    assert topics.ready_condition("clicks")[0] == "True"
    wanted = topics.topic("clicks")[1]
    parsed = contract.TableConfig.of("clicks", wanted)
    assert (contract.is_enabled(wanted), parsed.commit_interval_ms, len(parsed.partition_by)) == (True, 60_000, 2)
    writes = topics.notes()
    topics.reconcile()
    assert topics.notes() == writes
    topics.configure("clicks", automq_table_topic_enable="false")
    topics.reconcile()
    assert topics.topic("clicks")[1] == wanted
    topics.apply("clicks", config={"automq.table.topic.id.columns": "[id]"})
    topics.reconcile()
    assert "id.columns" in topics.ready_condition("clicks")[2].lower()
    assert topics.topic("clicks")[1] == wanted
    topics.apply("clicks")
    topics.reconcile()
    assert topics.topic("clicks")[1] == {}
