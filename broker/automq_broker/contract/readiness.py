"""How the text of /readyz begins while nothing is wrong. Any other text is a trouble of that broker."""

from typing import Final

OK: Final = "ok"
STARTING: Final = "starting"
STOPPING: Final = "stopping"


def is_trouble(said: str) -> bool:
    """Whether /readyz tells something that the metadata do not."""
    return not said.startswith((OK, STARTING, STOPPING))


__all__ = ["OK", "STARTING", "STOPPING", "is_trouble"]
