"""Runs the data path of cluster links at the leaders of linked partitions.

`linking` keeps a `follower` for each linked partition that the broker leads. `fetcher` reads from the source as `lanes`
plans it, `copier` appends to the WAL, and `upkeep` commits gaps, failures and the start offsets that `starts` decides.
`tombstone_check` compares a compacted partition that has lagged. `forwarder` takes the batches of local producers, and
`sealer` ends a copy.
"""
