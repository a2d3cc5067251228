"""The worker that writes topics to Apache Iceberg tables (`automq tables run`).

The worker is a Kafka consumer in a process of its own. `worker` reads the topics, `rows` converts records to Arrow, and
`iceberg` commits the rows together with their offsets. Only this package imports pyarrow and pyiceberg.
"""
