"""Restores the secrets and properties files of `automq up` if users replace or delete them while it runs."""

import re
from contextlib import suppress

from automq_broker.contract.private_files import make_private_directory
from automq_broker.contract.text import read_text

from automq_operator.platforms.local.layout import Layout, write_secret_once, write_whole

_TOKEN = re.compile(rb"[^\x00-\x1f]{16,}")
"""A token that brokers accept and that an HTTP header can carry."""


class GeneratedFiles:
    """Reads and restores the secrets and properties files that `automq up` generated.

    A missing secret gets a new value, because it may have been deleted to revoke it. Running brokers read the new
    value.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        paths = {node_id: layout.properties_file(node_id) for node_id in (*layout.ports, *layout.left_out)}
        self._properties = {node_id: path.read_text() for node_id, path in paths.items() if path.is_file()}

    def token(self) -> str:
        """Return the current admin token, or "" if its file has no valid token."""
        path = self._layout.token_file
        with suppress(OSError):
            if not path.exists():  # a shell's `>` may be about to fill an empty file
                write_secret_once(path)
            found = read_text(path).encode().strip()
            if _TOKEN.fullmatch(found):
                return found.decode("latin-1")  # the encoding of HTTP headers, so that the bytes arrive unchanged
        return ""

    def restore(self, node_id: int, *, is_log_needed: bool) -> None:
        """Write the missing files that this broker or its adopter needs to start. Raises OSError.

        A missing directory whose WAL is needed is not recreated, because `mv` would then move the original inside it.
        """
        write_secret_once(self._layout.secret_file)
        path = self._layout.properties_file(node_id)
        if is_log_needed and not path.parent.exists():
            raise FileNotFoundError(
                f"{path.parent} is missing: put it back, or create an empty directory if it is lost"
            )
        if node_id in self._properties and not path.exists():
            make_private_directory(path.parent)
            write_whole(path, self._properties[node_id])
