"""The cluster metadata as a state machine without I/O: brokers, topics, partition logs, S3 objects and configs.

It also holds the feature levels, and `durability` says which brokers may lead a partition. `copies` says which
broker follows each leader, and `trash` keeps deleted topics until a deadline.
A partition's log is called a stream.

`State.decide` accepts or refuses a command (`commands`) by the rules in `control`, and changes nothing. It returns
`records`, and `State.replay` of a record is the only way to change a state. `invariants` are checked before each
commit. `rows` are the values that readers see, and `tables` their packed form. `serde` encodes commands, records,
snapshots and the head, the one object that is changed by compare-and-swap. `state_tables` has the
tables and queries of a `State`, and `replay` applies records to them. `keyspaces` declares the small tables, such as
ACLs and links, that need no record type of their own.

The package knows no clock, bucket or event loop. Times are fields of commands, and ids and epochs come from counters in
the state, so the same records always produce the same state.
"""
