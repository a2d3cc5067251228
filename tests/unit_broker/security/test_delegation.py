"""Delegation tokens over time, and passwords that overlap: who logs in, as whom, and until when."""

from dataclasses import replace

import pytest
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import finish
from automq_broker.security.credentials import Credentials, key_of, text_of
from automq_broker.security.delegation import TOKENS_MAX, Tokens
from automq_broker.security.scram import SCRAM_SHA_256, ScramLogin, salted, verifier_of
from automq_broker.wire.codes import ErrorCode
from fakes.security.scram_client import ScramClient
from unit_broker.security.delegation_support import NONE, PASSWORD, POLICY, STORED, TOKEN


def logged_in(login: ScramLogin, client: ScramClient) -> tuple[str | None, float | None] | None:
    """User and expiry. Every name gets a challenge, so that none can be found out."""
    challenge = login.answer(client.first())
    try:
        assert client.is_server(login.answer(client.final(challenge)))
    except ClientFault:
        return None
    return login.user, login.expires_at


def by_token(tokens: Tokens, password: str = PASSWORD, extension: str = ",tokenauth=true") -> object:
    client, users = ScramClient("id", password), Credentials({}, b"decoys")
    client.bare += extension
    login = ScramLogin(
        SCRAM_SHA_256,
        lambda name: users.verifier(SCRAM_SHA_256, name),
        "n",
        lambda name: tokens.account(SCRAM_SHA_256, name),
    )
    return logged_in(login, client)


def test_a_token_logs_in_as_its_owner_until_it_expires() -> None:
    assert by_token(Tokens(STORED, POLICY, 2999)) == ("ann", 3.0)
    assert by_token(Tokens(STORED, POLICY, 3000)) is None
    assert by_token(Tokens(STORED, POLICY, 0), password="wrong") is None
    assert by_token(Tokens(STORED, POLICY, 0), extension="") is None
    assert PASSWORD not in repr(STORED)


def test_another_secret_key_ends_all_tokens() -> None:
    tokens = Tokens(STORED, replace(POLICY, secret=b"other"), 0)
    assert (by_token(tokens), finish(tokens.all())) == (None, [])


@pytest.mark.parametrize(
    ("now_ms", "period_ms", "expiry_ms"), [(10, -1, 3010), (10, 5, 15), (10, 2**62, 3010), (5000, -1, 7000)]
)
def test_a_renewal_stays_within_the_period_and_the_lifetime(now_ms: int, period_ms: int, expiry_ms: int) -> None:
    assert Tokens(STORED, POLICY, now_ms).renewed(replace(TOKEN, expiry_ms=6000), period_ms).expiry_ms == expiry_ms


def test_a_renewal_that_is_committed_after_the_removal_brings_nothing_back() -> None:
    tokens = Tokens(NONE.expiry_entry(NONE.renewed(TOKEN, -1)), POLICY, 0)
    assert (by_token(tokens), finish(tokens.all())) == (None, [])


def test_an_expired_token_is_unknown_after_the_check_interval() -> None:
    policy = replace(POLICY, kept_ms=500)
    assert finish(Tokens(STORED, policy, 3500).all()) == [TOKEN]
    later = Tokens(STORED, policy, 3501)
    assert (finish(later.all()), set(later.outdated(3501))) == ([], STORED.keys())
    assert not later.outdated(3500)
    with pytest.raises(ClientFault) as refused:
        later.managed(POLICY.hmac_of("id"), "User:ann")
    assert refused.value.code == ErrorCode.DELEGATION_TOKEN_NOT_FOUND


def test_the_number_of_tokens_is_limited_and_those_long_expired_make_room() -> None:
    full = {f"{key}{number}": text for key, text in STORED.items() for number in range(TOKENS_MAX)}
    with pytest.raises(ClientFault) as refused:
        Tokens(full, POLICY, 4000).issue("more", "User:ann", "User:ann", [], -1)
    assert refused.value.code == ErrorCode.POLICY_VIOLATION
    later = Tokens(full, POLICY, 4_000_000)
    assert later.issue("more", "User:ann", "User:ann", [], -1).expiry_ms == 4_003_000
    assert set(later.outdated(4_000_000)) == full.keys()


@pytest.mark.parametrize(("password", "outcome"), [("new", ("ann", None)), ("old", ("ann", None)), ("other", None)])
def test_one_challenge_serves_a_password_and_the_one_that_it_replaces(password: str, outcome: object) -> None:
    new, old = (
        verifier_of(SCRAM_SHA_256, salted(SCRAM_SHA_256, each, b"s", 4096), b"s", 4096) for each in ("new", "old")
    )
    users = Credentials({key_of(SCRAM_SHA_256, "ann"): text_of(replace(new, previous=old))}, b"")
    login = ScramLogin(SCRAM_SHA_256, lambda name: users.verifier(SCRAM_SHA_256, name), "n")
    assert logged_in(login, ScramClient("ann", password)) == outcome
