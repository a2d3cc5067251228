"""The relay of an AutoMQCluster: its container and settings, its rollout, and brokers whose release lacks it."""

import os
import signal
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from automq_broker.contract import relay as contract
from automq_broker.settings import load_settings
from automq_operator import names
from automq_operator.manifests import config, policies, relay
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.manifests import manifests
from automq_operator.manifests.pods import broker_template
from automq_operator.observe.pods.scheduling import is_placed_otherwise
from automq_operator.spec import AutoMQClusterSpec
from fakes.kubernetes.world import KubeWorld
from fakes.processes.child_process import wait_until
from unit_operator.manifests_support import SPECS, cluster

LISTENERS = [
    {"name": "plain"},
    {"name": "outer", "port": 9094, "type": "LoadBalancer", "advertised": {"hostTemplate": "b{nodeId}.example.com"}},
    {"name": "second", "port": 9093},
]


def with_relay(**given: Any) -> Cluster:
    spec = SPECS["full"] | {"relay": given, "listeners": LISTENERS}
    return replace(cluster("full"), spec=AutoMQClusterSpec.model_validate(spec))


def with_relays(world: KubeWorld) -> list[bool]:
    return [relay.is_in(each["spec"]) for each in world.api.of("Pod")]


def is_open(rules: list[Any], port: int, *, to_anyone: bool) -> bool:
    ranges = (each for rule in rules if ("from" not in rule) == to_anyone for each in rule["ports"])
    return any(each["port"] <= port <= each.get("endPort", each["port"]) for each in ranges)


def test_brokers_accept_the_settings_and_every_port_in_them_is_open(tmp_path: Path) -> None:
    made = with_relay(s3={"bucket": "orders-relay", "region": "eu-central-1"})
    file = tmp_path / "1000.properties"
    file.write_text(config.config_maps(made)[0]["data"][file.name])
    settings = load_settings(config_file=file).relay
    assert list(settings.first_ports) == ["PLAIN", "SECOND"], "external clients cannot reach a relay"
    assert (settings.bucket, settings.memory_size) == ("s3://orders-relay?region=eu-central-1", contract.MEMORY_BYTES)

    rules = policies.network_policies(made)[0]["spec"]["ingress"]
    for first in settings.first_ports.values():
        assert all(is_open(rules, each, to_anyone=True) for each in (first, first + contract.PORTS_PER_LISTENER - 1))
    admin_port = int(settings.admin_listener.rpartition(":")[2])
    for port in (settings.port, admin_port):
        assert (is_open(rules, port, to_anyone=False), is_open(rules, port, to_anyone=True)) == (True, False)

    ports = {
        each["name"]: each["containerPort"] for each in broker_template(made, "a")["spec"]["containers"][1]["ports"]
    }
    scraped = policies.pod_monitor(made)["spec"]["podMetricsEndpoints"][1]
    assert (ports[scraped["port"]], scraped["relabelings"][0]["replacement"]) == (admin_port, "shop/orders/relay")


def test_relay_container_has_credentials_but_no_probe_wal_or_tls_key() -> None:
    broker, container = broker_template(with_relay(), "a")["spec"]["containers"]
    assert {each["mountPath"] for each in container["volumeMounts"]} == {
        names.CONFIG_DIR, names.SECRETS_DIR, names.AWS_DIR, "/tmp", "/extra",
    }  # fmt: skip
    assert not [key for key in container if key.endswith("Probe")]
    assert (container["env"], container["securityContext"]) == (broker["env"], broker["securityContext"])


def test_disabled_relay_changes_no_manifest() -> None:
    made = with_relay(enabled=False)
    assert manifests(made) == manifests(replace(made, spec=made.spec.model_copy(update={"relay": None})))


def test_pending_pod_may_fit_with_a_smaller_relay_or_without_one() -> None:
    large, small, off = (
        broker_template(with_relay(**each), "a")
        for each in ({"resources": {"requests": {"cpu": "64"}}}, {}, {"enabled": False})
    )
    assert [is_placed_otherwise(each, large) for each in (large, small, off)] == [False, True, True]


@pytest.mark.thorough
def test_container_outlives_a_killed_relay_and_passes_on_sigterm(tmp_path: Path) -> None:
    starts = tmp_path / "starts"
    programs = {
        "automq": f"trap 'echo stopped >> {starts}; exit' TERM; echo $$ $@ >> {starts}; while :; do /bin/sleep 0.05; done",
        "sleep": "exit",
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    starts.touch()
    container = broker_template(with_relay(), "a")["spec"]["containers"][1]
    assert "$$" not in container["command"][2], "the kubelet would turn it into $"
    shell = subprocess.Popen([*container["command"], *container["args"]], env={"PATH": str(tmp_path)}, process_group=0)
    try:
        wait_until(starts.read_text, 10, "the relay starts")
        pid, *arguments = starts.read_text().split()
        assert arguments[:2] == ["relay", "--config"]
        os.kill(int(pid), signal.SIGKILL)
        wait_until(lambda: starts.read_text().count("\n") == 2, 10, "the relay restarts")
        shell.terminate()
        assert shell.wait(10) == 0
        assert starts.read_text().endswith("stopped\n")
    finally:
        if shell.poll() is None:
            os.killpg(shell.pid, signal.SIGKILL)


@pytest.mark.thorough
def test_relay_is_turned_on_and_off_one_broker_at_a_time_and_its_ports_close_last() -> None:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"])
    reconciler = world.operator()
    world.settle(reconciler)
    for is_enabled in (True, False):
        world.change(relay={"enabled": is_enabled})
        for _ in range(120):
            world.run(reconciler, 1)
            rules = world.api.objects["NetworkPolicy", "shop", "orders-broker"]["spec"]["ingress"]
            assert not any(with_relays(world)) or is_open(rules, contract.PORT, to_anyone=False)
            assert sum(each.status == "ACTIVE" for each in world.brokers.values()) >= 2
            if with_relays(world) == [is_enabled] * 3:
                break
        world.settle(reconciler)
        assert with_relays(world) == [is_enabled] * 3
    rules = world.api.objects["NetworkPolicy", "shop", "orders-broker"]["spec"]["ingress"]
    assert not is_open(rules, contract.PORT, to_anyone=False)
    assert world.harmed == []
