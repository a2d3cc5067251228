"""Protects HTTP ports without a login against DNS rebinding.

The owner of a web page can make its name resolve to 127.0.0.1. A visitor's browser then treats a loopback port as the
page's own origin, and lets the page read from it and write to it. Only the Host header shows this, because it still has
the page's name. Its port is ignored, since port forwarding changes it.
"""

import ipaddress
from collections.abc import Collection
from typing import Final
from urllib.parse import urlsplit

FOREIGN_HOST: Final = (
    "this port has no login, so it refuses other sites' names in the Host header: use localhost or an IP address"
)
_PRIVATE_DOMAINS: Final = (".localhost", ".internal")
"""Domains that nobody can register. Containers reach their host's loopback ports as host.docker.internal."""


def is_loopback(host: str) -> bool:
    """Whether a name or address always means this machine. Names are not resolved, because an attacker may control DNS."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_foreign_host(header: str, own_names: Collection[str] = ()) -> bool:
    """Whether a Host header has a name that public DNS can resolve, other than the server's configured names."""
    try:
        name = (urlsplit(f"//{header}").hostname or "").removesuffix(".")
    except ValueError:
        return True
    is_own = any(name == each.lower().removesuffix(".") for each in own_names)
    return "." in name and not (is_own or name.endswith(_PRIVATE_DOMAINS) or _is_address(name))


def _is_address(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
