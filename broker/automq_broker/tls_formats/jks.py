"""A reader for Java's JKS keystore format: a list of entries, followed by a SHA-1 over the password and the entries.

Numbers are big-endian, and passwords are encoded as UTF-16. Error messages call the file "it", because the caller puts
the file name before them.
"""

import hashlib
import hmac
import io
from dataclasses import dataclass
from typing import Final

from automq_broker.tls_formats.distinguished_name import der_elements

MAGIC: Final = b"\xfe\xed\xfe\xed"

_KEY_ENTRY, _TRUSTED_ENTRY = 1, 2
_SHA1_BYTES: Final = 20
_INTEGRITY_SALT: Final = b"Mighty Aphrodite"
"""The constant that the format hashes between the password and the entries."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A JKS entry: a protected private key with its chain, or a trusted certificate without a key. Certificates are DER."""

    protected_key: bytes | None
    certificates: list[bytes]


class _Reader:
    """A cursor over the bytes of a JKS file."""

    def __init__(self, data: bytes) -> None:
        self._stream = io.BytesIO(data)

    def take(self, count: int) -> bytes:
        taken = self._stream.read(count)
        if len(taken) < count:
            raise ValueError("it is cut short")
        return taken

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "big")

    def sized(self, length_size: int) -> bytes:
        return self.take(self.number(length_size))

    def position(self) -> int:
        return self._stream.tell()


def read_entries(data: bytes, password: str | None, setting: str) -> list[Entry]:
    """Parse the entries of a JKS file. Raises ValueError.

    As in Java, the integrity is not checked without a password. `setting` names the password in error messages.
    """
    reader = _Reader(data)
    reader.take(len(MAGIC))
    if (version := reader.number(4)) != 2:
        raise ValueError(f"version {version} of JKS is not supported")
    entries = [_entry(reader) for _ in range(reader.number(4))]
    covered = data[: reader.position()]
    digest = reader.take(_SHA1_BYTES)
    if password is not None and not hmac.compare_digest(digest, _sha1(password, _INTEGRITY_SALT + covered)):
        raise ValueError(f"{setting} is wrong, or the file is damaged")
    return entries


def _entry(reader: _Reader) -> Entry:
    tag = reader.number(4)
    if tag not in (_KEY_ENTRY, _TRUSTED_ENTRY):
        raise ValueError("it is damaged")
    reader.sized(2)  # the alias
    reader.take(8)  # the creation time
    key = reader.sized(4) if tag == _KEY_ENTRY else None
    return Entry(key, [_certificate(reader) for _ in range(1 if key is None else reader.number(4))])


def _certificate(reader: _Reader) -> bytes:
    reader.sized(2)  # the certificate type, always X.509
    return reader.sized(4)


def recover_key(protected_key: bytes, password: str) -> bytes | None:
    """Decrypt a private key and return it as PKCS #8, or None if the password is wrong.

    The EncryptedPrivateKeyInfo holds a salt, the key XORed with a chain of digests that begins at the salt, and a
    checksum.
    """
    try:
        ((_, info, _),) = der_elements(protected_key)
        _, (_, sealed, _) = der_elements(info)
    except (IndexError, ValueError) as error:
        raise ValueError("its private key is damaged") from error
    block, masked, checksum = sealed[:_SHA1_BYTES], sealed[_SHA1_BYTES:-_SHA1_BYTES], sealed[-_SHA1_BYTES:]
    mask = b""
    while len(mask) < len(masked):
        block = _sha1(password, block)
        mask += block
    key = bytes(a ^ b for a, b in zip(masked, mask, strict=False))
    return key if hmac.compare_digest(checksum, _sha1(password, key)) else None


def _sha1(password: str, data: bytes) -> bytes:
    return hashlib.sha1(password.encode("utf-16-be", "surrogatepass") + data).digest()
