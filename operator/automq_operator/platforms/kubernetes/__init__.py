"""Reconciles clusters on Kubernetes: observes the API server and the brokers, and runs the brokers as pods.

`run` waits for the Lease and starts the watches. Each change wakes a worker (`workers`, `reconcilers`): one
`reconciler` for each AutoMQCluster, and one of `entities` for each cluster's topics, users or links. A reconcile of a
cluster (`platform`) has these stages:

1. `observe.api.snapshot` reads the objects that `observe.api.informers` caches.
2. `observe.desired_state` builds the desired cluster from `spec`. `manifests` renders it (a pure function), and
   `manifests.drift` compares the result with the existing objects.
3. `observe.world` determines which brokers are alive, and the planners make a plan under `policy`.
4. `act.steps` carries out the plan. Each delete has a uid precondition, and each patch tests the observed state.

A broker pod's ordinal is its node id. `status_fallback` keeps failovers going while the status cannot be written. `api`
has the network clients.
"""
