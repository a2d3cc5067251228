"""The rules for broker liveness, partition placement, load balancing and inter-broker authentication, without I/O.

- `sessions` decides when a silent broker is fenced.
- `wal_health` measures whether a bucket takes a broker's WAL writes.
- `placement` assigns new partitions to brokers.
- `rates` turns the bytes and batches in heartbeats into rates. From those, `cluster.balancer_schedule` decides when the
  controller's balancer runs, and `balance` decides which partitions move and why.
- `zone_spread` says whether a topic's leaders are even across zones, for `balance`.
- `client_zones` finds a client's zone, and `zone_traffic` counts the bytes that cross zones.
- `user_traffic` counts each user's bytes.
- `utilisation` turns request waiting times into a utilisation figure.
- `cluster.authentication` authenticates brokers with the shared secret.

Nothing here uses the metadata's state, a clock, a socket or an event loop. Times are arguments, so the same input
always gives the same result.
"""
