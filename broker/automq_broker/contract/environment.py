"""The names of the environment variables that set broker settings. They override the properties file."""

import re
from typing import Final

ENVIRONMENT_PREFIX: Final = "AUTOMQ_"


def variable_name(key: str) -> str:
    """Return a setting's variable: node.id is AUTOMQ_NODE_ID, and automq.log.level is AUTOMQ_LOG_LEVEL."""
    return ENVIRONMENT_PREFIX + re.sub(r"[.-]", "_", key.removeprefix("automq.")).upper()
