"""Keeps the cluster metadata in memory, and loads and stores its snapshots and change log in the bucket.

`image` holds the confirmed state and notifies subscribers. `loader` builds it from a head, `snapshots` writes snapshots
and deletes the objects that they replace, and `snapshot_check` verifies that the stored metadata is still readable.
`deletions` says which commits are also stored outside the head.
"""
