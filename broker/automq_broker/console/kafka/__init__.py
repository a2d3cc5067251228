"""The console's Kafka client, built on `kafka_client`.

`client` pools the connections of one user, and `offsets` wraps ListOffsets. Commands use them too, so they import no
pydantic.
"""

from typing import Final

ROW_COST: Final = 3
"""The cost of converting one row of a request or response; see `kernel.steps`."""
