"""Escapes the names in Protobuf schemas that Java accepts, and protoc and Python's library refuse.

Kafka Connect's converter takes the package from a topic's prefix, such as `my-db`, and the fields from columns, of which
`line1` and `line_1` get the same JSON name.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, Final

from google.protobuf.descriptor_pb2 import EDITION_2023, FileDescriptorProto

_ESCAPED: Final = re.compile(r"Escaped0x((?:[0-9a-f]{2})+)X")
_IDENTIFIER: Final = re.compile(r"(?:[A-Za-z_]\w*)?", re.ASCII)


def escape(name: str) -> str:
    """Return an identifier that stands for this name, and shares its JSON name with no other."""
    return f"Escaped0x{name.encode().hex()}X"


def unescaped(text: str) -> str:
    """Return a text with the names in place of their escapes."""
    return _ESCAPED.sub(lambda found: bytes.fromhex(found[1]).decode(errors="replace"), text)


def with_valid_parts(full_name: str) -> str:
    """Escape each part of a dotted name that is not an identifier."""
    return ".".join(each if _IDENTIFIER.fullmatch(each) else escape(each) for each in full_name.split("."))


def folded(name: str) -> str:
    """Return a text that is equal for all names that may have the same JSON name."""
    return name.replace("_", "").lower()


def messages_in(scope: Any) -> Iterator[Any]:
    """Yield the DescriptorProtos of a list, and all that are declared inside them."""
    for message in scope:
        yield message
        yield from messages_in(message.nested_type)


def rename_types(file: Any, rename: Callable[[str], str]) -> None:
    """Change a FileDescriptorProto's package, and each name by which it refers to a type."""
    messages = list(messages_in(file.message_type))
    fields = [*file.extension, *(field for each in messages for field in (*each.field, *each.extension))]
    methods = [method for each in file.service for method in each.method]
    for owners, names in (
        ([file], ("package",)),
        (fields, ("type_name", "extendee")),
        (methods, ("input_type", "output_type")),
    ):
        for owner in owners:
            for name in names:
                if isinstance(old := getattr(owner, name), str) and old and (new := rename(old)) != old:
                    setattr(owner, name, new)


def loadable(file: Any) -> Any:
    """Return a copy of a FileDescriptorProto that a DescriptorPool accepts, and that decodes the same records."""
    copy = FileDescriptorProto()
    copy.CopyFrom(file)
    rename_types(copy, with_valid_parts)
    messages = list(messages_in(copy.message_type))
    for message in messages:
        counts = Counter(folded(str(field.name)) for field in message.field)
        for field in message.field if len(counts) < len(message.field) else ():
            field.json_name = field.name
    if not copy.syntax:  # Java's serializers leave out the edition, but not its features
        inner = (each for message in messages for each in (message, *message.field, *message.enum_type))
        if any(each.options.HasField("features") for each in (copy, *copy.enum_type, *inner)):
            copy.syntax, copy.edition = "editions", EDITION_2023
    return copy
