"""The built-in schema registry, used with nothing but an AutoMQUser's Secret, as in docs/develop/schema-registries.md."""

import base64
import json
from typing import Any

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import brokers

SCHEMA = {"schema": '{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}]}'}
USER = {
    "apiVersion": "automq.io/v1alpha2",
    "kind": "AutoMQUser",
    "metadata": {"name": "shop", "labels": {"automq.io/cluster": "orders"}},
    "spec": {"allow": [{"topics": ["orders"], "to": ["Read", "Write"]}]},
}
CLIENT = """
import base64, http.client, json, ssl, sys, urllib.parse
given = json.load(sys.stdin)
tls = ssl.create_default_context(cadata=given["ca"])
connection = http.client.HTTPSConnection(urllib.parse.urlsplit(given["url"]).netloc, context=tls, timeout=40)
headers = {"Content-Type": "application/json", "Authorization": "Basic " + base64.b64encode(given["login"].encode()).decode()}
connection.request("POST" if given["body"] else "GET", given["path"], given["body"], headers)
response = connection.getresponse()
print(json.dumps([response.status, json.load(response)]))
"""
"""Sends one request from a pod, and verifies the registry's certificate and host name."""


@pytest.mark.usefixtures("operator")
def test_a_user_registers_and_reads_a_schema_with_its_secret(kubectl: Kubectl, secure_manifest: Manifest) -> None:
    spec = {"brokers": {"replicas": 2}, "schemaRegistry": {"enabled": True}}
    kubectl.apply(merged(dict(secure_manifest), {"spec": spec}), USER)
    for each in ("amq/orders", "amqu/shop"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.CLUSTER_READY)
    secret = {key: base64.b64decode(value).decode() for key, value in kubectl.get("secret", "shop")["data"].items()}
    service_url, client_pod = secret["schema.registry.url"], min(brokers(kubectl))
    assert service_url == kubectl.get("amq", "orders")["status"]["schemaRegistryUrl"]

    def request(
        path: str, body: object = None, url: str = service_url, login: str = secret["basic.auth.user.info"]
    ) -> Any:
        given = {"url": url, "ca": secret["ca.crt"], "login": login, "path": path, "body": body and json.dumps(body)}
        return json.loads(kubectl.run("exec", "-i", client_pod, "--", "python", "-c", CLIENT, stdin=json.dumps(given)))

    def is_served() -> bool:
        try:
            return bool(request("/subjects") == [200, []])
        except KubectlError as error:  # the Service has no endpoint yet
            print(error)
            return False

    waiting.until(is_served, "the user logs in through the Service", seconds=budgets.POD_RUNS)
    status, registered = request("/subjects/orders-value/versions", SCHEMA)
    assert status == 200, registered
    assert request("/subjects/payments-value/versions", SCHEMA)[0] == 403
    assert request("/subjects", login="shop:wrong")[0] == 401

    # One of the two brokers forwards the request to the other.
    for pod in brokers(kubectl):
        headless = kubectl.get("pod", pod)["spec"]["subdomain"]
        url = f"https://{pod}.{headless}.{kubectl.namespace}.svc:8081"
        status, found = request(f"/schemas/ids/{registered['id']}", url=url)
        assert (status, json.loads(found["schema"])) == (200, json.loads(SCHEMA["schema"]))
