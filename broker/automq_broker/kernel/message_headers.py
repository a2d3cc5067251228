"""Reads the headers of a confluent-kafka message, which a name that is not UTF-8 would otherwise turn into a crash."""

from operator import methodcaller
from typing import Any, Final

_UNREADABLE: Final = [(None, None)]
_call_headers: Final = methodcaller("headers")
"""For such a name, the library sets an exception and still returns a result.

Once the interpreter has optimized a direct call, it no longer notices that, and the exception surfaces in later code.
"""


def headers_of(message: Any) -> list[tuple[str, bytes | None]] | None:
    """Return a message's headers, or None if the library cannot decode them."""
    try:
        headers: Any = _call_headers(message) or []
    except (SystemError, UnicodeDecodeError):
        # SAFETY: the message has cached a list with a null pointer as the name. Using it would crash the process.
        message.set_headers(headers := _UNREADABLE)
    return None if headers == _UNREADABLE else headers
