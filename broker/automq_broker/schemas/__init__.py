"""Access to a Confluent-compatible schema registry, for the console and for Iceberg tables.

`registry` fetches schemas, `framing` finds the schema id of a record, and `avro` and `protobuf` load a schema with its
references. Only the last two import a library for their format.
"""
