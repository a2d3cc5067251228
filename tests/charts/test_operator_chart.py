"""The operator chart: restricted by default, every value has an effect, invalid values are refused, RBAC is minimal."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from automq_operator import kube, names
from automq_operator.act.lease import Lease
from automq_operator.entities.topics.reconciler import TopicReconciler
from automq_operator.entities.users.reconciler import UserReconciler
from automq_operator.settings import settings_from
from charts.rendering import CHARTS, OPERATOR, RenderError, helm, leaves, nested, objects, one, render, rights, run
from fakes.kubernetes.api import FakeKubeApi
from fakes.kubernetes.controllers import Controllers
from fakes.kubernetes.entities import EntityFixture
from fakes.kubernetes.links import Links
from fakes.kubernetes.world import KubeWorld

Object = dict[str, Any]
GOLDEN = Path(__file__).parent / "golden"
MONITORED = {"monitoring": {each: {"enabled": True} for each in ("podMonitor", "prometheusRule", "dashboards")}}
CONSOLE = {"console": {"enabled": True, "namespace": "shop", "ingress": {"host": "kafka.example"}}}
OWN_KINDS = ("CustomResourceDefinition", "PodMonitor", "PrometheusRule")


@pytest.mark.thorough
@pytest.mark.parametrize("values", [{}, MONITORED | CONSOLE, {"watchNamespaces": ["a", "b"]}])
def test_what_is_rendered_is_valid_for_the_api_server(values: Object) -> None:
    found = objects(OPERATOR, values)
    for each in found:
        if each["kind"] not in OWN_KINDS:
            kubernetes_validate.validate(each, "1.34", strict=True)
    names = [(each["kind"], each["metadata"].get("namespace"), each["metadata"]["name"]) for each in found]
    assert len(names) == len(set(names))


@pytest.mark.parametrize("chart", ["automq-operator", "automq-cluster"])
def test_helm_lint_finds_nothing(chart: str) -> None:
    values = "storage: {s3: {bucket: orders-kafka}}" if chart == "automq-cluster" else "{}"
    assert "0 chart(s) failed" in run(helm(), "lint", "--strict", str(CHARTS / chart), "--values", "-", text=values)


def pods() -> Iterator[Object]:
    found = objects(OPERATOR)
    yield one(found, "Deployment")["spec"]["template"]["spec"]
    yield one(objects(OPERATOR, CONSOLE), "Deployment", "console")["spec"]["template"]["spec"]
    yield one(found, "Job")["spec"]["template"]["spec"]


def test_every_pod_keeps_to_the_restricted_profile_by_default() -> None:
    for pod in pods():
        assert pod["securityContext"]["runAsNonRoot"] is True
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        assert not {"hostNetwork", "hostPID", "hostIPC", "volumes"} & set(pod)
        for container in pod["containers"]:
            assert container["securityContext"] == {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            }
            assert container["resources"]["limits"]["memory"]


def test_the_operator_starts_with_the_environment_that_the_chart_gives_it() -> None:
    values = {
        "watchNamespaces": ["a", "b"],
        "brokerImage": {"registry": "registry.example", "repository": "kafka/broker", "tag": "7"},
        "reconcileIntervalSeconds": 2.5,
    }
    found = objects(OPERATOR, values, namespace="kafka")
    container = one(found, "Deployment")["spec"]["template"]["spec"]["containers"][0]
    downward = {"AUTOMQ_OPERATOR_NAMESPACE": "kafka", "AUTOMQ_OPERATOR_IDENTITY": "pod-1"}
    environment = {each["name"]: each.get("value", downward.get(each["name"])) for each in container["env"]}
    settings = settings_from(environment)
    assert settings.namespaces == ("a", "b")
    assert (settings.image_repository, settings.version) == ("registry.example/kafka/broker", "7")
    assert settings.interval_seconds == 2.5
    assert settings.adopter_priority_class == one(found, "PriorityClass")["metadata"]["name"]
    (port,) = container["ports"]
    assert port["containerPort"] == settings.port


def test_the_operator_and_the_gateway_may_take_five_minutes_to_start() -> None:
    deployments = [each for each in objects(OPERATOR, CONSOLE) if each["kind"] == "Deployment"]
    assert len(deployments) == 2
    for each in deployments:
        (container,) = each["spec"]["template"]["spec"]["containers"]
        probe = container["startupProbe"]
        assert probe["httpGet"] == container["livenessProbe"]["httpGet"]
        assert probe["periodSeconds"] * probe["failureThreshold"] >= 300


def test_service_links_add_nothing_to_the_operators_environment() -> None:
    assert {pod["enableServiceLinks"] for pod in pods()} == {False}


def test_an_uninstall_deletes_the_lease_that_the_operator_creates() -> None:
    api = FakeKubeApi()
    asyncio.run(a_lease(api))
    hook = one(objects(OPERATOR), "Lease")["metadata"]
    assert ("Lease", hook["namespace"], hook["name"]) in api.objects
    assert hook["annotations"] == {
        "helm.sh/hook": "post-delete",
        "helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded",
    }


def test_adopters_never_preempt_a_running_pod() -> None:
    assert one(objects(OPERATOR), "PriorityClass")["preemptionPolicy"] == "Never"


OTHER_VALUES: dict[str, Any] = {
    "nameOverride": "other",
    "fullnameOverride": "other",
    "replicas": 3,
    "image.registry": "registry.example",
    "image.repository": "other/operator",
    "image.tag": "7",
    "image.digest": f"sha256:{'0' * 64}",
    "image.pullPolicy": "Always",
    "brokerImage.registry": "registry.example",
    "brokerImage.repository": "other/broker",
    "brokerImage.tag": "7",
    "tablesImage": "registry.example/tables:7",
    "imagePullSecrets": [{"name": "registry"}],
    "watchNamespaces": ["shop"],
    "applicationNamespaces": ["web"],
    "reconcileIntervalSeconds": 5,
    "crds.install": False,
    "rbac.create": False,
    "rbac.clusterRole": False,
    "unattendedFailover.enabled": False,
    "serviceAccount.create": False,
    "serviceAccount.name": "other",
    "serviceAccount.annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/kafka"},
    "adopterPriorityClass.create": False,
    "adopterPriorityClass.name": "other",
    "adopterPriorityClass.value": 7,
    "uninstallCheck.enabled": False,
    "resources": {"limits": {"memory": "1Gi"}},
    "extraEnv": [{"name": "AWS_REGION", "value": "eu-central-1"}],
    "podAnnotations": {"a": "b"},
    "podLabels": {"a": "b"},
    "nodeSelector": {"a": "b"},
    "tolerations": [{"key": "a"}],
    "affinity": {"nodeAffinity": {}},
    "topologySpreadConstraints": [{"maxSkew": 1}],
    "priorityClassName": "system-cluster-critical",
    "podSecurityContext": {"runAsUser": 7},
    "securityContext": {"privileged": False},
    "podDisruptionBudget.enabled": False,
    "networkPolicy.enabled": False,
    "console.enabled": False,
    "console.namespace": "other",
    "console.ingress.host": "",
    "console.ingress.className": "traefik",
    "console.ingress.tlsSecret": "other",
    "console.ingress.annotations": {"a": "b"},
    "console.resources": {"limits": {"memory": "1Gi"}},
    "monitoring.labels": {"a": "b"},
    "monitoring.podMonitor.enabled": False,
    "monitoring.podMonitor.interval": "7s",
    "monitoring.podMonitor.labels": {"a": "b"},
    "monitoring.prometheusRule.enabled": False,
    "monitoring.prometheusRule.labels": {"a": "b"},
    "monitoring.prometheusRule.runbookBaseUrl": "https://example.com/runbooks",
    "monitoring.dashboards.enabled": False,
    "monitoring.dashboards.labels": {"a": "b"},
    "monitoring.dashboards.annotations": {"a": "b"},
}


def test_every_value_of_the_file_is_tried() -> None:
    assert set(OTHER_VALUES) == set(leaves(yaml.safe_load((OPERATOR / "values.yaml").read_text())))


@pytest.mark.sampled(2)
@pytest.mark.parametrize("path", OTHER_VALUES)
def test_every_value_has_an_effect(path: str) -> None:
    watched = ["shop"] if path in ("rbac.clusterRole", "applicationNamespaces") else []
    base: Object = {"rbac": {"clusterRole": True}, "watchNamespaces": watched}
    base |= MONITORED | (CONSOLE if path.startswith("console.") else {})
    base |= {"image": {"registry": "registry.example"}} if path == "image.pullPolicy" else {}
    changed = {**base}
    for key, each in nested(path, OTHER_VALUES[path]).items():
        changed[key] = _merged(base.get(key), each)
    assert render(OPERATOR, changed) != render(OPERATOR, base)


def _merged(first: Any, second: Any) -> Any:
    if isinstance(first, dict) and isinstance(second, dict):
        return first | {key: _merged(first.get(key), each) for key, each in second.items()}
    return second


@pytest.mark.sampled(4)
@pytest.mark.parametrize(
    ("values", "complaint"),
    [
        ({"replica": 3}, "additional properties 'replica' not allowed"),
        ({"replicas": "two"}, "replicas"),
        ({"image": {"pullPolicy": "Sometimes"}}, "pullPolicy"),
        ({"image": {"digest": "latest"}}, "digest"),
        ({"watchNamespaces": ["*"]}, "watchNamespaces"),
        ({"watchNamespaces": "shop"}, "watchNamespaces"),
        ({"applicationNamespaces": ["web"]}, "applicationNamespaces needs watchNamespaces"),
        ({"reconcileIntervalSeconds": 0}, "reconcileIntervalSeconds"),
        ({"extraEnv": [{"name": "AUTOMQ_OPERATOR_PORT", "value": "1"}]}, "extraEnv"),
        ({"monitoring": {"podMonitor": {"enable": True}}}, "enable"),
        ({"rbac": {"clusterRole": False}}, "rbac.clusterRole=false needs watchNamespaces"),
    ],
)
def test_wrong_values_are_refused_by_name(values: Object, complaint: str) -> None:
    with pytest.raises(RenderError, match=complaint):
        render(OPERATOR, values)


SHAPED = "create delete list patch watch"
IN_NAMESPACES = {
    "automq.io/automqclusters": "get list patch watch",
    "automq.io/automqclusters/status": "patch",
    "automq.io/automqclusters/finalizers": "update",
    "automq.io/automqtopics": "list patch watch",
    "automq.io/automqtopics/status": "patch",
    "automq.io/automqusers": SHAPED,
    "automq.io/automqusers/status": "patch",
    "automq.io/automqlinks": "list watch",
    "automq.io/automqlinks/status": "patch",
    "/pods": "create delete get list watch",
    "apps/statefulsets": "create list patch watch",
    "apps/deployments": SHAPED,
    "batch/cronjobs": SHAPED,
    "batch/jobs": SHAPED,
    "/configmaps": SHAPED,
    "/services": SHAPED,
    "/serviceaccounts": SHAPED,
    "networking.k8s.io/networkpolicies": SHAPED,
    "policy/poddisruptionbudgets": SHAPED,
    "monitoring.coreos.com/podmonitors": SHAPED,
    "cert-manager.io/certificates": SHAPED,
    "gateway.networking.k8s.io/tlsroutes": SHAPED,
    "autoscaling/horizontalpodautoscalers": "list watch",
    "/persistentvolumeclaims": "delete list patch watch",
    "/secrets": "create get patch",
    "events.k8s.io/events": "create list",
}
EVERYWHERE = {
    "/namespaces": "get",
    "/nodes": "get list watch",
    "/persistentvolumes": "list patch watch",
    "storage.k8s.io/volumeattachments": "delete list watch",
}
ATTENDED = {"unattendedFailover": {"enabled": False}}
"""Values that leave only the Roles of rbac.yaml. test_node_access.py tests the others."""


def test_for_all_namespaces_one_cluster_role_holds_all_rights() -> None:
    found = objects(OPERATOR, ATTENDED)
    lasting = {"/pods": "create delete get list patch watch"}
    assert rights(one(found, "ClusterRole")) == IN_NAMESPACES | EVERYWHERE | lasting
    assert [each["metadata"]["name"] for each in found if each["kind"] == "Role"] == ["automq-automq-operator-lease"]


def test_named_namespaces_get_roles_and_the_cluster_role_only_cluster_scoped_rules() -> None:
    found = objects(OPERATOR, ATTENDED | {"watchNamespaces": ["a", "b"]})
    roles = [each for each in found if each["kind"] == "Role" and "lease" not in each["metadata"]["name"]]
    assert [each["metadata"]["namespace"] for each in roles] == ["a", "b"]
    assert all(rights(each) == IN_NAMESPACES for each in roles)
    assert rights(one(found, "ClusterRole")) == EVERYWHERE | {
        "automq.io/automqclusters": "get list patch watch",
        "automq.io/automqtopics": "list patch watch",
        "automq.io/automqusers": "list patch watch",
    }


def test_an_application_namespace_gets_a_role_for_topics_users_and_secrets_only() -> None:
    found = objects(OPERATOR, ATTENDED | {"watchNamespaces": ["a"], "applicationNamespaces": ["a", "web"]})
    roles = {each["metadata"]["namespace"]: rights(each) for each in found if each["kind"] == "Role"}
    assert roles["a"] == IN_NAMESPACES
    claims = {key: each for key, each in IN_NAMESPACES.items() if "automqtopics" in key or "automqusers" in key}
    assert roles["web"] == claims | {"automq.io/automqusers": "list patch watch"} | {
        "/secrets": "create get patch",
        "events.k8s.io/events": "create",
    }
    assert sorted(each["metadata"]["namespace"] for each in found if each["kind"] == "RoleBinding") == sorted(roles)
    container = one(found, "Deployment")["spec"]["template"]["spec"]["containers"][0]
    settings = settings_from({each["name"]: each["value"] for each in container["env"] if "value" in each})
    assert (settings.namespaces, settings.entity_namespaces) == (("a",), ("a", "web"))


def test_without_the_cluster_role_nothing_of_rbac_goes_beyond_the_namespaces() -> None:
    found = objects(OPERATOR, {"watchNamespaces": ["a"], "rbac": {"clusterRole": False}})
    assert not [each for each in found if each["kind"] in ("ClusterRole", "ClusterRoleBinding")]


def test_an_installation_for_one_namespace_can_do_without_any_right_on_the_whole_cluster() -> None:
    values = {
        "watchNamespaces": ["a"],
        "rbac": {"clusterRole": False},
        "crds": {"install": False},
        "adopterPriorityClass": {"create": False},
    }
    assert all("namespace" in each["metadata"] for each in objects(OPERATOR, values))


class RecordingKubeApi(FakeKubeApi):
    """A fake API server that records every call by resource and verb."""

    used: set[tuple[str, str]] = set()  # noqa: RUF012  one per test run is what is wanted

    def note(self, kind: kube.Kind, verbs: str, part: str = "") -> None:
        resource = f"{kind.group}/{kind.plural}{f'/{part}' if part else ''}"
        self.used.update((resource, verb) for verb in verbs.split())

    async def list_all(
        self, kind: kube.Kind, namespace: str = "", selector: str = "", fields: str = ""
    ) -> list[Object]:
        self.note(kind, "list" if kind is kube.EVENT else "list watch")  # the informers also watch what they list
        return await super().list_all(kind, namespace, selector, fields)

    async def get(self, kind: kube.Kind, namespace: str, name: str) -> Object:
        self.note(kind, "get")
        return await super().get(kind, namespace, name)

    async def create(self, kind: kube.Kind, obj: Object) -> Object:
        self.note(kind, "create")
        return await super().create(kind, obj)

    async def apply(self, kind: kube.Kind, obj: Object) -> Object:
        self.note(kind, "create patch")
        return await super().apply(kind, obj)

    async def patch(
        self, kind: kube.Kind, namespace: str, name: str, operations: list[Object], part: str = ""
    ) -> Object:
        self.note(kind, "patch", part)
        return await super().patch(kind, namespace, name, operations, part)

    async def replace(self, kind: kube.Kind, obj: Object) -> Object:
        self.note(kind, "update")
        return await super().replace(kind, obj)

    async def delete(self, kind: kube.Kind, namespace: str, name: str, uid: str, grace_s: int | None = None) -> None:
        self.note(kind, "delete")
        await super().delete(kind, namespace, name, uid, grace_s)

    async def knows(self, kind: kube.Kind) -> bool:
        """Report every kind as installed, including PodMonitors and Certificates."""
        return True


LAKE = {"catalog": {"uri": "https://lake.example"}}


def a_long_life() -> set[tuple[str, str]]:
    """Return every API call of an operator whose cluster is created with its own CA, scales, loses a node and is deleted."""
    api = RecordingKubeApi()
    world = KubeWorld(api, Controllers(api))
    for number in range(1, 5):
        world.controllers.add_node(f"n{number}", "a")
    tls = {"tls": {"issuerRef": {"name": "letsencrypt"}}}
    hosts = {"bootstrapHost": "kafka.example.com", "hostTemplate": "b{nodeId}.example.com"}
    routed = {"type": "TLSRoute", "parentRefs": [{"name": "edge"}], "advertised": hosts}
    listeners = [{"name": "client", "port": 9092, "tls": True} | routed]
    world.create(failover={"restartGraceSeconds": 10}, security=tls, listeners=listeners, deletionPolicy="Delete")
    reconciler = world.operator()
    world.settle(reconciler)
    world.change(security={"tls": {"generated": {}}})
    world.run(reconciler, 60)
    world.pass_time(61 * 86_400)
    world.run(reconciler, 3)
    world.change(
        brokers={"replicas": 4, "config": {"num.partitions": "7"}}, listeners=[{"name": "client"} | {"port": 9092}]
    )
    world.run(reconciler, 100)
    world.change(brokers={"replicas": 3, "config": {"num.partitions": "7"}}, wal={"size": "20Gi"})
    world.run(reconciler, 60)
    lost = world.pod(1)["spec"]["nodeName"]
    world.controllers.kill_node(lost)
    world.run(reconciler, 10)
    world.controllers.taint(lost, names.OUT_OF_SERVICE)
    world.run(reconciler, 60)
    for reconciler_type in (TopicReconciler, UserReconciler):
        claims = EntityFixture(reconciler_type, world)
        claims.apply("payments", **({"deletionPolicy": "Delete"} if reconciler_type is TopicReconciler else {}))
        claims.reconcile()
    Links(world=world).linked()
    scram = [{"name": "client", "port": 9092, "authentication": ["ScramSha512"]}]
    for listeners, tables in ((None, LAKE), (scram, LAKE), (scram, None)):
        world.change(tables=tables, **({"listeners": listeners} if listeners else {}))
        world.run(reconciler, 2)
    target = {"s3": {"bucket": "backups"}}
    for backup in ({"schedule": "@daily", "target": target}, {"schedule": "@weekly", "target": target}, None):
        world.change(backup=backup)
        world.run(reconciler, 2)
    world.api.remove(world.resource)
    world.run(reconciler, 40)
    asyncio.run(a_lease(api))
    return api.used | a_restore(target)


def a_restore(source: Object) -> set[tuple[str, str]]:
    """Return the API calls for a cluster whose restore is corrected once."""
    api = RecordingKubeApi()
    world = KubeWorld(api, Controllers(api))
    world.create(restore={"source": source})
    reconciler = world.operator()
    world.run(reconciler, 5)
    world.change(restore={"source": source, "point": 3})
    world.run(reconciler, 5)
    return api.used


async def a_lease(api: FakeKubeApi) -> None:
    lease = Lease(api, "kafka", "pod-1", lambda: 0.0, lambda: 0.0)
    await lease.try_once()
    await lease.renew()
    await lease.release()


BEYOND_THE_TWIN = {
    ("automq.io/automqclusters/finalizers", "update"),  # checked by an admission plugin, not by the API itself
    ("storage.k8s.io/volumeattachments", "delete"),  # when the node is gone
    ("/nodes/status", "patch"),  # when a dead node still lists the volume as in use
    ("/serviceaccounts", "delete"),  # deleted like other parts once they are no longer wanted
    ("/configmaps", "delete"),
    ("/services", "delete"),
    ("networking.k8s.io/networkpolicies", "delete"),
    ("policy/poddisruptionbudgets", "delete"),
    ("monitoring.coreos.com/podmonitors", "delete"),
}


@pytest.mark.thorough
def test_rbac_rules_match_exactly_the_calls_that_the_operator_makes() -> None:
    found = objects(OPERATOR)
    granted = rights(*(each for each in found if each["kind"] in ("ClusterRole", "Role")))
    pairs = {(resource, verb) for resource, verbs in granted.items() for verb in verbs.split()}
    used = a_long_life()
    assert used - pairs == set()
    assert pairs - used - BEYOND_THE_TWIN == set()


def test_an_upgrade_finds_what_the_chart_of_0_1_0_made() -> None:
    """Names and selectors must stay: a new name is a new object, and a Deployment's selector is immutable."""
    made = yaml.safe_load((GOLDEN / "operator-0.1.0.yaml").read_text())
    found = objects(OPERATOR, MONITORED | {"watchNamespaces": ["shop"]})
    assert [each for each in made if each not in [identity(one) for one in found]] == []


def identity(obj: Object) -> Object:
    kept = {"kind": obj["kind"], "namespace": obj["metadata"].get("namespace", ""), "name": obj["metadata"]["name"]}
    selector = obj.get("spec", {}).get("selector")
    return kept | ({"selector": selector} if selector else {})
