"""Sessions end with their credential, and the pages neither offer nor store what cannot work."""

import time
from collections.abc import Iterator

import pytest
from confluent_kafka.admin import NewTopic
from console.chromium import assert_accessible, column, press, rows
from console.secured import PASSWORD, SecuredBroker
from console.visiting import Visit
from fakes.processes.child_process import wait_until
from fakes.security.issuer import issuing
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.clients, pytest.mark.thorough]

LOCK_OUT = "no user with a password will have the permission ALTER on the cluster"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredBroker]:
    """A broker of its own, because the tests count its administrators and replace its issuer's key."""
    with issuing(tmp_path_factory.mktemp("issuer")) as issuer:
        started = SecuredBroker(tmp_path_factory.mktemp("access"), issuer)
        started.start()
        yield started
        started.stop()


@pytest.fixture(scope="module")
def root(broker: SecuredBroker) -> Visit:
    broker.allow("root", "ALL", "BROKER", "kafka-cluster")
    return broker.user("root")


def sign_in(page: Page, broker: SecuredBroker, user: str, address: str) -> None:
    page.goto(f"http://127.0.0.1:{broker.admin_port}/console/#/{address}")
    page.get_by_label("User").fill(user)
    page.get_by_label("Password").fill(PASSWORD)
    press(page, "Sign in")


def test_a_deleted_user_cannot_create_a_credential_in_an_open_tab(
    page: Page, broker: SecuredBroker, root: Visit
) -> None:
    broker.user("leaver")
    broker.allow("leaver", "ALL", "BROKER", "kafka-cluster")
    sign_in(page, broker, "leaver", "user?name=spare")
    press(page, "Create credential")
    for label in ("Password", "Confirm password"):
        page.get_by_label(label, exact=True).fill(PASSWORD)
    for poll in ("users", "session", "cluster"):  # no poll may notice the deletion first
        page.route(f"**/api/{poll}", lambda call: call.abort())
    root.ask("delete-user", user="leaver")
    with page.expect_response("**/api/create-user") as refused:
        press(page, "Create")
    assert refused.value.status == 401
    page.unroute_all()
    expect(page.get_by_role("button", name="Sign in")).to_be_visible()
    assert "spare" not in {each["user"] for each in root.ask("users")["credentials"]}


def test_a_session_ends_with_its_password_its_token_and_its_signing_key(broker: SecuredBroker, root: Visit) -> None:
    changed, holder = broker.user("changer"), broker.visit.signed_in(access_token=broker.issuer.token(sub="ivan"))
    assert changed.status("topics") == holder.status("topics") == 200
    root.ask("set-password", user="changer", password=PASSWORD)
    assert changed.status("topics") == 200
    root.ask("set-password", user="changer", password="another")
    assert changed.status("topics") == 401

    status = expiry_s = 0
    for lifetime_s in (3, 10, 60):  # a slow machine needs longer to sign in
        if status != 200:
            expiry_s = int(time.time()) + lifetime_s
            status, answer = broker.visit.attempt("login", access_token=broker.issuer.token(exp=expiry_s))
    wait_until(lambda: time.time() > expiry_s, 90, "the token has expired")
    assert Visit(broker.admin_port, answer["authorization"]).status("topics") == 401

    broker.issuer.rotate("next")
    token = broker.issuer.token(sub="ivan")
    wait_until(lambda: broker.visit.status("login", access_token=token) == 200, 120, "the broker has the new keys")
    # The broker is certain of a withdrawn key only when it may ask the issuer again.
    assert holder.status("topics") in (401, 503)
    wait_until(lambda: holder.status("topics") == 401, 120, "the session has ended", every_s=1)


def test_mistaken_acls_are_refused_quotas_removed_and_a_lock_out_is_announced(
    page: Page, broker: SecuredBroker, root: Visit
) -> None:
    root.ask("set-quotas", entity={"user": "shop"}, quotas={"producer_byte_rate": 1024, "request_percentage": 5})
    sign_in(page, broker, "root", "user?name=shop")
    press(page, "Add ACL")
    page.get_by_label("Write", exact=True).check()
    for name, pattern, refusal, offer in (
        ("*", "Prefixed", "The prefix * matches no name", "Use Literal *"),
        ("orders-*", "Literal", "Use the prefix 'orders-'", "Use Prefixed orders-"),
    ):
        page.get_by_label("Resource name").fill(name)
        page.get_by_label("Pattern").select_option(label=pattern)
        press(page, "Add")
        expect(page.get_by_role("alert")).to_contain_text(refusal)
        press(page, offer)
    page.get_by_label("Host").fill("not a host")
    press(page, "Add")
    expect(page.get_by_role("alert")).to_contain_text("matches no client")
    page.get_by_label("Host").fill("*")
    press(page, "Add")
    expect(rows(page, "ACLs").locator("td")).to_contain_text(["Write", "orders-", "Prefixed"])
    expect(column(page, "ACLs", 1)).to_have_count(1)

    press(page, "Remove quotas of User shop")
    expect(page.get_by_role("dialog")).to_contain_text("Produce 1 KiB/s · Request time 5%")
    press(page, "Remove")
    expect(page.get_by_text("No quotas.")).to_be_visible()

    dialog = page.get_by_role("dialog")
    page.evaluate("location.hash = '#/user?name=root'")
    press(page, "Delete user")
    expect(dialog).to_contain_text(LOCK_OUT)
    expect(dialog).to_contain_text("you will be signed out")
    press(page, "Close")
    rows(page, "ACLs").get_by_role("button").click()
    expect(dialog).to_contain_text(LOCK_OUT)
    broker.user("deputy")
    broker.allow("deputy", "ALTER", "BROKER", "kafka-cluster")
    page.reload()
    press(page, "Delete user")
    expect(dialog).to_contain_text("you will be signed out")
    expect(dialog).not_to_contain_text(LOCK_OUT)


def test_a_reader_gets_no_button_that_would_be_refused(page: Page, broker: SecuredBroker, root: Visit) -> None:
    broker.change("create_topics", NewTopic("news", 1))
    for user in ("reader", "root"):
        broker.allow(user, "READ", "TOPIC", "news")
    broker.user("reader")
    broker.allow("reader", "DESCRIBE", "BROKER", "kafka-cluster")
    sign_in(page, broker, "reader", "topic?name=news")
    for name, permission in {"Delete topic": "DELETE", "Add partitions": "ALTER", "Produce a record": "WRITE"}.items():
        button = page.get_by_role("button", name=name)
        expect(button).to_have_attribute("title", f"You lack the permission {permission}")
        expect(button).to_be_disabled()
    assert_accessible(page)
    page.evaluate("location.hash = '#/users?tab=acls'")
    for name in ("Add ACL", "Create user"):
        expect(page.get_by_role("button", name=name)).to_be_disabled()
    # ALL on the cluster permits the deletion of any topic.
    assert {"WRITE", "DELETE"} & set(root.ask("partitions", topic="news")["denied"]) == {"WRITE"}
