"""Matches consumers' regular expression subscriptions against topic names.

Patterns have RE2 syntax, and match whole names in linear time.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.regex import compiled
from automq_broker.kernel.steps import Steps
from automq_broker.wire.codes import ErrorCode

_ABOUT_THE_WHOLE_TEXT = re.compile(r"\\[AzCQ]|\(\?[a-zA-Z]*-")
"""Constructs that distinguish a line from a text, match a newline, or quote to the end.

Such patterns are matched name by name.
"""

_NAMES_PER_STEP = 200
_MATCH_COST = 10


def check(pattern: str) -> None:
    """Raise ClientFault INVALID_REGULAR_EXPRESSION for an invalid pattern."""
    _compiled(pattern)


def matching(pattern: str, names: Iterable[str], may_see: Callable[[str], bool]) -> frozenset[str]:
    """Return the matching names that the client is authorized to see."""
    if _ABOUT_THE_WHOLE_TEXT.search(pattern):
        expression = _compiled(pattern)
        found = [name for name in names if expression.fullmatch(name.encode()) is not None]
    else:
        # A call costs far more than a name, and there may be 100,000 names, so they are matched as lines of one text.
        lines = _compiled(f"(?m)^(?:{pattern})$").finditer("\n".join(names).encode())
        found = [match.group().decode() for match in lines]
    return frozenset(name for name in found if name and may_see(name))


def matching_in_steps(pattern: str, names: Iterable[str], may_see: Callable[[str], bool]) -> Steps[frozenset[str]]:
    """Like `matching`, for any number of names."""
    check(pattern)
    listed = list(names)
    found: set[str] = set()
    for first in range(0, len(listed), _NAMES_PER_STEP):
        some = listed[first : first + _NAMES_PER_STEP]
        matches = matching(pattern, some, lambda _: True)
        found.update(filter(may_see, matches))
        yield len(some) + _MATCH_COST * len(matches)
    return frozenset(found)


def _compiled(pattern: str) -> Any:
    try:
        return compiled(pattern)
    except ValueError as error:
        message = f"SubscribedTopicRegex `{pattern}` is not a valid regular expression: {error}."
        raise ClientFault(ErrorCode.INVALID_REGULAR_EXPRESSION, message) from error
