"""Checks the admin HTTP API's bearer token against a file that may be replaced at any time.

The token is one line in that file.

During a rotation the token in `<file>.previous` is accepted too.
"""

import contextlib
import hmac
from collections.abc import Iterator
from pathlib import Path

from automq_broker.contract.text import read_text
from automq_broker.kernel.errors import Refused

_LENGTH_MIN = 16
_BYTES_MAX = 4096


class Token:
    """Checks the admin API's bearer token. The file is read for each request, so a rotation takes effect at once.

    The constructor raises Refused if the file is unreadable or too short. If that happens later, all requests are rejected
    until the file is fixed.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        _read(path)

    def admits(self, authorization: str) -> bool:
        """Whether this Authorization header carries the token. The comparison takes constant time."""
        scheme, _, given = authorization.partition(" ")
        shown = given.strip().encode("latin-1", "replace")
        return scheme.lower() == "bearer" and any(hmac.compare_digest(shown, each) for each in self._accepted())

    def _accepted(self) -> Iterator[bytes]:
        with contextlib.suppress(Refused):
            yield _read(self._path)
            yield _read(Path(f"{self._path}.previous"))


def _read(path: Path) -> bytes:
    try:
        token = read_text(path, bytes_max=_BYTES_MAX).encode().strip()
    except OSError as error:
        raise Refused(f"automq.admin.token.file: cannot read {path}: {error.strerror}") from error
    if len(token) < _LENGTH_MIN:
        raise Refused(f"automq.admin.token.file: {path} must hold at least {_LENGTH_MIN} characters")
    return token
