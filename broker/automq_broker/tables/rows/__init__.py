"""Conversion of Kafka records to Arrow tables. This package knows neither Iceberg nor the consumer.

`converter` groups records by their reader and handles bad records. `kafka_column` builds the column `_kafka`.
`readers` decodes values that have no schema, and `registry_readers` selects `avro`, `json_schema` or `protobuf` for
those that have one. The three build their arrays with `columns`.

The output has only types that Iceberg's format 2 can store, and only values that every partition transform accepts.
"""
