"""Procedures that concern the whole cluster, and that one broker drives for all.

- `broadcast` sends a step to this broker or to a peer.
- `erasure` has all brokers erase deleted records at once, and checks the result.
- `point_cut` brings the bucket into a consistent state, and `point_taker` stores that state as a restore point.
- `restore_holds` describes and releases the holds of a restored or rescued cluster.
"""
