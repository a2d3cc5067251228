"""Protects the web console against cross-site requests and DNS rebinding, also from a browser on the broker's host."""

import re
from typing import Final

from automq_broker.admin.http import Request
from automq_broker.contract.http_hosts import is_loopback

_HOST: Final = re.compile(r"(?:\[([0-9a-f:]+)\]|([a-z0-9.]+))(?::[0-9]+)?")
_PROXY_HEADERS: Final = ("forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "via")


def is_direct(request: Request) -> bool:
    """Whether the request is addressed to loopback directly, not by another name (DNS rebinding) or through a proxy."""
    host = _HOST.fullmatch(request.headers.get("host", "").lower())
    is_proxied = any(name in request.headers for name in _PROXY_HEADERS)
    return host is not None and is_loopback(host[1] or host[2]) and not is_proxied


def is_same_origin(request: Request) -> bool:
    """Whether a call comes from the console's own page or from a client that is not a browser.

    An HTML form cannot send JSON. A script of another origin can do so only after a CORS preflight, which the console
    never grants.
    """
    headers, host = request.headers, request.headers.get("host", "")
    return (
        headers.get("content-type", "").partition(";")[0].strip() == "application/json"
        and headers.get("sec-fetch-site", "same-origin") == "same-origin"
        and headers.get("origin") in (None, f"http://{host}", f"https://{host}")
    )
