"""spec.schemaRegistry: the brokers' settings, the Service, the users' Secrets, and brokers whose release lacks it."""

import ssl
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from automq_broker.commands.common.client_properties import read_client_properties
from automq_broker.commands.common.schema_registry import registry_of
from automq_broker.settings import from_properties, load_settings
from automq_operator.manifests import certificates, config, services, table_login, table_worker
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.manifests import manifests
from automq_operator.spec import GROUP, KIND, VERSION, AutoMQClusterSpec
from fakes.kubernetes.admission import admit
from fakes.kubernetes.world import KubeWorld
from unit_operator.entities.support import Users
from unit_operator.manifests_support import SPECS, cluster

ON = {"enabled": True}
HOST = "orders-schema-registry.shop.svc"
SECURITY = {"tls": {"generated": {}}, "authorization": {}}
OPEN = {"name": "open"}
SCRAM = {"name": "scram", "port": 9093, "tls": True, "authentication": ["ScramSha512"]}
MUTUAL = {"name": "mutual", "port": 9094, "tls": True, "clientAuthentication": "Tls"}
LAKE = {"catalog": {"uri": "https://lake.example"}}


def made(registry: Any = ON, **spec: Any) -> Cluster:
    return replace(
        cluster(), spec=AutoMQClusterSpec.model_validate(SPECS["small"] | {"schemaRegistry": registry} | spec)
    )


def saved(folder: Path, secret: dict[str, str]) -> Path:
    (folder / "client.properties").write_text(secret["client.properties"])
    return folder / "client.properties"


def test_a_disabled_registry_changes_no_manifest() -> None:
    assert manifests(made({"enabled": False})) == manifests(made({})) == manifests(cluster())


def test_the_service_leads_to_an_open_port_that_the_brokers_serve(tmp_path: Path) -> None:
    given = made(ON | {"listener": "scram"}, listeners=[OPEN, SCRAM], security=SECURITY)
    file = tmp_path / "0.properties"
    file.write_text(config.config_maps(given)[0]["data"][file.name])
    settings = load_settings(config_file=file)
    assert settings.schema_registry_listener.name == "SCRAM"
    port = settings.schema_registry.port

    specs = {(each["kind"], each["metadata"]["name"]): each.get("spec") for each in manifests(given)}
    (exposed,) = specs["Service", "orders-schema-registry"]["ports"]
    ports = specs["StatefulSet", "orders-broker"]["template"]["spec"]["containers"][0]["ports"]
    assert {"name": exposed["targetPort"], "containerPort": port} in ports
    assert {"ports": [{"port": port, "protocol": "TCP"}]} in specs["NetworkPolicy", "orders-broker"]["ingress"]
    assert services.registry_url(given) == f"https://{HOST}:{exposed['port']}"
    assert HOST in certificates.subject(given).dns


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"schemaRegistry": ON, "listeners": [OPEN | {"port": 8081}]}, "port 8081 is reserved"),
        ({"schemaRegistry": ON | {"listener": "other"}}, "names no listener"),
        ({"brokers": {"config": {"automq.schema.registry.enable": "true"}}}, "operator"),
    ],
)
def test_the_api_server_refuses_a_registry_that_cannot_work(spec: Any, message: str) -> None:
    resource = {"apiVersion": f"{GROUP}/{VERSION}", "kind": KIND, "metadata": {"name": "orders"}}
    assert message in str(admit(resource | {"spec": SPECS["small"] | spec})[1])


def test_a_secret_has_the_registry_while_it_is_enabled(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    users = Users(listeners=[SCRAM], security=SECURITY, schemaRegistry=ON)
    users.apply("app")
    users.reconcile()
    secret = users.secret("app")
    url, login = f"https://{HOST}:8081", f"app:{secret['password']}"
    assert (secret["schema.registry.url"], secret["basic.auth.user.info"]) == (url, login)
    file = saved(tmp_path, secret)
    assert {each.key: each.value for each in from_properties(file)}.items() >= {
        "schema.registry.url": url,
        "basic.auth.credentials.source": "USER_INFO",
        "basic.auth.user.info": login,
        "schema.registry.ssl.truststore.type": "PEM",
        "schema.registry.ssl.truststore.certificates": secret["ca.crt"],
    }.items()

    registry = registry_of(None, None, None, file)
    assert (registry.url, registry.user_info) == (url, login)
    assert ssl.PEM_cert_to_DER_cert(registry.tls["ssl.ca.pem"]) == ssl.PEM_cert_to_DER_cert(secret["ca.crt"])
    assert registry_of("https://other.example", None, None, file).user_info == "", "the login is for one registry"
    assert not [key for key in read_client_properties(file) if "registry" in key or "basic" in key]
    assert capsys.readouterr().err == ""

    users.world.change(schemaRegistry={"enabled": False})
    users.reconcile()
    assert "registry" not in str(users.secret("app"))
    assert "basic.auth" not in str(users.secret("app"))


def test_only_users_whose_login_the_registry_takes_get_its_url(tmp_path: Path) -> None:
    users = Users(listeners=[MUTUAL, SCRAM], security=SECURITY, schemaRegistry=ON)
    users.apply("password")
    users.apply("certificate", authentication={"type": "Tls"})
    users.reconcile()
    assert registry_of(None, None, None, saved(tmp_path, users.secret("password"))) is None
    registry = registry_of(None, None, None, saved(tmp_path, users.secret("certificate")))
    assert (registry.user_info, "PRIVATE KEY" in registry.tls["ssl.key.pem"]) == ("", True)


def test_the_table_worker_prefers_the_registrys_listener_and_an_anonymous_one_gets_the_url() -> None:
    secure = made(ON | {"listener": "mutual"}, listeners=[SCRAM, MUTUAL], security=SECURITY, tables=LAKE)
    assert table_login.listener(secure).name == "mutual"
    (settings,) = (each["data"] for each in table_worker.manifests(made(tables=LAKE)) if each["kind"] == "ConfigMap")
    assert f"schema.registry.url=http://{HOST}:8081\n" in settings["client.properties"]


@pytest.mark.thorough
def test_the_service_of_the_registry_comes_and_goes_with_it() -> None:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"])
    reconciler = world.operator()
    world.settle(reconciler)
    service = ("Service", "shop", "orders-schema-registry")
    world.change(schemaRegistry=ON)
    world.run(reconciler, 80)
    assert ["automq.schema.registry" in world.file_of(each) for each in world.api.of("Pod")] == [True] * 3
    assert (service in world.api.objects, world.condition("ConfigNotApplied")) == (True, {})

    world.change(schemaRegistry=None)
    world.run(reconciler, 3)
    assert service not in world.api.objects
