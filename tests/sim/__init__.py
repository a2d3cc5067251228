"""The deterministic simulator: runs the real engine on virtual time with fake, faulty storage, and checks invariants.

`options` expands a seed into settings, `run` plays one seed, and `report` prints the result. `world` and `environment`
provide the hosts, the processes and the event loop. `faults` injects faults, `workload` has the clients, and `checks`
has the invariants.

`cluster` extends this to several brokers, with volumes, a network and the real operator. `transactions`, `groups`
and `copies` run their own workloads on that cluster.
"""
