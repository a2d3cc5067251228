"""How a setting is named in a broker's environment, where it wins over the broker's file."""

import re
from typing import Final

ENVIRONMENT_PREFIX: Final = "AUTOMQ_"


def variable_name(key: str) -> str:
    """The environment variable of a setting: node.id is AUTOMQ_NODE_ID, automq.log.level is AUTOMQ_LOG_LEVEL."""
    return ENVIRONMENT_PREFIX + re.sub(r"[.-]", "_", key.removeprefix("automq.")).upper()


__all__ = ["ENVIRONMENT_PREFIX", "variable_name"]
