"""Stores in PKCS12 and JKS, made by keytool and openssl: handshakes with them, changed files, and what is refused."""

import contextlib
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import traceback
from dataclasses import replace
from pathlib import Path

import pytest
from automq_broker.assembly.listeners import tls_files
from automq_broker.kernel.errors import Refused
from automq_broker.network.tls.context import (
    ReloadingContext,
    TlsFiles,
    build_caller_context,
    build_console_context,
    build_context,
)
from automq_broker.settings import load_settings
from automq_broker.tls_formats.keystores import key_and_chain
from cryptography import x509
from fakes.security.certificates import Authority
from fakes.security.key_stores import KEY_PASSWORD, STORE_PASSWORD, TRUST_PASSWORD, Stores


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Stores:
    made = Stores(tmp_path_factory.mktemp("stores"))
    Authority(made.directory, "other").issue("stranger")
    made.key_store("key.jks", "JKS")
    made.key_store("own-password.jks", "JKS", KEY_PASSWORD)
    made.key_store("pkcs12.jks", "PKCS12")
    made.key_store("key.jceks", "JCEKS")
    made.trust_store("trust.jks", "JKS")
    made.trust_store("trust.p12", "PKCS12")
    made.export("legacy.p12", "-in broker.pem -legacy")
    made.export("no-certificate.p12", "-inkey broker.pem -nocerts")
    for source, name in (("key.jks", "two.jks"), ("pkcs12.jks", "two.p12")):
        shutil.copy(made[source], made[name])
        made.keytool(f"-genkeypair -alias two -keyalg EC -dname CN=two -keystore {name} {_both(STORE_PASSWORD)}")
    made.keytool(
        f"-genkeypair -keyalg RSA -dname CN=rsa -ext san=dns:localhost -storetype JKS -keystore rsa.jks {_both(STORE_PASSWORD)}"
    )
    return made


def _both(password: str) -> str:
    return f"-storepass {password} -keypass {password}"


def _files(stores: Stores, key: str, trust: str = "ca.pem") -> TlsFiles:
    return TlsFiles(
        key_file=stores[key],
        keystore_password=STORE_PASSWORD,
        key_password=KEY_PASSWORD if key == "own-password.jks" else None,
        trust_file=stores[trust],
        truststore_password=TRUST_PASSWORD,
        client_auth="required",
    )


def _handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[str | None, str | None]:
    """The common names that server and client have shown."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = client.wrap_bio(down, up, server_hostname="localhost"), server.wrap_bio(up, down, server_side=True)
    for side in sides * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    first, second = (side.getpeercert(binary_form=True) for side in sides)
    return _common_name(first), _common_name(second)


def _common_name(der: bytes | None) -> str | None:
    return x509.load_der_x509_certificate(der).subject.rfc4514_string().split(",")[0][3:] if der else None


def _refusal(files: TlsFiles) -> str:
    with pytest.raises(Refused) as caught:
        build_context("SSL", files)
    assert "hunter2" not in "".join(traceback.format_exception(caught.value)) + repr(files)
    return str(caught.value)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("trust", ["ca.pem", "trust.jks", "trust.p12"])
@pytest.mark.parametrize(
    "key", ["broker.pem", "key.jks", "own-password.jks", "pkcs12.jks", "openssl.p12", "legacy.p12"]
)
def test_brokers_authenticate_each_other_and_refuse_unknown_certificates(stores: Stores, key: str, trust: str) -> None:
    files = _files(stores, key, trust)
    server, caller = build_context("SSL", files), build_caller_context("SSL", files)
    assert _handshake(server, caller) == ("broker", "broker")
    stranger = _files(stores, "stranger.pem")
    with pytest.raises(ssl.SSLCertVerificationError):
        _handshake(server, build_caller_context("SSL", stranger))
    with pytest.raises(ssl.SSLCertVerificationError):
        _handshake(build_context("SSL", stranger), caller)


def test_one_file_may_be_key_store_and_trust_store(stores: Stores) -> None:
    for name, shown in (("rsa.jks", "rsa"), ("key.jks", "broker"), ("legacy.p12", "broker")):
        files = replace(_files(stores, name, name), truststore_password=STORE_PASSWORD)
        assert _handshake(build_context("SSL", files), build_caller_context("SSL", files)) == (shown, shown)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", ["key.jks", "pkcs12.jks"])
def test_the_issuer_of_a_key_is_trusted_only_once_it_was_imported_by_itself(stores: Stores, name: str) -> None:
    stores.authority.issue("sibling")
    shutil.copy(stores[name], stores[both := f"both-{name}"])
    files = replace(_files(stores, both, both), truststore_password=STORE_PASSWORD)
    sibling = build_caller_context("SSL", _files(stores, "sibling.pem"))
    with pytest.raises(ssl.SSLCertVerificationError):
        _handshake(build_context("SSL", files), sibling)
    stores.keytool(f"-importcert -file ca.pem -alias ca -keystore {both} -storepass {STORE_PASSWORD}")
    assert _handshake(build_context("SSL", files), sibling) == ("broker", "sibling")


@pytest.mark.parametrize(("kept", "missing"), [("PRIVATE KEY", "certificate"), ("CERTIFICATE", "private key")])
def test_a_pem_file_with_one_half_names_the_other(stores: Stores, tmp_path: Path, kept: str, missing: str) -> None:
    blocks = re.findall(r"-----BEGIN.*?-----END.*?-----\n", Path(stores["broker.pem"]).read_text(), re.DOTALL)
    (tmp_path / "half.pem").write_text("".join(block for block in blocks if kept in block))
    assert f"it holds no {missing}" in _refusal(TlsFiles(key_file=str(tmp_path / "half.pem")))


def test_a_jks_trust_store_needs_no_password(stores: Stores) -> None:
    files = replace(_files(stores, "key.jks", "trust.jks"), truststore_password=None)
    assert _handshake(build_context("SSL", files), build_caller_context("SSL", files)) == ("broker", "broker")


@pytest.mark.parametrize("key", ["broker.pem", "key.jks", "legacy.p12"])
def test_the_console_trusts_the_listener_and_shows_no_certificate(stores: Stores, key: str) -> None:
    files = replace(_files(stores, key), client_auth="requested")
    console = build_console_context("SSL", replace(files, trust_file=None))
    assert _handshake(build_context("SSL", files), console) == ("broker", None)


def test_a_chain_holds_only_the_issuers(stores: Stores, tmp_path: Path) -> None:
    extra = tmp_path / "extra.pem"
    extra.write_text(Path(stores["other.pem"]).read_text() + Path(stores["ca.pem"]).read_text())
    data = Path(stores.export("extra.p12", f"-in broker.pem -certfile {extra}")).read_bytes()
    chain = x509.load_pem_x509_certificates(key_and_chain(data, STORE_PASSWORD, None, encrypt_with="x").encode())
    assert [each.subject.rfc4514_string() for each in chain] == ["CN=broker,O=Twins", "CN=ca,O=Twins"]


@pytest.mark.parametrize(
    ("key", "changes", "cause"),
    [
        ("key.jks", {"keystore_password": "wrong-hunter2"}, "ssl.keystore.password is wrong"),
        ("pkcs12.jks", {"keystore_password": "wrong-hunter2"}, "ssl.keystore.password is wrong"),
        ("pkcs12.jks", {"keystore_password": "x", "key_password": "y"}, "ssl.keystore.password is wrong (in PKCS12"),
        ("key.jks", {"keystore_password": None}, "ssl.keystore.password is not set"),
        ("pkcs12.jks", {"keystore_password": None}, "ssl.keystore.password is not set"),
        ("own-password.jks", {"key_password": "wrong-hunter2"}, "ssl.key.password is wrong"),
        ("own-password.jks", {"key_password": None}, "ssl.key.password is not set"),
        ("trust.jks", {"keystore_password": TRUST_PASSWORD}, "it holds no private key"),
        ("trust.p12", {"keystore_password": TRUST_PASSWORD}, "it holds no private key"),
        ("two.jks", {}, "it holds 2 private keys"),
        ("two.p12", {}, "it holds 2 private keys"),
        ("no-certificate.p12", {}, "it holds no certificate for its private key"),
        ("key.jceks", {}, "JCEKS is not supported"),
    ],
)
def test_an_unusable_key_store_is_refused_with_file_and_cause(
    stores: Stores, key: str, changes: dict[str, str | None], cause: str
) -> None:
    told = _refusal(replace(_files(stores, key), **changes))
    assert told.startswith(f"listener SSL: {stores[key]} cannot be used for TLS: {cause}")


@pytest.mark.parametrize("trust", ["trust.jks", "trust.p12"])
def test_a_wrong_password_of_a_trust_store_is_refused(stores: Stores, trust: str) -> None:
    told = _refusal(replace(_files(stores, "key.jks", trust), truststore_password="wrong-hunter2"))
    assert f"{trust} cannot be used for TLS: ssl.truststore.password is wrong" in told


@pytest.mark.parametrize("key", ["key.jks", "pkcs12.jks"])
def test_a_file_that_is_cut_anywhere_is_named_as_such(stores: Stores, key: str, tmp_path: Path) -> None:
    data, cut = Path(stores[key]).read_bytes(), tmp_path / "cut"
    for length in [*range(7, len(data), 13), len(data) - 1]:
        cut.write_bytes(data[:length])
        assert _refusal(_files(stores, str(cut))).endswith("cut cannot be used for TLS: it is cut short")


@pytest.mark.thorough
def test_no_changed_byte_of_a_jks_passes(stores: Stores, tmp_path: Path) -> None:
    data, damaged = Path(stores["key.jks"]).read_bytes(), tmp_path / "damaged"
    for at in range(len(data)):
        damaged.write_bytes(data[:at] + bytes([data[at] ^ 0x81]) + data[at + 1 :])
        with pytest.raises(Refused, match="damaged cannot be used"):
            build_context("SSL", _files(stores, str(damaged)))


def test_changed_stores_are_taken_and_broken_ones_are_not(
    stores: Stores, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    live = Path(shutil.copy(stores["key.jks"], tmp_path / "live"))
    files = _files(stores, str(live), "trust.p12")
    server, caller = ReloadingContext("SSL", files), ReloadingContext("SSL", files, build_caller_context)
    assert caller.newest() is caller.newest()
    live.write_bytes(live.read_bytes()[:100])
    assert _handshake(server.newest(), caller.newest()) == ("broker", "broker")
    assert "cut short" in vars(caplog.records[0])["reason"]
    shutil.copy(stores.export("renewed.p12", f"-in {stores.authority.issue('renewed')}"), live)
    assert _handshake(server.newest(), caller.newest()) == ("renewed", "renewed")


@pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="no memfd_create: not Linux, or conda's Python")
def test_keys_need_no_disk(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", "/does/not/exist")
    key, begin, rest = Path(stores["broker.pem"]).read_text().partition("-----BEGIN CERTIFICATE-----")
    as_text = replace(_files(stores, "broker.pem"), key_file=None, key_text=key, chain_text=begin + rest)
    server = build_context("SSL", _files(stores, "key.jks"))
    assert _handshake(server, build_caller_context("SSL", as_text)) == ("broker", "broker")


def test_without_files_in_memory_the_key_of_a_store_is_written_encrypted(
    stores: Stores, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    seen: list[str] = []
    monkeypatch.setattr(
        ssl.SSLContext, "load_cert_chain", lambda _, path, password: seen.append(Path(path).read_text())
    )
    build_context("SSL", _files(stores, "key.jks"))
    assert seen[0].startswith("-----BEGIN ENCRYPTED PRIVATE KEY-----")
    assert not list(tmp_path.iterdir())


def test_pem_does_not_import_the_library(stores: Stores) -> None:
    script = (
        "import sys; from automq_broker.network.tls.context import *;"
        f"build_context('SSL', TlsFiles(key_file={stores['broker.pem']!r})); sys.exit('cryptography' in sys.modules)"
    )
    subprocess.run([sys.executable, "-c", script], check=True)


def test_a_listener_has_its_own_stores_and_passwords_are_not_described(stores: Stores, tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text(
        f"""
        listeners=SSL://127.0.0.1:9093
        ssl.client.auth=required
        ssl.keystore.type=pkcs12
        ssl.keystore.password=common-hunter2
        ssl.truststore.password={TRUST_PASSWORD}
        listener.name.ssl.ssl.keystore.type=JKS
        listener.name.ssl.ssl.keystore.location={stores["own-password.jks"]}
        listener.name.ssl.ssl.keystore.password={STORE_PASSWORD}
        listener.name.ssl.ssl.key.password={KEY_PASSWORD}
        listener.name.ssl.ssl.truststore.location={stores["trust.p12"]}
        """
    )
    settings = load_settings(config_file=file)
    assert tls_files(settings, "SSL") == _files(stores, "own-password.jks", "trust.p12")
    assert not settings.given.ignored
    assert "hunter2" not in repr(settings.describe(with_foreign=True))
