"""The worker that writes topics to Apache Iceberg tables (`automq tables run`).

The worker is a Kafka consumer in a process of its own. `worker` reads the topics, `rows` converts records to Arrow, and
`iceberg` commits the rows together with their offsets. Only this package imports pyarrow and pyiceberg.
"""

from typing import Final

SOURCE_FIELD: Final = b"automq.source"
"""The key of the Arrow field metadata in which `rows` tells `iceberg` a field's name in its schema, as a JSON string."""
