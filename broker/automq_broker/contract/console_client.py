"""The client ids by which brokers recognise the web console and the command that resets offsets."""

from typing import Final

CONSOLE_CLIENT_ID: Final = "automq-console"
"""Every commit of this client is a reset, also on a connection that it has used for one before."""

GROUP_COMMAND_CLIENT_ID: Final = "automq-group"
"""The client id of `automq group`, unless its config file has another. Its commits are resets too."""
