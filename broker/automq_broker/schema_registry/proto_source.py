"""A parser for the text of a .proto file, for registries that serve no complete descriptor of it.

The registry has validated the text, so the parser checks little, and skips all that decoding does not need: services,
extensions, reserved numbers and most options. Unlike protoc, it accepts missing imports and undefined options, as other
registries do.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf import message_factory, text_format
from google.protobuf.descriptor_pb2 import Edition, FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

_TOKEN: Final = re.compile(
    r"""[\s\ufeff]+ | //[^\n]* | /\*.*?(?:\*/|\Z)
    | (?P<token> [\w.]+ | "(?:\\.|[^"\\])*+"? | '(?:\\.|[^'\\])*+'? | . )""",
    re.VERBOSE | re.DOTALL,
)
_SCALARS: Final = {
    name.removeprefix("TYPE_").lower(): number
    for name, number in FieldDescriptorProto.Type.items()
    if name not in ("TYPE_GROUP", "TYPE_MESSAGE", "TYPE_ENUM")
}
_LABELS: Final = {name.removeprefix("LABEL_").lower(): number for name, number in FieldDescriptorProto.Label.items()}
_DEPTH: Final = {"{": 1, "[": 1, "}": -1, "]": -1}
_NEEDED_OPTIONS: Final = ("map_entry", "allow_alias", "features")
_FIELD_META: Final = "confluent.field_meta"
_MAP: Final = re.compile(r"map<\s*([\w.]+)\s*,\s*([\w.-]+)\s*>")


def parse_proto(text: str) -> Any:
    """Return the FileDescriptorProto of a .proto file, with type names as they are written. Raises ValueError."""
    file = _Parser(text).file()
    complete(file)
    return file


def complete(file: Any) -> None:
    """Add the entry types of maps and the oneofs of `optional` fields, as protoc does. Karapace leaves them out.

    Entry types come after the declared ones, because a record's message indexes do not count them.
    """
    messages = list(file.message_type)
    while messages:
        message = messages.pop()
        messages += message.nested_type
        for field in message.field:
            if field.proto3_optional and file.syntax != "proto3":
                field.ClearField("proto3_optional")
            elif field.proto3_optional and not field.HasField("oneof_index"):
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"X_optional_{field.number}")
            if types := _MAP.fullmatch(field.type_name):
                entry = message.nested_type.add(name=f"X_Entry{field.number}", options={"map_entry": True})
                for number, name in ((1, "key"), (2, "value")):
                    _set_type(entry.field.add(name=name, number=number, label=_LABELS["optional"]), types[number])
                field.label, field.type_name = _LABELS["repeated"], entry.name


def confluent_params(options: Any) -> dict[str, str]:
    """Return the `params` of the option `confluent.field_meta`, such as a decimal's scale, from a field's options."""
    return dict(_FieldMeta.FromString(options.SerializeToString()).field_meta.params)


def _set_type(field: Any, name: str) -> None:
    if name in _SCALARS:
        field.type = _SCALARS[name]
    else:
        field.type_name = name


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens = [each["token"] for each in _TOKEN.finditer(text) if each["token"]][::-1]

    def file(self) -> Any:
        file = FileDescriptorProto()
        while self._tokens:
            match self._next():
                case "syntax":
                    self._expect("=")
                    file.syntax = self._next()[1:-1]
                case "edition":
                    self._expect("=")
                    file.syntax, file.edition = "editions", Edition.Value(f"EDITION_{self._next()[1:-1]}")
                case "package":
                    file.package = "".join(self._until(";"))
                case "import":
                    *kind, name = self._until(";")
                    if kind == ["public"]:
                        file.public_dependency.append(len(file.dependency))
                    file.dependency.append(name[1:-1])
                case word if not self._declaration(word, file, file.message_type):
                    raise ValueError(f"unexpected {word[:50]} in the .proto file")
        return file

    def _declaration(self, word: str, parent: Any, messages: Any) -> bool:
        """Parse a statement that both files and messages can have. Return False if `word` begins none."""
        if word in ("export", "local") and self._peek() in ("message", "enum"):
            word = self._next()
        if word == "message":
            self._message(messages.add(name=self._next()))
        elif word == "enum":
            self._enum(parent.enum_type.add(name=self._next()))
        elif word == "option":
            self._option(parent.options, ";")
        elif word in ("service", "extend"):
            self._until("{")
            self._expect("{")
            self._until("}")
            self._expect("}")
        elif word in ("reserved", "extensions"):
            self._until(";")
        else:
            return word == ";"
        return True

    def _message(self, message: Any) -> None:
        for word in self._statements():
            if word == "oneof":
                message.oneof_decl.add(name=self._next())
                for first in self._statements():
                    if first == "option":
                        self._until(";")
                    else:
                        self._field(first, message).oneof_index = len(message.oneof_decl) - 1
            elif not self._declaration(word, message, message.nested_type):
                self._field(word, message)

    def _field(self, word: str, message: Any) -> Any:
        field = message.field.add(label=_LABELS.get(word, _LABELS["optional"]))
        if word == "optional":
            field.proto3_optional = True
        *type_words, field.name = ([] if word in _LABELS else [word]) + self._until("=")
        field.number = self._number()
        self._options(field.options)
        if type_words == ["group"] and self._peek() == "{":
            self._message(message.nested_type.add(name=field.name))
            field.type, field.type_name, field.name = FieldDescriptorProto.TYPE_GROUP, field.name, field.name.lower()
        else:
            _set_type(field, "".join(type_words))
            self._expect(";")
        return field

    def _enum(self, enum: Any) -> None:
        for word in self._statements():
            if word == "option":
                self._option(enum.options, ";")
            elif self._peek() == "=":
                self._options(enum.value.add(name=word, number=self._number()).options)
            else:
                self._until(";")  # reserved

    def _statements(self) -> Iterator[str]:
        """Yield the first word of each statement in a block."""
        self._expect("{")
        while (word := self._next()) != "}":
            if word != ";":
                yield word

    def _options(self, options: Any) -> None:
        if self._peek() == "[":
            while self._next() != "]":
                self._option(options, ",", "]")

    def _option(self, options: Any, *ends: str) -> None:
        name = "".join(self._until("=")).replace("(.", "(")
        self._expect("=")
        value = " ".join(self._until(*ends))
        if name.startswith(f"({_FIELD_META})"):
            meta = _set_option(_FieldMeta(), name.replace(f"({_FIELD_META})", "field_meta"), value)
            options.MergeFromString(meta.SerializeToString())
        elif name.partition(".")[0] in _NEEDED_OPTIONS and "(" not in name:
            _set_option(options, name, value)

    def _number(self) -> int:
        self._expect("=")
        text = "".join(self._until("[", ";", "{"))
        return int(text, 8 if re.fullmatch(r"-?0[0-7]+", text) else 0)

    def _until(self, *ends: str) -> list[str]:
        """Take the tokens before the first of `ends` that is outside brackets."""
        taken, depth = [], 0
        while depth or self._peek() not in ends:
            taken.append(self._next())
            depth += _DEPTH.get(taken[-1], 0)
        return taken

    def _expect(self, wanted: str) -> None:
        if (found := self._next()) != wanted:
            raise ValueError(f"the .proto file has {found[:50]} in place of {wanted}")

    def _next(self) -> str:
        self._peek()
        return self._tokens.pop()

    def _peek(self) -> str:
        if not self._tokens:
            raise ValueError("the .proto file ends inside a statement")
        return self._tokens[-1]


def _set_option(options: Any, name: str, value: str) -> Any:
    text = f"{name.replace('.', ' { ')}: {value}{' }' * name.count('.')}"
    try:
        return text_format.Merge(text, options, allow_unknown_field=True)
    except text_format.ParseError as error:
        raise ValueError(f"the option {name[:50]} is invalid: {error}") from error


def _field_meta_class() -> Any:
    """Return a message class that reads and writes only `confluent.field_meta` of a field's options."""
    file = parse_proto("message Options { Meta field_meta = 1088; } message Meta { map<string, string> params = 2; }")
    file.name = "field_meta.proto"
    added = DescriptorPool().AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(added.message_types_by_name["Options"])


_FieldMeta: Final = _field_meta_class()
