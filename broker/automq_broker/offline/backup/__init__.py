"""Copies restore points to a backup target, checks what the target holds, and prunes old backups.

A target is a bucket prefix with these keys:

    meta/head               a marker with the cluster id, which brokers refuse (`metadata.serde.head`)
    data/...                the data objects of all backups, under their own keys
    points/...              one object per backup, written after all its data objects
    backup/points/...       a second copy of each, because all records of a backup depend on that one object
    backup/floor/<n>        says that the backups with numbers below n are pruned
    backup/damaged/<key>    says that this object is damaged or missing, and that the source could not replace it
    backup/checked/...      says how far the read-back has come

A run has four steps:

1. `copy` makes the backup. It leaves out objects that are damaged in the source, and marks them.
2. `read_back` checks a share of the older objects, and repairs them from the source.
3. `locks` extends the locks of shared objects, if the target has Object Lock.
4. `prune` deletes old backups, except the last intact one. It also runs when a copy fails, since the target may be full.

No key is overwritten, except to replace a damaged object. Runs take no lock: `prune` explains why they may overlap.
`target` reads and writes these keys, and `contents` says which backups are intact.
"""
