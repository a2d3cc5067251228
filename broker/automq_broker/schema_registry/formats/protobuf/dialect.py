"""Translates the .proto texts of Confluent's Java libraries for protoc.

- Java prints a map as a message with `option map_entry = true`, which protoc refuses.
- Java cannot parse editions. It prints such a file as proto2 without a `syntax` line, but with its `features`. So does
  `printer`, which keeps the words that only editions have in comments such as `/* edition = "2023"; */`.
- Java prints an unsigned option above the signed maximum as a negative number.
- Java accepts more names. See `proto_names`.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Any, Final

from automq_broker.schema_registry import proto_names
from automq_broker.schema_registry.proto_names import messages_in

COMMENT: Final = r"//[^\n]*|/\*.*?(?:\*/|\Z)"
STRING: Final = r""""(?:\\.|[^"\\\n])*+"?|'(?:\\.|[^'\\\n])*+'?"""

_MAP_ENTRY_MARK: Final = 19876
"""A reservation of this number replaces `map_entry` during compilation. No field can have it, so no schema reserves it."""


def _in_code(pattern: str) -> re.Pattern[str]:
    """Return a pattern whose first group is empty for the comments and strings that it skips."""
    return re.compile(rf"({pattern})|{COMMENT}|{STRING}", re.DOTALL | re.ASCII)


_MAP_ENTRY: Final = _in_code(r"\boption\s+map_entry\s*=\s*true\b")
_SYNTAX: Final = _in_code(r"""\b(?:syntax|edition)\s*=\s*(?=["'])""")
_FEATURES: Final = _in_code(r"\bfeatures\s*=\s*\{")
_EDITION_COMMENT: Final = re.compile(r'/\* edition = "\w+"; \*/')
_UNLIKE_EDITIONS: Final = _in_code(
    r'/\* (?:edition = "\w+";|export|local|option) \*/|\boptional(?=\s+[\w.-]+\s+\w+\s*=)|\breserved\s+"[\w",\s]*;'
)
_PACKAGE: Final = _in_code(r"(?:\A|;)\s*package\s+[\w.-]++(?=\s*;)|(?<=\s)package\s+[\w.-]++(?=\s*;)")
_DOTTED_NAME: Final = _in_code(r"[\w.-]++")
_NUMBER: Final = re.compile(r"[-.\d]+(?:[eE]-?\d+)?")
_NEGATIVE: Final = _in_code(r"[:=]\s*+-\d")
_UNSIGNED: Final = _in_code(r"\b(?:uint|fixed)(?:32|64)(?=\s++\w++\s*+=)")
_SCOPE_OR_NAME: Final = _in_code(r"\boneof\s++\w++\s*+\{|[{}]|(?:>\s*+|\bgroup\s++)?\b\w++(?=\s*=\s*-?\d)")
_FLOAT_WITH_PLUS: Final = _in_code(r"(?<=\d)e\+(?=\d)")


def _replace(pattern: re.Pattern[str], text: str, replacement: Callable[[str], str]) -> str:
    return pattern.sub(lambda found: replacement(found[1]) if found[1] else found[0], text)


def has_map_entry_option(text: str) -> bool:
    """Return whether a .proto file declares the entry type of a map as a message."""
    return any(_MAP_ENTRY.findall(text))


def has_syntax(text: str) -> bool:
    """Return whether a .proto file names its syntax or its edition."""
    return bool(_EDITION_COMMENT.match(text)) or any(found[1] for found in _SYNTAX.finditer(text))


def for_protoc(text: str) -> str:
    """Return a text whose maps and edition protoc accepts. Line numbers stay. See `restore_map_entries`."""
    text = _replace(_MAP_ENTRY, text, lambda _: f"reserved {_MAP_ENTRY_MARK}")
    if _EDITION_COMMENT.match(text):
        return _replace(_UNLIKE_EDITIONS, text, _as_in_editions)
    if "features" in text and any(_FEATURES.findall(text)) and not has_syntax(text):
        return 'edition = "2023"; ' + _replace(_UNLIKE_EDITIONS, text, _as_in_editions)
    return text


def _as_in_editions(words: str) -> str:
    if words.startswith("/*"):
        return words[3:-3]
    return "" if words == "optional" else words.replace('"', "")


def for_java(value: str) -> str:
    """Return an option's value without the plus signs of exponents, which Java cannot parse."""
    return _replace(_FLOAT_WITH_PLUS, value, lambda _: "e") if "e+" in value else value


def restore_map_entries(file: Any) -> None:
    """Undo in a compiled file what `for_protoc` did to its maps."""
    for message in messages_in(file.message_type):
        if [(each.start, each.end) for each in message.reserved_range] == [(_MAP_ENTRY_MARK, _MAP_ENTRY_MARK + 1)]:
            message.ClearField("reserved_range")
            message.options.map_entry = True


def with_escaped_names(texts: Mapping[str, str]) -> dict[str, str]:
    """Escape invalid packages, and fields and enum values with similar names. See `restore_names`."""
    packages = {found.split()[-1] for text in texts.values() for found in _PACKAGE.findall(text) if found}
    invalid = {part for each in packages for part in each.split(".") if proto_names.with_valid_parts(part) != part}

    def valid(name: str) -> str:
        is_invalid = invalid.intersection(name.split(".")) and not _NUMBER.fullmatch(name)
        return proto_names.with_valid_parts(name) if is_invalid else name

    return {path: _with_distinct_names(_replace(_DOTTED_NAME, text, valid)) for path, text in texts.items()}


def _with_distinct_names(text: str) -> str:
    """A map or a group keeps its name, because the name of its message is derived from it."""
    scopes, names = [-1], []  # a scope is the position of the brace that opens a message or an enum
    for found in _SCOPE_OR_NAME.finditer(text):
        if (word := found[1] or "") == "}":
            scopes = scopes[:-1] or scopes
        elif word.endswith("{"):
            scopes.append(found.start() if word == "{" else scopes[-1])
        elif word:
            names.append((found.start(), scopes[-1], word.removeprefix(">").split()[-1]))
    similar = defaultdict(set)
    for _, scope, name in names:
        similar[scope, proto_names.folded(name)].add(name)
    clashing = {start for start, scope, name in names if len(similar[scope, proto_names.folded(name)]) > 1}
    return _SCOPE_OR_NAME.sub(
        lambda found: (
            proto_names.escape(found[0]) if found.start() in clashing and found[0].isidentifier() else found[0]
        ),
        text,
    )


def has_negative_option(text: str) -> bool:
    """Return whether a .proto file may have a negative number as an option's value."""
    return any(_NEGATIVE.findall(text))


def with_signed_fields(text: str) -> str:
    """Return a .proto file whose unsigned fields are signed, and so take the same bits as negative numbers."""
    return _replace(_UNSIGNED, text, lambda name: name[1:] if name.startswith("u") else f"s{name}")


def restore_names(file: Any) -> None:
    """Undo `with_escaped_names` in a compiled file."""
    proto_names.rename_types(file, proto_names.unescaped)
    for scope in (file, *messages_in(file.message_type)):
        for field in (*scope.extension, *getattr(scope, "field", ())):
            name = proto_names.unescaped(field.name)
            if field.json_name == field.name != name:
                field.json_name = camel_case(name)
            field.name = name
        for each in (*getattr(scope, "oneof_decl", ()), *(value for enum in scope.enum_type for value in enum.value)):
            each.name = proto_names.unescaped(each.name)


def camel_case(name: str) -> str:
    """Return the default JSON name of a field."""
    first, *others = name.split("_")
    return first + "".join(each[:1].upper() + each[1:] for each in others)
