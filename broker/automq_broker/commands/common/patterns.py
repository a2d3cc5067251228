"""Reads every option that selects topics or groups by pattern, such as --exclude-topics.

SAFETY: a list or a shell wildcard is often a valid regular expression that matches no name. As an exclusion, it would
silently exclude nothing.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeVar

import click

F = TypeVar("F", bound=Callable[..., Any])

_TOKEN: Final = re.compile(
    r"""
      \\Q.*?(?:\\E|\Z)                       # quoted text
    | \\.                                    # an escaped character
    | \[\^?\]?(?:\[:\^?\w+:\]|\\.|[^]\\])*\] # a character class
    | \{[0-9,]+\}                            # a number of repetitions
    | .
    """,
    re.VERBOSE | re.DOTALL,
)
_NAMES_AND_STARS: Final = re.compile(r"[\w.|*-]+")
_STAR_WITHOUT_DOT: Final = re.compile(r"(?<!\.)\*+")


def patterns_option(name: str, description: str, *, is_required: bool = False) -> Callable[[F], F]:
    """Return an option that can be repeated, and whose value is a tuple of regular expressions."""
    return click.option(
        name,
        metavar="REGEX,...",
        multiple=True,
        required=is_required,
        callback=lambda _context, _parameter, texts: patterns_of(texts),
        help=description,
    )


def patterns_of(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the regular expressions in comma-separated lists. Raises BadParameter for an empty one or a wildcard."""
    patterns = tuple(each.strip() for text in texts for each in _items(text))
    for pattern in patterns:
        if not pattern:
            raise click.BadParameter("a pattern is empty")
        if _NAMES_AND_STARS.fullmatch(pattern) and _STAR_WITHOUT_DOT.search(pattern):
            meant = _STAR_WITHOUT_DOT.sub(".*", pattern)
            raise click.BadParameter(f"in a regular expression, * is not a wildcard; write {meant!r} for {pattern!r}")
    return patterns


def _items(text: str) -> Iterator[str]:
    """Split a text at the commas that are not escaped or in brackets."""
    item = ""
    depth = 0
    for token in _TOKEN.findall(text):
        if token == "(":
            depth += 1
        elif token == ")":
            depth -= 1
        if token == "," and depth == 0:
            yield item
            item = ""
        else:
            item += token
    yield item
