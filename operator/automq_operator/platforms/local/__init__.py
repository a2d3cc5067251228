"""Runs brokers as processes on the local machine, for `automq up`.

The end of a process is proof of its death: either it was waited for, or the lock that it held for its lifetime is free.
An unresponsive process is only suspected. Brokers outlive a killed `automq up`, and the next run finds them by their
locks.

`platform` implements loop.Platform on top of `fleet` and `processes`. `layout`, `properties`, `generated_files`,
`known_clusters` and `data_directory` manage the data directory, and `shutdown` shuts the cluster down. `companions` runs
the relays and the `table_worker`.
"""
