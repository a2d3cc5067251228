"""The metadata controller: leader election, commits, replication to followers, broker fencing and load balancing.

Every broker has a `node.MetadataNode`. The broker that can change the object `meta/head` by compare-and-swap is the
active controller. A single broker is a cluster of one: it has no peers and always leads.

A metadata change takes this path:

1. `node.MetadataNode.submit` takes a command. `forwarding` retries it until there is a response, or until the local
   image shows the topic that it creates. A follower sends it through `channel.Outbox`, `adapters.peers.WirePeers` and
   `handlers.controller_rpc` to `active.service.MetadataService`.
2. `active.term.Term.enqueue` batches commands that arrive together.
3. `metadata.state.State.decide` decides each command on a draft, and the invariants are checked.
4. One PUT If-Match of `meta/head` commits the batch. After an unknown outcome the head is read back; the outcome is
   never guessed.
5. `State.replay` applies the records, and subscribers are notified. Followers long-poll (TailMetadata), or read the
   bucket while the controller is silent. The caller continues when its own image has the commit.

A broker cannot detect that its image is stale. So retention, the log cleaner, the start of a share group, and changes
that are computed from current values first submit `metadata.commands.CATCH_UP`, which changes nothing.

`election` replaces a failed controller, `log` loads and snapshots the metadata, `balancing` moves partitions, `startup`
has the checks before the first command, `ownership` keeps out the processes of other deployments,
`clock` keeps the time for deletions, `heartbeat` reports liveness, and `broker_rpc` calls other brokers.
"""
