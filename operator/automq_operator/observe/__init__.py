"""Observes the current state of a cluster through the Kubernetes API and the brokers, for the operator's decisions.

The result is a `World`. Anything that cannot be observed is marked unknown, never guessed.

`api` keeps a snapshot of the Kubernetes objects. `desired_state` derives the input of the manifests from it, and
`drift` lists the objects that differ. `world` combines the facts from `pods`, `stateful_sets`, `nodes`, `volumes`,
`brokers`, `listeners` and `secrets`. `zone_traffic` turns the zone map into a dynamic config.
`pools` determines when the second pool starts, and keeps a pool that is still needed.
`table_worker` covers the worker of spec.tables, `deletion` a cluster that is being deleted, and `relevance` filters watch
events. `failover_readiness` checks in the background whether each broker could fail over unattended.
"""
