"""The console's static files, and the security headers that are sent with them."""

import hashlib
import re
from base64 import b64encode
from http import HTTPStatus
from pathlib import Path
from typing import Final

from automq_broker.admin.http import Response, text

ROOT: Final = Path(__file__).parent / "static"
_TYPES: Final = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
    ".json": "application/json",
}
_FILES: Final = {path.relative_to(ROOT).as_posix(): path for path in ROOT.rglob("*") if path.suffix in _TYPES}
"""Listed at import, which a broker runs in a thread."""


class Assets:
    """Serves the web console's static files (HTML, scripts and styles) from a fixed list.

    A path from a request never reaches the file system.
    """

    def __init__(self) -> None:
        self._headers = {
            "Content-Security-Policy": _policy(_FILES["index.html"].read_text(encoding="utf-8")),
            "Cross-Origin-Opener-Policy": "same-origin",
            "Cross-Origin-Resource-Policy": "same-origin",
            "Referrer-Policy": "same-origin",
        }

    def get(self, name: str) -> Response:
        """Return the response for a file. An empty name means index.html."""
        path = _FILES.get(name or "index.html")
        if path is None:
            return text("the console has no such file", HTTPStatus.NOT_FOUND)
        return Response(
            body=path.read_bytes(), content_type=f"{_TYPES[path.suffix]}; charset=utf-8", headers=self._headers
        )


def _policy(page: str) -> str:
    """Return the Content Security Policy.

    It allows only the console's own files and, by hash, the import map. It requires Trusted Types but allows no policy,
    so no text can be turned into markup.
    """
    (import_map,) = re.findall(r'<script type="importmap">(.*?)</script>', page, re.DOTALL)
    digest = b64encode(hashlib.sha256(import_map.encode()).digest()).decode()
    return (
        f"default-src 'none'; script-src 'self' 'sha256-{digest}'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    )
