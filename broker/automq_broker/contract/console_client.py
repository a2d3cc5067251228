"""The client id by which brokers recognise the web console."""

from typing import Final

CONSOLE_CLIENT_ID: Final = "automq-console"
"""Every commit of this client is a reset, also on a connection that it has used for one before."""
