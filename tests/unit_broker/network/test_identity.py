"""Names of certificates as principals, by Kafka's rules."""

import pytest
from automq_broker.kernel.errors import Refused
from automq_broker.network.tls.principal import NoAuthentication, principal_mapping
from automq_broker.security.acls import ANONYMOUS
from automq_broker.tls_formats.distinguished_name import name_of

# Names as java.security wrote them in bytes, and as X500Principal.getName shows them, which is Kafka's principal.
_JAVAS = (
    ("301c310a3008060355040a130178310e300c06035504030c05613d622363", "CN=a\\=b\\#c,O=x"),
    (
        "302331123010060355040a0c09782c2b3c3e3b5c2279310d300b06035504030c0423612062",
        'CN=\\#a b,O=x\\,\\+\\<\\>\\;\\\\\\"y',
    ),
    (
        "30818b310a3008060355042a130167310a30080603550405130137310e300c060355040c13057469746c653111300f060a0992268993f22c6401011301"
        "753111300f060a0992268993f22c640119160164310a30080603550409130171310a30080603550408130173310d300b06035504030c047a6fc3ab3114"
        "301206092a864886f70d01090116056140622e63",
        "1.2.840.113549.1.9.1=#16056140622e63,CN=zoë,ST=s,STREET=q,DC=d,UID=u,2.5.4.12=#13057469746c65,2.5.4.5=#130137,"
        "2.5.4.42=#130167",
    ),
    ("3023310b30090603550406130244453114300806035504031301613008060355040b130162", "CN=a+OU=b,C=DE"),
    ("300e310c300a06035504030c03206120", "CN=\\ a\\ "),
)


@pytest.mark.parametrize(("encoded", "name"), _JAVAS)
def test_names_of_certificates_are_written_as_java_writes_them(encoded: str, name: str) -> None:
    data = bytes.fromhex(encoded)
    assert name_of(data[3:] if data[1] & 0x80 else data[2:]) == name


@pytest.mark.parametrize(
    ("rules", "name", "principal"),
    [
        ("DEFAULT", "CN=a,O=b", "CN=a,O=b"),
        ("RULE:^CN=(.*?),O=.*$/$1/", "CN=Alice,O=b", "Alice"),
        ("RULE:^CN=(.*?),O=.*$/$1@b/L", "CN=Alice,O=b", "alice@b"),
        ("RULE:^CN=(.*?)$/$1/U, DEFAULT", "CN=Alice,O=b", "ALICE,O=B"),
        ("RULE:^CN=(\\w+)$/$1/,RULE:.*OU=(\\w+).*/$1/", "CN=a b,OU=team", "team"),
        ("RULE:^CN=(.*)$/$1@$4/", "CN=a", "a@$4"),
        ("RULE:^CN=(.*)$/$12/", "CN=a", "a2"),
        ("RULE:^CN=(.*)$/<$0>/", "CN=a", "<CN=a>"),
        (r"RULE:^CN=(.*)\/(.*)$/$2\/$1\\x/", "CN=a/b", r"b/a\x"),
        ("RULE:^CN=(?<who>.*)$/${who}/", "CN=a", "a"),
        ("RULE:CN=(.*?),O=(.*?)/$1/", "CN=a,O=b", "ab"),
        ("\n RULE:^X$/y/,\n\tRULE:^CN=(.*)$/$1/U\n", "CN=a", "A"),
        ("RULE:^X$/y/", "CN=a", "CN=a"),
    ],
)
def test_the_first_rule_that_fits_maps(rules: str, name: str, principal: str) -> None:
    assert principal_mapping(rules)(name) == principal


@pytest.mark.parametrize("rules", ["RULE:only", "rule:a/b/", "RULE:(/x/", "DEFAULT,nonsense"])
def test_rules_that_cannot_be_read_are_refused_by_name(rules: str) -> None:
    with pytest.raises(Refused, match=r"ssl\.principal\.mapping\.rules"):
        principal_mapping(rules)


def test_without_a_certificate_a_peer_is_anonymous() -> None:
    assert NoAuthentication().principal(None) == ANONYMOUS
    assert NoAuthentication().principal("CN=a") == "User:CN=a"
