"""TLS between brokers and on the admin port: who gets it when, and that no change splits the brokers.

`KubeWorld.harmed` records brokers that cannot talk to each other, and calls of the operator with the wrong protocol.
"""

import asyncio
import ssl
import time
from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest
from aiohttp.test_utils import TestClient as Client
from aiohttp.test_utils import TestServer as Server
from automq_broker.admin.http import text
from automq_broker.admin.server import AdminServer
from automq_broker.assembly.inter_broker import caller_tls
from automq_broker.assembly.listeners import admin_tls, inter_broker_listeners
from automq_broker.contract import admin
from automq_broker.settings import load_settings
from automq_operator import names
from automq_operator.act.connect import brokers_of
from automq_operator.broker_api import Address, BrokerApi, NoAnswerError, Trust
from automq_operator.gateway.app import application
from automq_operator.gateway.directory import Directory
from automq_operator.manifests import config
from automq_operator.manifests.manifests import internal_secret
from automq_operator.platforms.kubernetes.api.broker_polls import PollingBrokerApi, open_session
from fakes.kubernetes import jobs
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import until_gone
from unit_operator.kubernetes.secrets.support import DAY, POD, TLS, annotate, held, running
from unit_operator.manifests_support import cluster

PLAIN = {"listeners": [{"name": "plain"}], "security": None}
SECRET = ("Secret", "shop", "orders-internal")
PENDING = "TLS between brokers and on the admin port"


@reused
def before_the_upgrade(**spec):
    """Return a cluster with TLS for clients, whose brokers run release 0.5.0 and have no TLS between them."""
    world = KubeWorld.of(nodes=8, zones=spec.get("zones", ("a",)))
    world.api.now = time.time() - 3600
    world.previous_images = {"automq/broker:0.1.0"}
    world.api.put(internal_secret(cluster(), "s" * 32, "t" * 32))
    world.create(**TLS, **spec)
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


@reused
def upgraded(**spec):
    world, reconciler = before_the_upgrade(**spec)
    world.change(version="0.2.0")
    world.settle(reconciler, 200)
    return world, reconciler


def stages(world):
    return {names.internal_tls_of(each).value for each in world.api.of("Pod") if each not in world.adopters()}


def uids(world):
    return [each["metadata"]["uid"] for each in world.api.of("Pod")]


def until(is_done, turn):
    for _ in range(400):
        if is_done():
            return
        turn()
    raise AssertionError("the rollout does not get there")


def run_until(world, stage, reconciler=None, each_turn=lambda: None):
    """Run until all brokers serve at a stage. Without `reconciler`, the operator restarts before every reconcile."""
    for _ in range(400):
        if stages(world) == {stage} and world.condition("Ready")["status"] == "True":
            world.settle(reconciler or world.operator())
            assert (stages(world), world.harmed, world.refusals) == ({stage}, [], [])
            return
        world.run(reconciler or world.operator(), 1, seconds=5.0)
        each_turn()
    raise AssertionError(f"{stages(world)}, {world.status['conditions']}")


@pytest.mark.parametrize("source", [{"generated": {}}, {"certificateSecret": "mine"}, {"issuerRef": {"name": "ca"}}])
@pytest.mark.parametrize("version", ["0.1.0", "previous"])
def test_a_new_cluster_starts_with_tls_whatever_its_clients_certificate_and_release(source, version):
    world = KubeWorld.of()
    world.previous_images = {"automq/broker:previous"}
    world.create(**TLS | {"security": {"tls": source}}, version=version)
    reconciler = world.operator()
    for _ in range(8):
        world.run(reconciler, 1)
        assert stages(world) <= {"required"}
    assert (stages(world), world.refusals, world.condition("UpgradePending")) == ({"required"}, [], {})
    assert world.pod(0)["spec"]["containers"][0]["readinessProbe"]["httpGet"]["scheme"] == "HTTPS"


def test_an_upgrade_changes_nothing_before_its_last_step_and_can_be_rolled_back():
    world, reconciler = upgraded()
    assert (stages(world), set(held(world, "orders-internal"))) == ({"off"}, {names.SECRET_KEY, names.TOKEN_KEY})
    assert world.condition("UpgradePending")["message"] == f"off until spec.featureUpgrades is Automatic: {PENDING}"
    world.change(version="0.1.0")
    world.settle(reconciler, 200)
    assert (stages(world), world.refusals) == ({"off"}, [])


@pytest.mark.thorough
def test_the_last_step_waits_for_the_new_brokers_and_cannot_be_taken_back():
    world, reconciler = before_the_upgrade(featureUpgrades="Manual")
    world.change(version="0.2.0", featureUpgrades="Automatic")
    until(lambda: "optional" in stages(world), lambda: world.run(reconciler, 1))
    assert {each["spec"]["containers"][0]["image"] for each in world.api.of("Pod")} == {"automq/broker:0.2.0"}
    assert world.condition("UpgradePending")["message"] == f"off until the rollout has ended: {PENDING}"
    world.change(featureUpgrades="Manual")
    run_until(world, "required", reconciler)
    assert world.condition("UpgradePending") == {}


def stages_when_the_levels_are_raised(world, reconciler):
    world.features_available = {"durability.version": 3}
    world.change(featureUpgrades="Automatic")
    until(lambda: not world.features_available, lambda: world.run(reconciler, 1, seconds=5.0))
    return stages(world)


@pytest.mark.thorough
def test_second_copies_begin_only_when_every_broker_requires_tls():
    assert stages_when_the_levels_are_raised(*upgraded()) == {"required"}


@pytest.mark.thorough
def test_a_cluster_whose_copies_have_begun_does_not_wait_for_tls():
    world, reconciler = upgraded()
    world.has_copies = True
    assert "required" not in stages_when_the_levels_are_raised(world, reconciler)


@pytest.mark.thorough
def test_a_cluster_without_tls_starts_its_copies_at_once():
    world, reconciler = upgraded()
    world.change(**PLAIN)
    world.settle(reconciler, 200)
    assert stages_when_the_levels_are_raised(world, reconciler) == {"off"}


@pytest.mark.thorough
def test_a_cluster_without_tls_is_not_restarted_by_the_last_step_and_needs_no_other_later():
    world, reconciler = upgraded()
    world.change(**PLAIN)
    world.settle(reconciler, 200)
    before = uids(world)
    world.change(featureUpgrades="Automatic")
    world.settle(reconciler)
    assert (uids(world), world.condition("UpgradePending")) == (before, {})
    world.change(**TLS, featureUpgrades="Manual")
    run_until(world, "required", reconciler)
    world.change(**PLAIN)
    run_until(world, "off", reconciler)
    assert ("ConfigMap", "shop", "orders.internal-ca") not in world.api.objects


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("seed", range(12))
def test_no_fault_or_change_of_mind_during_the_changeover_splits_the_brokers(seed):
    world, _ = upgraded(zones=["a", "b"], brokers={"replicas": 4}, secondPool={"replicas": 2, "wal": {"type": "S3"}})
    rng, dead = Random(seed), []
    world.change(featureUpgrades="Automatic")
    for _ in range(12):
        world.run(world.operator(), rng.randrange(1, 12), seconds=5.0)
        pod = rng.choice(world.api.of("Pod"))
        match rng.choice(("pod", "node", "status", "listeners")):
            case "pod":
                world.api.remove(pod)
            case "node" if dead:
                world.controllers.boot_node(dead.pop())
            case "node" if pod["spec"].get("nodeName"):
                dead.append(pod["spec"]["nodeName"])
                world.controllers.kill_node(dead[-1])
            case "status":
                world.resource["status"].pop("memory", None)
            case "listeners":
                world.change(**rng.choice((PLAIN, TLS, TLS)))
    for node in dead:
        world.controllers.boot_node(node)
    world.change(**TLS)
    run_until(world, "required", world.operator())


@pytest.mark.sampled(0, ci=2)
@pytest.mark.parametrize("wal", ["EBS", "S3"])
@pytest.mark.parametrize("mixed", [{"off", "optional"}, {"optional", "required"}], ids=["first", "second"])
def test_a_broker_fails_over_in_the_middle_of_each_rollout_while_the_operator_keeps_restarting(wal, mixed):
    world, reconciler = upgraded(wal={"type": wal})
    world.change(featureUpgrades="Automatic")
    until(lambda: stages(world) == mixed, lambda: world.run(world.operator(), 1))
    epoch, node = world.brokers[0].epoch, world.pod(0)["spec"]["nodeName"]
    world.controllers.kill_node(node)
    world.run(reconciler, 40, seconds=5.0)
    assert world.brokers[0].epoch > epoch
    world.controllers.delete_node(node)
    run_until(world, "required")


@pytest.mark.thorough
def test_the_second_rollout_waits_until_no_pod_could_return_without_tls():
    world, reconciler = upgraded()
    world.change(featureUpgrades="Automatic")
    until(lambda: world.pod(1) and names.internal_tls_of(world.pod(1)) == "optional", lambda: world.run(reconciler, 1))
    world.run(reconciler, 1)
    world.controllers.crashing.add("orders-broker-0")
    world.run(reconciler, 20)
    (stateful_set,) = world.api.of("StatefulSet")
    assert (stages(world), names.internal_tls_of(stateful_set["spec"]["template"])) == ({"optional"}, "optional")
    world.controllers.crashing.clear()
    run_until(world, "required", reconciler)


@pytest.mark.thorough
def test_prometheus_and_backups_reach_every_broker_throughout_the_changeover():
    world, reconciler = upgraded(backup={"schedule": "@daily"})
    world.api.has_add_ons = True
    world.run(reconciler := world.operator(), 2)

    def check():
        endpoint = world.api.objects["PodMonitor", "shop", "orders"]["spec"]["podMetricsEndpoints"][0]
        (cron_job,) = world.api.of("CronJob")
        arguments = cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["args"]
        uses_tls = endpoint.get("scheme") == "https"
        assert uses_tls == ("--admin=https://orders-brokers.shop.svc:9644" in arguments)
        assert all(
            ("SSL" if uses_tls else "PLAINTEXT") in world.protocols_of(world.pod(n)) for n in range(3) if world.pod(n)
        )
        return endpoint

    job = jobs.start_backup(world)
    jobs.attempt(world, job, {"running": {}})
    world.change(featureUpgrades="Automatic")
    for _ in range(60):
        world.run(reconciler, 1)
        check()
    assert [names.internal_tls_of(world.pod(each)) for each in range(3)] == ["optional"] * 3, "the backup still runs"
    assert f"waits for the backup Job {job['metadata']['name']}" in world.condition("UpgradePending")["message"]
    jobs.finish(world, job)
    for pod in [each for each in world.api.of("Pod") if each["metadata"]["name"].startswith("orders-backup")]:
        world.api.remove(pod, is_forced=True)
    run_until(world, "required", reconciler, check)
    trusted = check()["tlsConfig"]["ca"]["configMap"]
    published = world.api.objects["ConfigMap", "shop", trusted["name"]]["data"][trusted["key"]]
    assert published.encode() == held(world, "orders-internal")[names.CA_KEY]


@pytest.mark.parametrize(("start", "stage"), [(upgraded, "off"), (running, "required")])
def test_a_recreated_resource_keeps_its_stage_and_its_certificate(start, stage):
    world, reconciler = start()
    before = held(world, "orders-internal")
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    world.create(**TLS)
    world.settle(world.operator())
    assert (stages(world), held(world, "orders-internal")) == ({stage}, before)


@pytest.mark.parametrize("key", [names.TLS_KEY, names.CA_KEY])
@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_removed_certificate_is_restored_or_replaced_and_no_broker_restarts(key, has_restarted):
    world, reconciler = running()
    before, pods = held(world, "orders-internal"), uids(world)
    world.api.put(
        world.api.objects[SECRET] | {"data": {k: v for k, v in world.api.objects[SECRET]["data"].items() if k != key}}
    )
    world.run(world.operator() if has_restarted else reconciler, 4, seconds=30.0)
    after = held(world, "orders-internal")
    assert (set(after), after == before, uids(world)) == (set(before), not has_restarted, pods)
    assert world.condition("Degraded")["status"] == "False"


def mounted(world, folder):
    """Return a broker's settings, with the internal Secret as it is now in `folder`."""
    folder.mkdir()
    for key, content in held(world, "orders-internal").items():
        (folder / key).write_bytes(content)
    (folder / "config").write_text(world.file_of(world.pod(1)).replace(names.SECRETS_DIR, str(folder)))
    return load_settings(config_file=folder / "config")


def shake(caller, called):
    """Run the TLS handshake between two brokers in memory. Raises ssl.SSLError."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = caller_tls(caller)().wrap_bio(to_client, to_server, server_hostname=POD)
    server = inter_broker_listeners(called)[0].tls().wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def test_a_rotation_replaces_the_ca_and_brokers_one_step_apart_still_connect(tmp_path):
    world, reconciler = running()
    steps = [mounted(world, tmp_path / "before")]
    annotate(world, names.ROTATE_SECRET, "today")
    for number, accepted in enumerate((1, 2, 1)):
        world.secrets = dict.fromkeys(range(3), accepted)
        world.run(reconciler, 3)
        steps.append(mounted(world, tmp_path / str(number)))
    for behind, ahead in pairwise(steps):
        shake(behind, ahead)
        shake(ahead, behind)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake(steps[-1], steps[0])
    assert world.condition("SecretRotationPending") == {}


@pytest.mark.parametrize(("years", "is_replaced"), [(6, False), (7, True), (11, True)])
def test_an_old_ca_is_replaced_without_a_request_or_a_restart(years, is_replaced):
    world, reconciler = running()
    before, pods = held(world, "orders-internal"), uids(world)
    world.api.now += years * 365 * DAY
    for accepted in (1, 2, 1):
        world.secrets = dict.fromkeys(range(3), accepted)
        world.run(reconciler, 5)
    after = held(world, "orders-internal")
    assert (set(after), after[names.CA_KEY].count(b"BEGIN"), uids(world)) == (set(before), 1, pods)
    assert [after[key] != before[key] for key in (names.CA_KEY, names.TLS_KEY)] == [is_replaced] * 2


def test_the_operator_and_the_gateway_verify_the_admin_port_despite_settings_for_clients(tmp_path):
    for_clients = {"admin.listener.security.protocol": "PLAINTEXT", "ssl.cipher.suites": "ECDHE-RSA-AES128-GCM-SHA256"}
    for_clients |= {"ssl.enabled.protocols": "TLSv1.2", "ssl.client.auth": "required", "ssl.truststore.location": "/ca"}
    (world, _), (other, _) = running(brokers={"config": for_clients}), running()
    for pod in world.api.of("Pod"):
        pod["status"]["podIP"] = "127.0.0.1"
    routes = {("GET", "/healthz"): lambda _: text("ok"), ("GET", admin.POINTS.path): lambda _: text("{}")}
    tls = admin_tls(mounted(world, tmp_path / "broker"))
    server = AdminServer(routes, host="127.0.0.1", port=0, tls=tls, console=lambda _: text("console"))

    async def is_reached(port, trust):
        addresses = {0: Address("127.0.0.1", port, trust)}
        async with open_session() as session:
            try:
                is_polled = (
                    await PollingBrokerApi(session, addresses, "").read(0, admin.POINTS, admin.Answer) is not None
                )
            except NoAnswerError:
                is_polled = False
        assert await BrokerApi(addresses, "").is_healthy(0) == is_polled
        return is_polled

    async def console_status(port):
        async with Client(Server(application(Directory(world.api, "shop"), port))) as browser:
            return (await browser.get("/orders/console/")).status

    async def scenario():
        port = await server.start()
        trust = brokers_of(world.api.of("Pod"), world.api.objects[SECRET], lambda addresses, _: addresses)[0][0].trust
        foreign = held(other, "orders-internal")[names.CA_KEY].decode()
        assert (await is_reached(port, trust), await console_status(port)) == (True, 200)
        for wrong in (Trust(foreign, trust.server_name), Trust("", trust.server_name), Trust(trust.authorities, "a.b")):
            assert not await is_reached(port, wrong)
        world.api.objects["Service", "shop", "orders-brokers"]["metadata"]["annotations"][names.INTERNAL_CA] = foreign
        assert await console_status(port) == 503
        await server.stop()

    asyncio.run(scenario())


def test_a_stored_setting_does_not_let_brokers_accept_plaintext():
    made = cluster("full")
    brokers = made.spec.brokers.model_copy(update={"config": {"automq.tls.allow.plaintext": "true"}})
    text = config.common(replace(made, spec=made.spec.model_copy(update={"brokers": brokers})))
    assert ("INTERNAL:SSL" in text, "allow.plaintext" in text) == (True, False)


def test_a_relay_can_read_the_inter_broker_secret_and_no_other():
    world = KubeWorld.of(nodes=8, zones=("a", "b"))
    world.create(**TLS, relay={}, zones=["a", "b"])
    world.settle(reconciler := world.operator())

    def files():
        pod = world.pod(0)["spec"]
        mounted = {each["name"] for each in pod["containers"][1]["volumeMounts"]}
        sources = [each.get("secret", {}) for each in pod["volumes"] if each["name"] in mounted]
        (source,) = [each for each in sources if each.get("secretName") == "orders-internal"]
        wanted, present = {each["key"] for each in source["items"]}, set(held(world, "orders-internal"))
        assert source["optional"] or wanted <= present, "the pod could not start"
        return wanted & present

    assert files() == {names.SECRET_KEY}
    annotate(world, names.ROTATE_SECRET, "today")
    world.run(reconciler, 3)
    assert files() == {names.SECRET_KEY, names.PREVIOUS_SECRET_KEY}
