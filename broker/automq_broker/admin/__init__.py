"""The broker's admin HTTP server: health, readiness, metrics, status and the cluster API under /v1.

- `server` routes the requests, and `http` has their types. `pages` has /healthz, /readyz, /metrics and /status, and
  `broker_status` decides their content.
- `api` routes /v1 and checks the `token`. `cluster_views`, `table_views` and `cost` serve reads; `cluster_actions`,
  `topic_actions` and `user_actions` submit commands to the controller. `openapi` describes the API.
- The `*_samples` modules and `request_meters` produce the metrics of `contract.metrics`, and `exposition` renders them
  for Prometheus. `usage` counts traffic in the tables of `usage_counts`, and `cost_metrics` exports the cost report.
- `utilisation` reads `admin.loop_lag`, the network's fair scheduler and the CPU limit, and `cluster.utilisation` turns the
  waiting times into the processing utilisation. The operator makes rates of these counters for its autoscaler.

Everything except /v1 responds without a token, so the server listens on loopback by default.
"""
