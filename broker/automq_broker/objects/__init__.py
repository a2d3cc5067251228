"""Defines the format of the S3 objects that hold records, and the keys of all objects in the bucket.

`keys`, `layout` and `object_types` define the format, and `encoder` encodes it. `index`, `block_table` and `block_copy`
read it. A record batch is stored verbatim and never split. `wal_listings` plans listings of the WALs.

The package does no I/O. `object_plans` decides which objects are written and deleted.
"""
