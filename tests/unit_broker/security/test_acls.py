"""Tests of ACL decisions against those of Kafka's authorizer, and of ACL changes."""

import random
from collections.abc import Iterator, Mapping
from itertools import product
from pathlib import Path

import pytest
from automq_broker.security import acls as acl_module
from automq_broker.security.acls import Acl, AclAuthorizer, Kind, Operation, Resource

LINES = (Path(__file__).resolve().parents[2] / "vectors" / "acls.txt").read_text().splitlines()
ANN, HOST = "User:ann", "10.0.0.1"


def authorizer(*acls: Acl, is_open: bool = False) -> AclAuthorizer:
    """With these rules and the super user root."""
    stored = {acl.text(): "" for acl in acls}
    return AclAuthorizer(lambda: stored, frozenset({"User:root"}), allows_by_default=is_open)


def worlds() -> Iterator[tuple[AclAuthorizer, list[list[str]]]]:
    """Each world of the vectors with its questions."""
    found: list[list[list[str]]] = []
    for line in LINES:
        words = line.split()
        if words[0] == "world":
            found.append([])
        found[-1].append(words)
    for head, *rest in found:
        acls = [Acl(int(k), n, int(p), who, host, int(o), int(a)) for _, k, n, p, who, host, o, a in _of("acl", rest)]
        yield authorizer(*acls, is_open=head[1] == "open"), [*_of("ask", rest), *_of("any", rest)]


def _of(kind: str, lines: list[list[str]]) -> list[list[str]]:
    return [words for words in lines if words[0] == kind]


def test_decisions_are_those_of_kafkas_authorizer() -> None:
    answers = {True: 0, False: 0}
    for ours, questions in worlds():
        for kind, principal, host, operation, of, *name, expected in questions:
            wanted = Operation(int(operation))
            if kind == "ask":
                decision = ours.allows(principal, host, wanted, Resource(Kind(int(of)), name[0]))
            else:
                decision = ours.allows_any(principal, host, wanted, Kind(int(of)))
            assert decision is (expected == "yes"), (kind, principal, host, wanted, of, name, ours._rules._literal)
            answers[decision] += 1
    assert min(answers.values()) > 300


def test_a_change_holds_at_once_and_a_removed_rule_leaves_its_neighbours() -> None:
    rng = random.Random(18)
    resources = [Resource(Kind.TOPIC, name) for name in ("a", "ab", "b")]
    rules = [
        Acl(2, name, pattern, who, "*", operation, permission)
        for name in ("a", "ab", "*")
        for pattern in (3, 4)
        for who in (ANN, "User:*")
        for operation in (2, 3)
        for permission in (2, 3)
    ]
    stored: Mapping[str, str] = {}
    changing = AclAuthorizer(lambda: stored, frozenset(), allows_by_default=False)
    kept: set[Acl] = set()
    for _ in range(200):
        kept ^= {rng.choice(rules)}
        stored = {acl.text(): "" for acl in kept}
        fresh = authorizer(*kept)
        for resource in resources:
            asked = (ANN, HOST, Operation.READ, resource)
            assert changing.allows(*asked) is fresh.allows(*asked)


@pytest.mark.parametrize("text", ["", "x", "[]", '[2,"t",3,"User:ann","*",3,2,"until friday"]', '{"form":2}'])
def test_an_unreadable_acl_denies_all_but_super_users(text: str) -> None:
    allowing = Acl(2, "t", 3, ANN, "*", 2, 3)
    stored = {text: "", allowing.text(): ""}
    strange = AclAuthorizer(lambda: stored, frozenset({"User:root"}), allows_by_default=True)
    topic = Resource(Kind.TOPIC, "t")
    assert not strange.allows(ANN, HOST, Operation.READ, topic)
    assert not strange.allows_any(ANN, HOST, Operation.READ, Kind.TOPIC)
    assert strange.allows("User:root", HOST, Operation.READ, topic)


@pytest.mark.parametrize(
    ("written", "peer"), [("0:0:0:0:0:0:0:1", "::1"), ("2001:db8:0:0:0:0:0:a", "2001:db8::a"), ("::1", "::1")]
)
def test_a_rule_holds_for_an_ipv6_host_that_is_written_as_kafka_needs_it(written: str, peer: str) -> None:
    topic = Resource(Kind.TOPIC, "t")
    allowed = authorizer(Acl(2, "t", 3, ANN, written, 3, 3))
    denied = authorizer(Acl(2, "t", 3, ANN, "*", 3, 3), Acl(2, "t", 3, ANN, written, 3, 2))
    for host, is_meant in ((peer, True), ("::2", False)):
        assert allowed.allows(ANN, host, Operation.READ, topic) is is_meant
        assert denied.allows(ANN, host, Operation.READ, topic) is not is_meant


@pytest.mark.parametrize(
    ("cidr", "inside", "outside"),
    [
        ("10.1.2.3/16", ["10.1.0.0", "10.1.255.255"], ["10.2.0.0", "::1", ""]),
        ("0.0.0.0/0", ["192.0.2.1"], ["2001:db8::1"]),
        ("2001:db8:0:0:0:0:0:0/32", ["2001:db8::a", "2001:db8::a%eth0"], ["2001:db9::a", "10.0.0.1"]),
        ("10.0.0.0/33", [], ["10.0.0.0"]),
    ],
)
def test_an_acl_with_a_cidr_range_applies_to_its_addresses(cidr, inside, outside):
    topic = Resource(Kind.TOPIC, "t")
    allowed = authorizer(Acl(2, "t", 3, ANN, cidr, 3, 3))
    denied = authorizer(Acl(2, "t", 3, ANN, "*", 3, 3), Acl(2, "t", 3, ANN, cidr, 3, 2))
    for host in inside + outside:
        assert allowed.allows(ANN, host, Operation.READ, topic) is (host in inside)
        assert allowed.allows_any(ANN, host, Operation.READ, Kind.TOPIC) is (host in inside)
        assert denied.allows(ANN, host, Operation.READ, topic) is (host in outside)


def test_a_decision_is_not_made_twice() -> None:
    ours = authorizer(*(Acl(2, f"{number:05}", 4, ANN, "*", 3, 3) for number in range(2_000)))
    asked = (ANN, HOST, Operation.READ, Resource(Kind.TOPIC, "00007-x"))
    assert ours.allows(*asked)
    ours._decide = None  # type: ignore[method-assign, assignment]
    assert ours.allows(*asked)


def test_names_that_clients_make_up_take_no_memory() -> None:
    ours = authorizer(Acl(2, "t", 4, ANN, "*", 3, 3))
    for length in (3, 30_000):
        assert ours.allows(ANN, HOST, Operation.READ, Resource(Kind.TOPIC, "t" * length))
    assert [len(asked[3].name) for asked in ours._decisions] == [3]


@pytest.mark.parametrize("seed", range(6))
def test_an_index_that_follows_changes_equals_a_fresh_one(seed: int) -> None:
    rng, is_open = random.Random(seed), bool(seed % 2)
    kinds, names, principals = (Kind.TOPIC, Kind.GROUP), ("*", "a", "ab", "abc", "b"), (ANN, "User:bob", "User:*")
    fields = (kinds, names, (3, 4), principals, ("*", HOST, "0:0:0:0:0:0:0:1"), (2, 3, 8), (2, 3, 3))
    stored: Mapping[str, str] = {}
    changing = AclAuthorizer(lambda: stored, frozenset(), allows_by_default=is_open)
    kept: list[Acl] = []
    for _ in range(60):
        added = [Acl(*map(rng.choice, fields)) for _ in range(rng.randrange(12))]
        share = rng.choice((0, 0.7, 0.9, 1, 1))
        kept = sorted({*added, *(acl for acl in kept if rng.random() < share)})
        stored = {acl.text(): rng.choice(("", "owner")) for acl in kept}
        if rng.random() < 0.1:
            stored = {**stored, "unreadable": ""}
            assert not changing.allows_any(ANN, HOST, Operation.READ, Kind.TOPIC)
            with pytest.raises(ValueError, match="unknown format"):
                changing.acls()
            continue
        fresh = authorizer(*kept, is_open=is_open)
        for *asked, kind in product(principals[:2], (HOST, "::1"), (Operation.READ, Operation.DESCRIBE), kinds):
            assert changing.allows_any(*asked, kind) is fresh.allows_any(*asked, kind)
            for name in names:
                assert changing.allows(*asked, Resource(kind, name)) is fresh.allows(*asked, Resource(kind, name))
        for name, principal, includes_covering in product((None, *names), (None, *principals), (False, True)):
            assert sorted(changing.acls().find(name, principal, includes_covering=includes_covering)) == [
                acl
                for acl in kept
                if principal in (None, acl.principal)
                if name in (None, acl.name)
                or (includes_covering and (acl.name == "*" if acl.pattern == 3 else name.startswith(acl.name)))
            ]
    stored = {}
    index = changing.acls()
    assert not any((index._by_pattern, index._by_principal, *index._prefix_lengths.values()))


def test_a_change_and_a_decision_do_not_read_other_principals_acls(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = {Acl(2, "t", 3, f"User:{number}", "*", 3, 3).text(): "" for number in range(100)}
    changing = AclAuthorizer(lambda: stored, frozenset(), allows_by_default=False)
    changing.refresh()
    own, parsed, checked = Acl(2, "t", 3, ANN, "*", 3, 3), [], []
    monkeypatch.setattr(acl_module, "parse_acl", lambda text: parsed.append(text) or own)
    monkeypatch.setattr(acl_module, "applies_to_host", lambda acl, _host: checked.append(acl) or True)
    stored = {**stored, own.text(): ""}
    assert changing.allows(ANN, HOST, Operation.READ, Resource(Kind.TOPIC, "t"))
    assert changing.allows_any(ANN, HOST, Operation.READ, Kind.TOPIC)
    assert (parsed, checked) == ([own.text()], [own, own])
