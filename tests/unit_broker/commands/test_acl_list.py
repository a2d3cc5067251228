"""`automq acl list` shows the ACLs that the authorizer applies to the client and the request in its filter."""

import json

import pytest
from automq_broker.commands import acl as acl_command
from automq_broker.security.acls import ALL, Acl, Kind, Operation, Pattern, Permission
from click.testing import CliRunner

READ = Acl(Kind.TOPIC, "orders", Pattern.LITERAL, "User:alice", "*", Operation.READ, Permission.ALLOW)
DENY = READ._replace(permission=Permission.DENY)


@pytest.mark.parametrize(
    ("acl", "words", "is_shown"),
    [
        (DENY._replace(host="127.0.0.0/8"), "--host 127.0.0.1", True),
        (DENY._replace(host="127.0.0.0/8"), "--host ::ffff:127.0.0.1", True),
        (DENY._replace(host="127.0.0.0/8"), "--host 10.0.0.1", False),
        (DENY._replace(host="0:0:0:0:0:0:0:1"), "--host ::1", True),
        (DENY._replace(host="10.0.0.0/8"), "--host 10.1.0.0/16", True),
        (DENY._replace(host="10.1.2.3"), "--host 10.1.0.0/16", True),
        (DENY._replace(host="10.2.0.0/16"), "--host 10.1.0.0/16", False),
        (DENY._replace(host="nowhere"), "--host nowhere", True),
        (READ, "--operation Describe", True),
        (DENY, "--operation Describe", False),
        (DENY._replace(operation=ALL), "--operation Describe", True),
        (READ, "--operation Write", False),
        (READ, "--deny", False),
        (READ._replace(principal="User:*", name="*"), "--principal User:bob --topic other", True),
        (READ._replace(principal="User:ali*"), "--principal User:alice", False),
        (READ._replace(principal="User:ali*"), "--principal User:ali*", True),
        (READ._replace(pattern=Pattern.PREFIXED), "--topic orders-eu", True),
        (READ, "--topic orders-eu", False),
        (READ, "--group orders", False),
        (READ, "--prefixed", False),
    ],
)
def test_a_filter_shows_the_acls_that_apply(
    monkeypatch: pytest.MonkeyPatch, acl: Acl, words: str, is_shown: bool
) -> None:
    monkeypatch.setattr(acl_command, "_stored", lambda _: [acl])
    line = ["list", "--json", "--bootstrap-server", "127.0.0.1:1", *words.split()]
    ended = CliRunner().invoke(acl_command.command, line, catch_exceptions=False)
    assert len(json.loads(ended.stdout)) == int(is_shown)
