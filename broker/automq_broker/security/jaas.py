"""Parses JAAS configs, such as `org.apache...PlainLoginModule required username="admin" user_alice="secret";`.

A config is only data: Java class names are compared and never loaded. The syntax follows Kafka's JaasConfig, which uses
java.io.StreamTokenizer. A missing final semicolon and the `KafkaServer { ... };` wrapper of JAAS files are accepted
too. Errors give only a position, because the text contains passwords.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from automq_broker.kernel.errors import Refused

_FLAGS: Final = ("required", "requisite", "sufficient", "optional")
_BUILT_IN: Final = (
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
    "com.sun.security.auth.module.Krb5LoginModule",
)
_TOKEN: Final = re.compile(
    r"""\s*(?:(?P<comment>//[^\n]*|/\*.*?\*/)
    |"(?P<double>(?:[^"\\]|\\.)*)"|'(?P<single>(?:[^'\\]|\\.)*)'
    |(?P<mark>[={};])|(?P<word>[^\s="';{}]+))""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\([0-3]?[0-7]{1,2}|.)", re.DOTALL)
_ESCAPES: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}


@dataclass(frozen=True, slots=True)
class LoginModule:
    """One JAAS login module: its class name, and its options."""

    class_name: str
    options: dict[str, str] = field(repr=False)

    @property
    def name(self) -> str:
        """The class name without its package."""
        return self.class_name.rpartition(".")[2]

    @property
    def is_custom(self) -> bool:
        """Whether the class is none of those that Kafka's mechanisms use. Their packages may be abbreviated."""
        return not any(f".{each}".endswith(f".{self.class_name}") for each in _BUILT_IN)

    @property
    def users(self) -> dict[str, str]:
        """The passwords of the PLAIN users by name, from options of the form user_NAME="password"."""
        return {key.removeprefix("user_"): value for key, value in self.options.items() if key.startswith("user_")}


class _Token(NamedTuple):
    """One token of a JAAS configuration, with its position."""

    kind: str
    text: str
    place: int


def parse_jaas(text: str) -> LoginModule:
    """Parse the single login module of a sasl.jaas.config value. Raises Refused, which never quotes the text."""
    tokens = list(_tokens(text))
    if [each.text for each in tokens[1:2]] == ["{"]:
        tokens = [each for each in tokens[2:] if each.text != "}" or each.kind != "mark"]
    while tokens and tokens[-1].kind == "mark" and tokens[-1].text == ";":
        tokens.pop()
    return _module(tokens)


def parse_jaas_file(text: str) -> dict[str, list[LoginModule]]:
    """Parse a JAAS file into its login modules by section name. Raises Refused, which never quotes the text."""
    sections: dict[str, list[LoginModule]] = {}
    modules: list[LoginModule] | None = None
    pending: list[_Token] = []
    for token in _tokens(text):
        if token.kind != "mark" or token.text == "=":
            pending.append(token)
        elif modules is None and token.text == "{" and len(pending) == 1:
            modules = sections.setdefault(pending.pop().text, [])
        elif modules is not None and token.text != "{":
            if pending:
                modules.append(_module(pending))
            modules, pending = modules if token.text == ";" else None, []
        elif pending or token.text != ";":
            line = text.count("\n", 0, token.place) + 1
            raise Refused(f"line {line}: expected the start of a section, such as KafkaServer {{")
    if pending or modules is not None:
        raise Refused("the last section does not end with };")
    return sections


def _module(tokens: list[_Token]) -> LoginModule:
    if len(tokens) < 2 or tokens[0].kind != "word" or tokens[1].text.lower() not in _FLAGS:
        raise Refused('a JAAS line begins with a login module and "required"')
    return LoginModule(tokens[0].text, dict(_options(tokens[2:])))


def _options(tokens: list[_Token]) -> Iterator[tuple[str, str]]:
    for start in range(0, len(tokens), 3):
        name, *rest = tokens[start : start + 3]
        if [each.kind for each in rest[:1]] == ["mark"] and rest[0].text == ";":
            raise Refused(f"only one login module is allowed, but another begins at character {name.place}")
        if name.kind == "mark" or len(rest) != 2 or rest[0] != ("mark", "=", rest[0].place) or rest[1].kind == "mark":
            raise Refused(f'options are written name="value"; the one at character {name.place} is not')
        yield name.text, rest[1].text


def _tokens(text: str) -> Iterator[_Token]:
    text = text.rstrip()
    position = 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise Refused(f"the quotation mark at character {position + 1} is not closed")
        position = match.end()
        kind = match.lastgroup or ""
        if kind in ("double", "single"):
            yield _Token("quoted", _ESCAPE.sub(_unescaped, match[kind]), match.start(kind))
        elif kind != "comment":
            yield _Token(kind, match[kind], match.start(kind) + 1)


def _unescaped(match: re.Match[str]) -> str:
    code = match[1]
    return chr(int(code, 8)) if code.isdigit() and code < "8" else _ESCAPES.get(code, code)
