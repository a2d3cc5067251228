"""Matches the text of a record filter with a key or value, also if it is JSON that is written differently.

The console shows JSON indented, and producers escape characters as they like. So both sides are compared without the
white space around JSON's punctuation, and with escapes resolved. Every step takes linear time.
"""

import json
import re
from typing import Final

_JSON_BYTES_MAX: Final = 1 << 20
"""Larger values must contain the exact text. COST: resolving escapes takes memory for each of them."""
_LAYOUT_BYTES_MAX: Final = 64 << 10
"""In larger values all white space is ignored. COST: `_LAYOUT` holds the GIL, and with it the event loop."""
_JSON_START: Final = re.compile(rb'\s*+[{\["]')
_ESCAPES: Final = re.compile(rb'(?:\\u[0-9a-fA-F]{4}|\\["\\/bfnrt])++')
_LAYOUT: Final = re.compile(rb"(?<=[{}\[\],:])\s++|(?<!\s)\s++(?=[{}\[\],:])")
_WHITE_SPACE: Final = b" \t\n\r\f\v"


class Substring:
    """The text that a key or value must contain."""

    def __init__(self, text: str) -> None:
        self._exact = text.encode()
        copied = self._exact.strip() if b'"' in self._exact else self._exact  # a copied line has its indentation
        forms = {_LAYOUT.sub(b"", each) for each in (copied, _unescaped(copied))}
        self._forms = [(form, form.translate(None, _WHITE_SPACE)) for form in forms]

    def is_in(self, data: bytes) -> bool:
        """Whether `data` contains the text."""
        if self._exact in data:
            return True
        if len(data) > _JSON_BYTES_MAX or not _JSON_START.match(data):
            return False
        data = _unescaped(data)
        dense = data.translate(None, _WHITE_SPACE)  # COST: this rules out most records without a regular expression
        candidates = (form for form, dense_form in self._forms if dense_form in dense)
        return any(len(data) > _LAYOUT_BYTES_MAX or form in _LAYOUT.sub(b"", data) for form in candidates)


def _unescaped(text: bytes) -> bytes:
    return _ESCAPES.sub(lambda run: json.loads(b'"%s"' % run[0]).encode(errors="surrogatepass"), text)
