"""Finds mistakes in the name of a Kafka user, such as a wildcard, that would make its ACLs and quotas apply to nobody.

Brokers compare names as plain text. Only well-known mistakes are reported, because identity providers and principal
mapping rules produce names of many forms.
"""

import re
from typing import Final

PRINCIPAL_PREFIX: Final = "User:"

_ESCAPE: Final = re.compile(r"\\.", re.DOTALL)
_NEXT_PRINCIPAL: Final = re.compile(r"[,;\s]User:")
_WILDCARD_HOST: Final = re.compile(r"(^|=)\*\.(?=\w)")
"""The start of a wildcard certificate's name, as in CN=*.example.com. That * is part of the user's name."""
_SUBJECT_START: Final = re.compile(r"/?(CN|C|L|ST|STREET|O|OU|DC|UID|emailAddress|subject|[\d.]{5,}) *=", re.IGNORECASE)
_SUBJECT_PART: Final = re.compile(r"(?!subject=)[\w.]+=(\S(.*\S)?)?")
_WRITTEN_AS_OID: Final = re.compile(r"(^|,)(emailAddress|serialNumber)=", re.IGNORECASE)


def mistake_in_user_name(name: str) -> str | None:
    """Return why no client is expected to have this name, and what to write instead. None if one may have it."""
    # In a certificate's subject, an escaped character is neither a separator nor a stray space.
    plain = _ESCAPE.sub("_", name)
    if any(each.isspace() or not each.isprintable() for each in plain[:1] + plain[-1:]):
        return f"The user name {name!r} begins or ends with a space or an invisible character. Remove it."
    if _NEXT_PRINCIPAL.search(plain):
        return f"{name!r} would be the name of one user. Name each user separately."
    if name.startswith(PRINCIPAL_PREFIX):
        return f"The user name {name!r} has an extra {PRINCIPAL_PREFIX} at its start. Remove it."
    if "*" in _WILDCARD_HOST.sub("", name):
        return f"The * in the user name {name!r} is not a wildcard. Name each user separately."
    if _SUBJECT_START.match(plain):
        return _mistake_in_subject(name, plain)
    return None


def _mistake_in_subject(name: str, plain: str) -> str | None:
    if not all(_SUBJECT_PART.fullmatch(part) for part in plain.split(",")):
        return (
            f"No certificate has the name {name!r}. Write its subject without spaces around commas and equals signs, "
            r"and escape a comma in a value, as in CN=shop,O=Example\, Ltd."
        )
    if attribute := _WRITTEN_AS_OID.search(plain):
        return (
            f"No certificate has the name {name!r}, because brokers write {attribute[2]} as an OID with a hexadecimal "
            "value. Copy the principal from a denial in the audit log."
        )
    return None
