"""The console's calls and pages for users, ACLs and quotas, checked with a real Kafka client and by signing in."""

import json
from urllib.parse import unquote

import pytest
from confluent_kafka import admin
from console.chromium import assert_accessible, column, press, rows
from console.secured import PASSWORD, TOKEN, SecuredBroker
from console.visiting import Visit
from playwright.sync_api import Page, expect

NEW_PASSWORD = "the-new-pässword"
HOSTILE = """<img src=x onerror="document.title=1"> ?&#%/"""
READ_OPEN = {
    "host": "*",
    "resource_type": 2,
    "resource_name": "open",
    "pattern_type": 3,
    "operation": 3,
    "permission": 3,
}


@pytest.fixture(scope="module")
def root(secured: SecuredBroker) -> Visit:
    visit = secured.user("root")
    secured.allow("root", "ALL", "BROKER", "kafka-cluster")
    return visit


def acls_of(secured: SecuredBroker, user: str) -> set[tuple[str, str, str, str]]:
    client = admin.AdminClient({"bootstrap.servers": secured.bootstrap})
    found = client.describe_acls(
        admin.AclBindingFilter("ANY", None, "ANY", f"User:{user}", None, "ANY", "ANY")
    ).result()
    return {(acl.permission_type.name, acl.operation.name, acl.resource_pattern_type.name, acl.name) for acl in found}


def quotas_of(root: Visit, entity: dict[str, str | None]) -> dict[str, float]:
    return next((each["quotas"] for each in root.ask("users")["quotas"] if each["entity"] == entity), {})


def sign_in(page: Page, secured: SecuredBroker, address: str) -> None:
    page.goto(f"http://127.0.0.1:{secured.admin_port}/console/#/{address}")
    page.get_by_label("User").fill("root")
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")


def test_a_new_password_replaces_the_old_one_for_every_mechanism(secured: SecuredBroker, root: Visit) -> None:
    for mechanism in (admin.ScramMechanism.SCRAM_SHA_256, admin.ScramMechanism.SCRAM_SHA_512):
        secured.user("both", mechanism)
    root.ask("set-password", user="both", password=NEW_PASSWORD)
    assert secured.visit.status("login", user="both", password=PASSWORD) == 401
    assert secured.visit.status("login", user="both", password=NEW_PASSWORD) == 200
    root.ask("delete-user", user="both")
    assert secured.visit.status("login", user="both", password=NEW_PASSWORD) == 401
    assert root.status("set-password", user="both", password=PASSWORD) == root.status("delete-user", user="both") == 404


def test_creating_an_existing_user_keeps_its_password(secured: SecuredBroker, root: Visit) -> None:
    secured.user("taken")
    assert root.status("create-user", user="taken", mechanism="SCRAM-SHA-512", password=NEW_PASSWORD) == 409
    assert secured.visit.status("login", user="taken", password=PASSWORD) == 200


def test_no_response_or_log_line_contains_a_password(secured: SecuredBroker, root: Visit) -> None:
    secret = "an-unmistakable-password"
    responses = [
        root.attempt("create-user", user="quiet", mechanism="SCRAM-SHA-256", password=secret),
        root.attempt("set-password", user="quiet", password=secret),
        root.attempt("create-user", user="quiet", mechanism="MD5", password=secret),
        root.attempt("set-password", user="quiet", password=f"{secret}\0"),
        root.attempt("set-password", user="quiet", password=secret * 200),
        root.attempt("users"),
    ]
    assert [status for status, _ in responses] == [200, 200, 400, 400, 400, 200]
    assert "credentials changed" in secured.process.log()
    assert secret not in json.dumps(responses) + secured.process.log()


def test_deleting_an_acl_never_matches_another(secured: SecuredBroker, root: Visit) -> None:
    acl = {"principal": "User:exact", **READ_OPEN}
    root.ask(
        "create-acls", acls=[acl, {**acl, "pattern_type": 4}, {**acl, "operation": 2}, {**acl, "resource_name": "*"}]
    )
    wildcards = [{field: 1} for field in ("resource_type", "pattern_type", "operation", "permission")]
    for wildcard in [*wildcards, {"pattern_type": 2}, {"principal": None}, {"resource_name": None}, {"host": None}]:
        assert root.status("delete-acl", **acl | wildcard) == 400
    root.ask("delete-acl", **acl)
    assert acls_of(secured, "exact") == {
        ("ALLOW", "READ", "PREFIXED", "open"),
        ("ALLOW", "ALL", "LITERAL", "open"),
        ("ALLOW", "READ", "LITERAL", "*"),
    }


def test_quotas_are_set_and_removed_one_by_one(root: Visit) -> None:
    entity = {"user": "limited", "client-id": None}
    root.ask("set-quotas", entity=entity, quotas={"producer_byte_rate": 1024, "request_percentage": 12.5})
    root.ask("set-quotas", entity=entity, quotas={"producer_byte_rate": None})
    status, refusal = root.attempt("set-quotas", entity=entity, quotas={"request_percentage": 0})
    assert (status, refusal["detail"]) == (400, "Quota request_percentage must be greater than 0")
    assert quotas_of(root, entity) == {"request_percentage": 12.5}


def test_a_mistaken_name_gets_acls_and_quotas_only_while_a_user_has_it(secured: SecuredBroker, root: Visit) -> None:
    acl = {"principal": "User:ali*", **READ_OPEN}
    entity = {"user": "ali*"}
    quota = {"entity": entity, "quotas": {"producer_byte_rate": 1024}}
    for name, request in (("create-acls", {"acls": [acl]}), ("set-quotas", quota)):
        status, refusal = root.attempt(name, **request)
        assert status == 400
        assert "not a wildcard" in refusal["detail"]
    assert not acls_of(secured, "ali*")

    root.ask("create-user", user="ali*", password=PASSWORD, mechanism="SCRAM-SHA-256")
    root.ask("create-acls", acls=[acl])
    root.ask("set-quotas", **quota)
    root.ask("delete-user", user="ali*")
    assert acls_of(secured, "ali*")
    assert quotas_of(root, entity) == quota["quotas"]

    root.ask("delete-acl", **acl)
    root.ask("set-quotas", entity=entity, quotas={"producer_byte_rate": None})
    assert not acls_of(secured, "ali*")
    assert not quotas_of(root, entity)


def test_a_mistaken_name_is_explained_to_a_user_who_may_not_list_users(secured: SecuredBroker) -> None:
    visit = secured.user("limiter")
    secured.allow("limiter", "ALTER_CONFIGS", "BROKER", "kafka-cluster")
    status, refusal = visit.attempt("set-quotas", entity={"user": "User:shop"}, quotas={"producer_byte_rate": 1})
    assert status == 400
    assert "extra User:" in refusal["detail"]


def test_each_list_needs_its_own_permission(secured: SecuredBroker) -> None:
    visit = secured.user("auditor")
    secured.allow("auditor", "DESCRIBE_CONFIGS", "BROKER", "kafka-cluster")
    found = visit.ask("users")
    assert (found["credentials"], found["acls"], type(found["quotas"])) == (None, None, list)
    assert found["unavailable"].keys() == {"credentials", "acls"}
    assert visit.status("cluster", view="managed-users") == 403


def test_a_cluster_without_an_authorizer_says_that_acls_are_off(visit: Visit) -> None:
    found = visit.ask("users")
    assert (found["credentials"], found["acls"]) == ([], None)
    assert "no authorizer" in found["unavailable"]["acls"]


@pytest.mark.clients
@pytest.mark.thorough
def test_a_user_is_created_authorized_limited_and_deleted_in_the_browser(
    page: Page, secured: SecuredBroker, root: Visit
) -> None:
    urls: list[str] = []
    page.on("request", lambda request: urls.append(request.url))
    sign_in(page, secured, "users")
    press(page, "Create user")
    page.get_by_label("Name").fill(HOSTILE)
    page.get_by_label("Password", exact=True).fill(NEW_PASSWORD)
    page.get_by_label("Confirm password").fill("mistyped")
    press(page, "Create")
    expect(page.get_by_role("alert")).to_have_text("The passwords do not match")
    page.get_by_label("Confirm password").fill(NEW_PASSWORD)
    press(page, "Create")
    expect(page.locator("h1")).to_have_text(HOSTILE)
    created = secured.visit.signed_in(user=HOSTILE, password=NEW_PASSWORD)

    press(page, "Add ACL")
    page.get_by_label("Resource name").fill("op")
    page.get_by_label("Pattern").select_option(label="Prefixed")
    for operation in ("Read", "Write"):
        page.get_by_label(operation, exact=True).check()
    assert_accessible(page)
    press(page, "Add")
    expect(column(page, "ACLs", 3)).to_have_text(["Read", "Write"])
    assert [topic["name"] for topic in created.ask("topics")["topics"]] == ["open"]
    rows(page, "ACLs").last.get_by_role("button").click()
    press(page, "Delete")
    expect(column(page, "ACLs", 3)).to_have_text(["Read"])
    assert acls_of(secured, HOSTILE) == {("ALLOW", "READ", "PREFIXED", "op")}

    press(page, "Set quotas")
    page.get_by_label("Produce, bytes/s").fill("10485760")
    page.get_by_label("Fetch, bytes/s").fill("2048")
    press(page, "Save")
    expect(rows(page, "Quotas").locator("td")).to_contain_text(["10 MiB/s", "2 KiB/s"])
    rows(page, "Quotas").get_by_role("button", name="Edit").click()
    page.get_by_label("Fetch, bytes/s").clear()
    press(page, "Save")
    expect(column(page, "Quotas", 3)).to_have_text(["–"])
    assert quotas_of(root, {"user": HOSTILE}) == {"producer_byte_rate": 10485760}

    press(page, "Change password")
    for label in ("Password", "Confirm password"):
        page.get_by_label(label, exact=True).fill(PASSWORD)
    press(page, "Change")
    press(page, "Done")
    secured.visit.signed_in(user=HOSTILE, password=PASSWORD)
    press(page, "Delete user")
    page.get_by_label("Type the user's name").fill(HOSTILE)
    press(page, "Delete permanently")
    expect(page.get_by_text("No SCRAM credential")).to_be_visible()
    expect(page.locator("main img, .notice")).to_have_count(0)
    stored = page.evaluate("JSON.stringify([sessionStorage, history.state])")
    assert "pässword" not in unquote("".join([*urls, page.url, stored]))  # both passwords contain this word


@pytest.mark.clients
@pytest.mark.thorough
def test_a_user_that_the_operator_manages_has_a_warning(page: Page, secured: SecuredBroker, root: Visit) -> None:
    wanted = {"owner": "a-resource", "name": "shop", "rules": [{"kind": "topic", "name": "open", "operation": "read"}]}
    operator = Visit(secured.admin_port, f"Bearer {TOKEN}")
    assert operator.request("POST", "/v1/users", json.dumps({"wanted": [wanted]}))[0].status == 200
    warning = "Edit the AutoMQUser resource instead"
    sign_in(page, secured, "users")
    expect(rows(page, "Users").filter(has_text="Operator").get_by_role("link")).to_have_text(["shop"])
    page.get_by_role("link", name="shop").click()
    expect(page.locator(".notice")).to_contain_text(warning)
    assert_accessible(page)

    page.get_by_role("link", name="Users").click()
    page.get_by_role("link", name="ACLs").click()
    rows(page, "ACLs").filter(has_text="User:shop").get_by_role("button").click()
    expect(page.get_by_role("dialog")).to_contain_text(warning)
    press(page, "Close")
    page.get_by_role("link", name="Quotas").click()
    press(page, "Set quotas")
    name = page.get_by_role("textbox", name="User")
    name.fill("shop")
    expect(page.get_by_role("dialog")).to_contain_text(warning)
    page.get_by_label("Applies to").select_option("ip")
    expect(page.get_by_role("dialog")).not_to_contain_text(warning)
    page.get_by_role("textbox", name="IP address").fill("192.0.2.7")
    page.get_by_label("New connections").fill("5")
    press(page, "Save")
    expect(rows(page, "Quotas").filter(has_text="192.0.2.7")).to_contain_text("5/s")
    assert quotas_of(root, {"ip": "192.0.2.7"}) == {"connection_creation_rate": 5}

    page.route("**/api/cluster", lambda call: call.fulfill(status=400, json={}))
    page.reload()
    press(page, "Set quotas")
    name.fill("anyone")
    expect(page.get_by_role("dialog")).to_contain_text("cannot check whether an AutoMQUser")
