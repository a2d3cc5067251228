"""Conversion of Kafka records to Arrow tables. This package knows neither Iceberg nor the consumer.

`converter` groups records by their reader and handles bad records. `kafka_column` builds the column `_kafka`.
`readers` decodes values that have no schema. For those that have one, `registry_readers`, `schema_readers` and
`connect_json` select `avro`, `json_schema` or `protobuf`. These build their arrays with `columns`, and share
`logical_types` and `decimals`. `avro_versions` guards Avro values without a schema id.
`version1` holds everything in which the tables of release 0.2.0 differ.

The output has only types that Iceberg's format 2 can store, and only values that every partition transform accepts.
"""
