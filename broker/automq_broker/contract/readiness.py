"""Tells whether a broker's /readyz response reports a fault, as opposed to being ready, starting or stopping.

The constants are the prefixes that report none. Any other text describes a problem of that broker.
"""

from typing import Final

OK: Final = "ok"
STARTING: Final = "starting"
STOPPING: Final = "stopping"


def is_trouble(said: str) -> bool:
    """Whether a /readyz text reports a local problem, which the metadata does not show."""
    return not said.startswith((OK, STARTING, STOPPING))
