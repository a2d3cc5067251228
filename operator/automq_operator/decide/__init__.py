"""Pure functions that decide the operator's next actions from the observed state of a cluster and the time.

These planners take a `World` and return a `Plan`.

They use no clock, Kubernetes API, process or broker internals. A plan has steps, deferrals (what is not done, and why)
and the state to persist. The same world and time always give the same plan, and a cluster in its desired state gives no
steps. A plan depends on earlier plans only through the world, so a new operator continues where the last one stopped.

`plan` runs the planners by priority: `failover`, `scaling.drain`, `rollout`, then `scaling.autoscaler`. `rollout` also
has the restart policy that failover shares. `resources` plans Kubernetes objects and the cluster's deletion.
"""
