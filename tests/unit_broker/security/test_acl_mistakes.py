"""Names that would match no client are reported, and names that clients really have are not."""

import pytest
from automq_broker.security.acl_mistakes import mistake_in_principal, mistake_in_quota_name

REAL = [
    "alice",
    "ANONYMOUS",
    "Doe, Jane",
    "山田\u3000花子",
    "alice+test@example.com",
    "auth0|5f7c",
    "user:42",
    "YWxpY2U=",
    "system:serviceaccount:shop:web",
    "arn:aws:iam::111122223333:user/shop",
    r"EXAMPLE\alice",
    "*.example.com",
    "CN=*.example.com,O=Example",
    r"CN=Shop Web,O=Example\, Ltd.,C=DE",
    r"CN=\ a\ ",
    "CN=a+OU=b,C=DE",
    "cn=alice,ou=people,dc=example",
    "1.2.840.113549.1.9.1=#16056140622e63,CN=zoë",
]
MISTAKEN = {
    "temp-*": "not a wildcard",
    "*@example.com": "not a wildcard",
    "temp.*": "not a wildcard",
    "CN=*,O=Example": "not a wildcard",
    " alice": "space",
    "alice\n": "space",
    "\u200balice": "invisible",
    "User:alice": "extra User:",
    "alice,User:bob": "separately",
    "alice; User:bob": "separately",
    "CN=shop, O=Example": "without spaces",
    "CN = shop": "without spaces",
    "CN=shop ,O=Example": "without spaces",
    "CN=shop,O=Example, Ltd.": "escape a comma",
    "/O=Example/CN=shop": "as in CN=shop",
    "subject=CN=shop": "as in CN=shop",
    "emailAddress=a@example.com,CN=shop": "as an OID",
}


@pytest.mark.parametrize("name", REAL)
def test_a_name_that_a_client_can_have_is_accepted(name: str) -> None:
    assert mistake_in_principal(f"User:{name}") is None
    assert mistake_in_quota_name("user", name) is None


@pytest.mark.parametrize(("name", "advice"), MISTAKEN.items())
def test_a_mistaken_user_name_is_explained_for_acls_and_quotas(name: str, advice: str) -> None:
    assert advice in mistake_in_principal(f"User:{name}")
    assert advice in mistake_in_quota_name("user", name)


@pytest.mark.parametrize("principal", ["alice", "user:alice", "Group:staff", "User:", "*"])
def test_a_principal_must_name_a_user(principal: str) -> None:
    assert "write User:NAME" in mistake_in_principal(principal)


def test_a_star_stands_for_everybody_in_an_acl_but_not_in_a_quota() -> None:
    assert mistake_in_principal("User:*") is None
    assert "default quota" in mistake_in_quota_name("user", "*")
    assert "default quota" in mistake_in_quota_name("client-id", "<default>")
    assert "not a wildcard" in mistake_in_quota_name("client-id", "consumer-*")
    assert mistake_in_quota_name("client-id", "CN=shop, User:a") is None
