"""Generated manifests: valid for Kubernetes 1.34, stable across operator versions, and consistent with the broker."""

import json
from dataclasses import replace
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from automq_broker.assembly.inter_broker import caller_tls
from automq_broker.commands.common.settings_options import settings_from
from automq_broker.contract import desired_brokers
from automq_operator import names
from automq_operator.manifests import zones
from automq_operator.manifests.adopter import adopter, read_about
from automq_operator.manifests.brokers import statefulset
from automq_operator.manifests.cluster import Cluster, Manifest, PoolState, Zone
from automq_operator.manifests.config import common, config_maps, digest, mounted, of_nodes, parts_of, unknown_addresses
from automq_operator.manifests.manifests import manifests
from automq_operator.manifests.pods import broker_template, revision
from automq_operator.spec import AutoMQClusterSpec
from fakes.security.certificates import Authority
from unit_operator.manifests_support import KEY, SPECS, STEP, cluster, everything

GOLDEN = Path(__file__).parent / "golden"


def config_map(made: Cluster) -> Manifest:
    (found,) = config_maps(made)
    return found


@pytest.mark.parametrize("name", SPECS)
def test_manifests_match_the_golden_files(name: str) -> None:
    path = GOLDEN / f"{name}.yaml"
    text = yaml.safe_dump_all(everything(cluster(name)), sort_keys=False, width=120)
    if not path.exists():
        path.write_text(text)
        pytest.fail(f"{path.name} is written; look at what it says")
    assert text == path.read_text(), f"delete {path.name} to write it anew, and see what that does to running clusters"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", SPECS)
def test_kubernetes_takes_every_manifest(name: str) -> None:
    foreign = {"PodMonitor", "Certificate"}
    for each in everything(cluster(name)):
        if each["kind"] not in foreign:
            kubernetes_validate.validate(each, "1.34", strict=True)


REVISIONS = {
    "small": "4d049b865b",
    "full": "7735e24349",
    "own_authority": "15c65bcaed",
    "closed": "c45b2ca958",
    "log_in_bucket": "54a58a0a1b",
    "block": "21967b158d",
}
"""The revisions that the operator of release 0.5.0 gives these clusters without TLS between brokers."""
REVISIONS_WITH_TLS = {
    "full": "c0b7b2d9d2",
    "own_authority": "037e6344cb",
    "closed": "6da81512e2",
}
"""Those of the clusters with a TLS listener, once they have TLS between brokers."""


@pytest.mark.parametrize("name", SPECS)
def test_a_new_version_of_the_operator_rolls_no_brokers(name: str) -> None:
    """Changing one of these revisions restarts every broker of every cluster at the next operator upgrade."""
    pinned = cluster(name, tls_stage=names.InternalTls.OFF)  # until the upgrade's last step
    pinned = replace(pinned, has_spill_fields=False)  # until the next change
    pinned = replace(pinned, spec=pinned.spec.model_copy(update={"version": "0.1.0"}))
    assert revision(pinned) == REVISIONS[name]


@pytest.mark.parametrize("name", REVISIONS_WITH_TLS)
def test_a_new_version_of_the_operator_rolls_no_brokers_that_have_tls_between_them(name: str) -> None:
    pinned = cluster(name, tls_stage=names.InternalTls.REQUIRED)
    pinned = replace(pinned, has_spill_fields=False)  # until the next change
    pinned = replace(pinned, spec=pinned.spec.model_copy(update={"version": "0.1.0"}))
    assert revision(pinned) == REVISIONS_WITH_TLS[name]


def test_revision_depends_on_pods_and_settings_but_not_on_zones_or_replicas() -> None:
    before = cluster("full")
    assert revision(replace(before, zones=before.zones[:1])) == revision(before)
    changed = before.spec.brokers.model_copy(update={"config": {"num.partitions": "13"}})
    assert revision(replace(before, spec=before.spec.model_copy(update={"brokers": changed}))) != revision(before)
    assert revision(replace(before, restart="now")) != revision(before)


@pytest.mark.parametrize("name", SPECS)
def test_the_broker_takes_the_configuration(name: str, tmp_path: Path) -> None:
    addresses = {("np", each): ("", 31000 + each) for each in range(3)}
    addresses |= {("outer", each): (f"lb{each}.example.com", 30000) for each in range(3)}
    for file, text in config_map(cluster(name, addresses=addresses))["data"].items():
        if file.endswith(".properties"):
            path = tmp_path / file
            path.write_text(text)
            settings = settings_from(path, {}, ())
            assert file == f"{settings.node.node_id}.properties"
            assert settings.cluster.inter_broker_listener_name == "INTERNAL"


def test_an_adopter_calls_brokers_without_an_address_or_the_certificate_for_clients(tmp_path: Path) -> None:
    path = tmp_path / names.COMMON_KEY
    path.write_text(common(cluster("full")).replace(names.SECRETS_DIR, str(tmp_path)))
    authority = Authority(tmp_path, "ca")
    authority.issue("broker", file_name=names.TLS_KEY)
    authority.file.rename(tmp_path / names.CA_KEY)
    settings = settings_from(path, {}, ("node.id=0",))
    assert any(each.is_tls and each.name != "INTERNAL" for each in settings.listeners)
    assert caller_tls(settings) is not None


def test_bucket_wal_settings_are_understood_by_the_broker(tmp_path: Path) -> None:
    path = tmp_path / "0.properties"
    path.write_text(config_map(cluster("log_in_bucket"))["data"]["0.properties"])
    settings = settings_from(path, {}, ())
    assert settings.wal_bucket_uri == "0@s3://orders-logs--euc1-az1--x-s3?region=eu-central-1"
    assert settings.wal.capacity == 2 << 30
    same = cluster("log_in_bucket")
    wal = same.spec.wal.model_copy(update={"s3": None})
    path.write_text(common(replace(same, spec=same.spec.model_copy(update={"wal": wal}))))
    settings = settings_from(path, {}, ("node.id=0",))
    assert settings.wal_bucket_uri == settings.bucket_uri == "s3://orders-kafka"


@pytest.mark.parametrize("settings", [0, 50, 200])
def test_settings_of_the_largest_cluster_fit_the_config_map_size_limit(settings: int) -> None:
    config = {f"a.setting.with.a.name.{each}": "and a value that is not short either" for each in range(settings)}
    spec = AutoMQClusterSpec.model_validate(SPECS["small"] | {"brokers": {"replicas": 300, "config": config}})
    made = cluster(spec=spec, zones=(Zone(name="", base=0, replicas=300),))
    made = replace(made, config_parts=parts_of(made, []))
    found = {each["metadata"]["name"]: each["data"] for each in config_maps(made)}
    assert all(sum(len(key) + len(text) for key, text in data.items()) < 1 << 20 for data in found.values())
    pod = broker_template(made, "")["spec"]
    assert mounted(pod) == list(found)
    assert {key for data in found.values() for key in data} == {
        "common",
        desired_brokers.FILE_NAME,
        *(f"{each}.properties" for each in range(300)),
    }
    assert parts_of(made, [mounted(pod)]) == made.config_parts


def test_brokers_that_read_one_configmap_go_on_with_it_while_it_has_room() -> None:
    config = {f"a.setting.with.a.name.{each}": "and a value that is not short either" for each in range(50)}
    spec = AutoMQClusterSpec.model_validate(SPECS["small"] | {"brokers": {"replicas": 3, "config": config}})
    few = cluster(spec=spec)
    pods = mounted(broker_template(few, "")["spec"])
    assert parts_of(few, [pods]) == 1 < parts_of(few, [])
    many = replace(few, zones=(Zone(name="", base=0, replicas=300),))
    assert parts_of(many, [pods]) == parts_of(few, [])


def test_secrets_are_files_and_never_environment_nor_configuration() -> None:
    for each in manifests(cluster("full")):
        text = json.dumps(each)
        assert "secretKeyRef" not in text
        assert "envFrom" not in text


def _pods(made: Cluster) -> list[Manifest]:
    sets = [each["spec"]["template"]["spec"] for each in manifests(made) if each["kind"] == "StatefulSet"]
    return [*sets, everything(made)[-1]["spec"]]


@pytest.mark.parametrize("name", SPECS)
def test_pods_fit_the_restricted_profile_and_have_no_token(name: str) -> None:
    for pod in _pods(cluster(name)):
        assert pod["automountServiceAccountToken"] is False
        assert pod["securityContext"]["runAsNonRoot"] is True
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        for container in pod["containers"]:
            assert container["securityContext"]["allowPrivilegeEscalation"] is False
            assert container["securityContext"]["readOnlyRootFilesystem"] is True
            assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
        for volume in pod["volumes"]:
            assert set(volume) & {"configMap", "secret", "emptyDir", "persistentVolumeClaim"}, volume


def _matches(chosen: dict[str, str], labels: dict[str, str]) -> bool:
    return chosen.items() <= labels.items()


def test_no_selector_matches_an_adopter_but_its_own_policy() -> None:
    made = cluster("full")
    labels = everything(made)[-1]["metadata"]["labels"]
    for each in manifests(made):
        spec = each.get("spec", {})
        chosen = spec.get("selector") or spec.get("podSelector") or {}
        chosen = chosen.get("matchLabels", chosen)
        is_own = each["metadata"]["name"] == "orders-adopter"
        assert not chosen or _matches(chosen, labels) == is_own, each["metadata"]["name"]
    assert not _matches(names.selector("orders"), labels), "an autoscaler would count it"


def test_the_scale_selector_matches_brokers_of_all_zones() -> None:
    for each in manifests(cluster("full")):
        if each["kind"] == "StatefulSet":
            assert _matches(names.selector("orders"), each["spec"]["template"]["metadata"]["labels"])


def test_an_adopter_has_the_variables_and_files_by_which_brokers_reach_their_bucket() -> None:
    cores = {"resourceFieldRef": {"containerName": "broker", "resource": "limits.cpu"}}
    template = {
        "env": [{"name": "AWS_CA_BUNDLE", "value": "/ca/$(NODE_ID).crt"}, {"name": "CORES", "valueFrom": cores}],
        "volumes": [
            {"name": "ca", "configMap": {"name": "ca"}},
            {"name": "dumps", "persistentVolumeClaim": {"claimName": "dumps"}},
        ],
        "volumeMounts": [{"name": "ca", "mountPath": "/ca"}, {"name": "dumps", "mountPath": "/dumps"}],
    }
    spec = AutoMQClusterSpec.model_validate(SPECS["small"] | {"brokers": {"template": template}})
    pod = adopter(replace(cluster(), spec=spec), STEP, beside="", hosts=())["spec"]
    (container,) = pod["containers"]
    node_id, bundle, own_cores = container["env"]
    assert (node_id, bundle) == ({"name": "NODE_ID", "value": "1001"}, template["env"][0])
    assert own_cores["valueFrom"]["resourceFieldRef"]["containerName"] == container["name"]
    for listed in (pod["volumes"], container["volumeMounts"]):
        assert {"ca", "dumps"} & {each["name"] for each in listed} == {"ca"}, "the dead broker's node may hold a disk"


def test_adopter_pod_records_what_it_takes_over() -> None:
    key, about = read_about(everything(cluster("full"))[-1])
    assert key == KEY
    assert (about["grantedEpoch"], about["beside"], about["attempt"]) == (9, 1000, 1)


def test_node_ids_stay_with_their_zones_whatever_is_added_or_taken_away() -> None:
    first = zones.bases(["a", "b"], {})
    assert first == {"a": 0, "b": 1000}
    assert zones.bases(["c", "b"], first) == {"a": 0, "b": 1000, "c": 2000}
    assert zones.wanted_node_ids(3, ["a", "b"], first) == {0: "a", 1: "a", 1000: "b"}


@pytest.mark.parametrize("count", range(2, 12))
def test_one_broker_less_takes_away_one_and_moves_no_other(count: int) -> None:
    first = zones.bases(["a", "b", "c"], {})
    larger = zones.wanted_node_ids(count, ["a", "b", "c"], first)
    smaller = zones.wanted_node_ids(count - 1, ["a", "b", "c"], first)
    assert len(larger) == count
    assert smaller.items() < larger.items()
    (gone,) = set(larger) - set(smaller)
    assert all(node < gone for node, zone in smaller.items() if zone == larger[gone]), "the highest of its zone"


def test_a_configuration_keeps_what_it_said_when_brokers_are_added() -> None:
    before = cluster("small")
    after = replace(before, zones=(replace(before.zones[0], replicas=4),))
    old, new = config_map(before), config_map(after)
    assert old["metadata"]["name"] == new["metadata"]["name"]
    assert old["data"][desired_brokers.FILE_NAME] == "3\n"
    old["data"][desired_brokers.FILE_NAME] = "4\n"
    assert old["data"].items() < new["data"].items()
    assert of_nodes(after, old["data"]["common"], [0, 1, 2]) == [old]
    assert digest(common(before)) in old["metadata"]["name"]


def test_a_broker_finds_the_desired_brokers_of_both_pools_beside_its_file(tmp_path: Path) -> None:
    second_pool = {"replicas": 2, "wal": {"type": "S3"}}
    spec = AutoMQClusterSpec.model_validate(SPECS["small"] | {"secondPool": second_pool})
    second = PoolState(zones=(Zone(name="", base=100_000, replicas=2),))
    for pool in replace(cluster("small"), spec=spec, second=second).pools:
        for file, text in config_map(pool)["data"].items():
            (tmp_path / file).write_text(text)
        assert desired_brokers.read(tmp_path / names.config_file(pool.node_ids()[0])) == 5


def test_load_balancer_address_is_waited_for_and_then_advertised() -> None:
    listener = {"name": "outer", "type": "LoadBalancer", "port": 9094}
    spec = AutoMQClusterSpec.model_validate(SPECS["small"] | {"listeners": [listener]})
    waiting = cluster("small", spec=spec)
    assert unknown_addresses(waiting) == ["orders-outer-0", "orders-outer-1", "orders-outer-2"]
    known = replace(waiting, addresses={("outer", each): (f"lb{each}.example.com", 30000) for each in range(3)})
    assert unknown_addresses(known) == []
    assert "OUTER://lb2.example.com:9094" in config_map(known)["data"]["2.properties"]


def test_assigned_node_port_is_advertised() -> None:
    known = cluster("block", addresses={("np", each): ("", 31000 + each) for each in range(3)})
    assert "NP://nodes.example.com:31002" in config_map(known)["data"]["2.properties"]


def test_wal_fits_on_the_file_system_of_its_volume() -> None:
    """ext4 leaves 9.75 GiB of 10 (measured on a real volume), so the broker measures it.

    A larger volume needs a restart.
    """
    lines = dict(line.split("=", 1) for line in common(cluster()).splitlines())
    assert lines["s3.wal.capacity"] == "-1"
    before = cluster()
    wal = before.spec.wal.model_copy(update={"size": "20Gi"})
    after = replace(before, spec=before.spec.model_copy(update={"wal": wal}))
    assert common(after) == common(before)
    assert revision(after) != revision(before)


@pytest.mark.parametrize("zone", ["a", "northamerica-northeast1-a", "x" * 30])
def test_names_leave_room_for_the_revision_label(zone: str) -> None:
    name = names.statefulset("n" * 40, zone)
    assert len(f"{name}-{'0' * 10}") <= 63
    assert names.statefulset("n" * 40, zone + "b") != name


def test_a_zone_shares_its_name_with_no_other_cluster() -> None:
    assert statefulset(cluster("small"), Zone(name="", base=0, replicas=1))["metadata"]["name"] == "orders-broker"


def test_an_issuer_whose_tokens_have_no_audience(tmp_path: Path) -> None:
    oauth = {"issuer": "https://i", "jwksUrl": "https://i/k", "allowUnverifiedAudience": True}
    given = {
        "listeners": [{"name": "sso", "tls": True, "authentication": ["OAuth"]}],
        "security": {"tls": {"generated": {}}, "oauth": oauth},
    }
    made = cluster(spec=AutoMQClusterSpec.model_validate(SPECS["small"] | given))
    (tmp_path / "file").write_text(config_map(made)["data"]["0.properties"])
    read = settings_from(tmp_path / "file", {}, ()).oauth
    assert (read.audience, read.allows_unverified_audience) == (None, True)


def test_broker_verifies_tokens_against_the_issuer_in_the_resource(tmp_path: Path) -> None:
    oauth = {"issuer": "https://i", "jwksUrl": "https://i/k?a=b", "audiences": ["a", "b"], "usernameClaim": "azp"}
    given = {
        "listeners": [{"name": "sso", "tls": True, "authentication": ["OAuth"]}],
        "security": {"tls": {"generated": {}}, "oauth": oauth | {"caSecret": "keycloak"}},
    }
    made = cluster(spec=AutoMQClusterSpec.model_validate(SPECS["small"] | given))
    (tmp_path / "file").write_text(config_map(made)["data"]["0.properties"])
    settings = settings_from(tmp_path / "file", {}, ())
    read = settings.oauth
    assert settings.logins["SSO"].mechanisms == ("OAUTHBEARER",)
    assert [read.issuer, read.jwks_url, list(read.audience), read.name_claim] == list(oauth.values())
    pod = broker_template(made, "")["spec"]
    (volume,) = [each for each in pod["volumes"] if each.get("secret", {}).get("secretName") == "keycloak"]
    (mount,) = [each for each in pod["containers"][0]["volumeMounts"] if each["name"] == volume["name"]]
    assert [f"{mount['mountPath']}/{each['path']}" for each in volume["secret"]["items"]] == [read.ca_file]


@pytest.mark.parametrize(("given", "admitted"), [(None, ["shop"]), ([], []), (["monitoring"], ["monitoring"])])
def test_the_admin_port_is_closed_to_other_namespaces_and_never_to_the_operator(given, admitted) -> None:
    made = cluster(spec=AutoMQClusterSpec.model_validate(SPECS["small"] | {"security": {"adminNamespaces": given}}))
    policy = next(each for each in manifests(made) if each["kind"] == "NetworkPolicy")
    kubernetes_validate.validate(policy, "1.34", strict=True)
    (rule,) = [each for each in policy["spec"]["ingress"] if each["ports"][0]["port"] == names.ADMIN_PORT]
    selectors = [each["namespaceSelector"] for each in rule["from"] if "namespaceSelector" in each]
    assert [each["matchLabels"]["kubernetes.io/metadata.name"] for each in selectors] == ["automq", *admitted]
    assert revision(made) == revision(cluster())


@pytest.mark.parametrize("limit_mib", [512, 550, 768, 1023, 1024, 2048])
def test_the_memory_limit_holds_all_budgets_and_both_cleaners(limit_mib: int, tmp_path: Path) -> None:
    given = {"brokers": {"resources": {"limits": {"memory": f"{limit_mib}Mi"}}}}
    made = cluster(spec=AutoMQClusterSpec.model_validate(SPECS["small"] | given))
    (tmp_path / "file").write_text(config_map(made)["data"]["0.properties"])
    settings = settings_from(tmp_path / "file", {}, ())
    cache, process_mib, cleaners_mib = settings.cache, 150, 120 + 75
    budgets = cache.wal_cache_size + cache.block_cache_size + cache.upload_memory_size
    assert (budgets + settings.cleaner.dedupe_buffer_size) / 2**20 + process_mib + cleaners_mib <= limit_mib


def test_only_a_broker_that_validates_service_account_tokens_gets_an_api_token(tmp_path: Path) -> None:
    given = {
        "listeners": [{"name": "pods", "tls": True, "authentication": ["ServiceAccount"]}],
        "security": {"tls": {"generated": {}}, "authorization": {}},
        "zones": ["a", "b"],
        "relay": {"enabled": True},
    }
    made = cluster(spec=AutoMQClusterSpec.model_validate(SPECS["small"] | given))
    (tmp_path / "file").write_text(config_map(made)["data"]["0.properties"])
    read = settings_from(tmp_path / "file", {}, ()).service_accounts
    assert (read.is_for("PODS"), read.audience) == (True, f"automq.io/{made.namespace}/orders")
    pod = broker_template(made, "a")["spec"]
    (volume,) = [each["name"] for each in pod["volumes"] if "serviceAccountToken" in str(each)]
    mounts = {
        box["name"]: [each["mountPath"] for each in box["volumeMounts"] if each["name"] == volume]
        for box in pod["containers"]
    }
    assert mounts == {"broker": [read.directory], "relay": []}
    assert "serviceAccountToken" not in str(broker_template(cluster("small"), ""))
