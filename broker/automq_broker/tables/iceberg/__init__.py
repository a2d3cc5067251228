"""Writes Arrow rows to an Iceberg table exactly once. The package knows nothing of Kafka clients or value formats.

`writer.TableWriter` is the entry point. It stages rows as Parquet, and adds the files and the topic's offsets to the table
in one conditional commit. pyiceberg supplies the catalog clients and the file formats. Its transactions are not used,
because they repeat a commit after a conflict, and delete files when a repeated request reports one.
"""
