"""The deterministic simulator: runs the real engine on virtual time with fake, faulty storage, and checks invariants.

`options` expands a seed into settings, `run` plays one seed, and `report` prints the result. `world` and `environment`
provide the hosts, the processes and the event loop. `faults` injects faults, `workload` has the clients, and `checks`
has the invariants.

`cluster` extends this to several brokers, with volumes, a network and the real operator. `transactions`, `groups`
and `copies` run their own workloads on that cluster.

The faults are:

- Bucket: errors and timeouts with and without effect, truncated and corrupted responses, failed copies, outages for one
  broker or all, unreadable objects, and in a quarter of the seeds objects that are lost for good.
- Disk: slow, full, write errors, and torn writes whenever a process dies.
- Volume: detached under load, lost with its machine, empty, restored from a snapshot, or rolled back.
- Process: killed at any effect or time, frozen, shut down and restarted. In every seed with disks, a live broker is
  taken over, and acknowledges to the clients on its side until a forced detach fails its device.
- Controller: killed, cut off, two at a time, and messages that arrive after their sender's epoch has ended.
- Network: cuts, also one way, loss, resets, duplicates and delays.
- Moves: requested constantly, with drains and an aggressive balancer.
- Clock: jumps and skew. From seed 2000 on, also steps of hours to years (`clock_steps`).

A quarter of the multi-broker seeds have WALs in the bucket. Even seeds create topics with the default replicas, and odd
seeds with one. From seed 1000 on, every third seed evicts producers constantly (`forgetting`).
"""
