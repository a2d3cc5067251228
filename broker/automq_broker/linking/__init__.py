"""Runs cluster links, which copy topics from another Kafka cluster with the same offsets.

`linking` keeps a `follower` for each linked partition that the broker leads. `fetcher` reads from the source, `copier`
appends to the WAL, and `upkeep` commits start offsets and failures. `forwarder` takes the batches of local producers, and
`sealer` ends a copy. `metadata.links` has the stored state, and `links` the rules that need no I/O.
"""
