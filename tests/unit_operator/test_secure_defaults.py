"""No cluster is open unless its spec says so, and stored clusters keep their meaning."""

import json

import pytest
from automq_operator import kube
from automq_operator.explain import resource_of
from automq_operator.spec import AutoMQClusterSpec
from fakes.kubernetes.admission import admit, definition, with_defaults
from unit_operator.kubernetes.cluster.support import running

PLAIN = {"name": "plain"}
SCRAM = {"name": "scram", "tls": True, "authentication": ["ScramSha512"]}
OUTSIDE = {"name": "outside", "type": "LoadBalancer"}
TLS = {"tls": {"generated": {}}}
ACLS = TLS | {"authorization": {}}


def resource(version="v1alpha2", **spec):
    return {
        "apiVersion": f"automq.io/{version}",
        "kind": "AutoMQCluster",
        "metadata": {"name": "orders"},
        "spec": {"storage": {"s3": {"bucket": "orders-kafka"}}} | spec,
    }


def refusals(given, old=None):
    return " ".join(admit(given, old and with_defaults(old))[1])


@pytest.mark.parametrize("kind", [kube.CLUSTER, *kube.ENTITY_KINDS], ids=lambda each: each.kind)
def test_the_operator_uses_the_storage_version_and_the_other_one_is_not_served(kind):
    versions = definition(kind.kind)["spec"]["versions"]
    assert [(each["name"], each["served"], each["storage"]) for each in versions] == [
        ("v1alpha1", False, False),
        ("v1alpha2", True, True),
    ]
    assert kind.api_version == "automq.io/v1alpha2"


def test_a_new_cluster_has_tls_a_login_and_acls():
    stored, problems = admit(resource())
    spec = AutoMQClusterSpec.model_validate(stored["spec"])
    assert problems == []
    assert [(each.tls, each.authentication) for each in spec.listeners] == [(True, ["ScramSha512"])]
    assert stored["spec"]["security"]["authorization"] == {"superUsers": []}
    assert AutoMQClusterSpec.model_validate(resource_of(json.dumps(resource()).encode())["spec"]) == spec


def test_a_cluster_that_is_stored_in_the_old_version_stays_open():
    read = with_defaults(resource("v1alpha1")) | {"apiVersion": "automq.io/v1alpha2"}
    written = AutoMQClusterSpec.model_validate(with_defaults(read)["spec"])
    assert [(each.name, each.tls) for each in written.listeners] == [("plain", False)]
    assert written.security.authorization is None


@pytest.mark.parametrize("security", [{}, {"tls": {"issuerRef": {"name": "ca"}}}, {"adminNamespaces": ["monitoring"]}])
def test_no_other_field_of_security_turns_acls_off(security):
    changed = resource(listeners=[PLAIN], security=security)
    assert "would have no ACLs" in refusals(changed)
    assert "would have no ACLs" in refusals(changed, resource())
    assert refusals(resource(listeners=[PLAIN], security=security | {"disableAuthorization": True})) == ""


def test_no_other_field_of_security_turns_tls_off():
    assert "names no certificate" in refusals(resource(security={"authorization": {"superUsers": ["admin"]}}))


@pytest.mark.parametrize(
    ("security", "refusal"),
    [(ACLS | {"disableAuthorization": True}, "give either"), (TLS | {"disableAuthorization": False}, "no ACLs")],
)
def test_contradictory_authorization_is_refused(security, refusal):
    assert refusal in refusals(resource(security=security))


@pytest.mark.parametrize(
    ("fields", "is_admitted"),
    [
        ({}, False),
        ({"tls": True, "authentication": [], "allowAnonymous": False}, False),
        ({"allowAnonymous": True}, True),
        ({"authentication": ["ScramSha512"]}, True),
        ({"tls": True, "clientAuthentication": "Tls"}, True),
    ],
)
def test_an_external_listener_needs_a_login_or_an_explicit_field(fields, is_admitted):
    for before in (None, [PLAIN], [OUTSIDE | {"type": "Internal"}], [OUTSIDE | {"authentication": ["ScramSha512"]}]):
        old = before and resource(listeners=before, security=ACLS)
        found = refusals(resource(listeners=[OUTSIDE | fields], security=ACLS), old)
        assert found == "" if is_admitted else "an external listener needs" in found


@pytest.mark.parametrize(
    "old",
    [
        resource("v1alpha1"),
        resource("v1alpha1", listeners=[SCRAM], security=TLS),
        resource("v1alpha1", listeners=[OUTSIDE]),
        resource("v1alpha2", security=TLS),
        resource("v1alpha2"),
    ],
    ids=["open", "a login without ACLs", "an anonymous external listener", "only a certificate", "secure"],
)
def test_a_stored_cluster_keeps_its_meaning_and_can_be_changed(old):
    stored = with_defaults(with_defaults(old) | {"apiVersion": "automq.io/v1alpha2"})
    spec = stored["spec"] | {"paused": True}
    changed, problems = admit(stored | {"spec": spec}, stored)
    assert (changed["spec"], problems) == (spec, [])


def test_objects_that_name_their_owner_in_the_old_version_are_kept(monkeypatch):
    def uids():
        kinds = ("StatefulSet", "Pod", "PersistentVolumeClaim", "Service")
        return {each["metadata"]["uid"] for kind in kinds for each in world.api.of(kind)}

    with monkeypatch.context() as released:
        released.setattr("automq_operator.manifests.cluster.VERSION", "v1alpha1")
        world, _ = running()
    before = uids()
    world.settle(world.operator())
    assert uids() == before
    (stateful_set,) = world.api.of("StatefulSet")
    assert [each["apiVersion"] for each in stateful_set["metadata"]["ownerReferences"]] == ["automq.io/v1alpha2"]
