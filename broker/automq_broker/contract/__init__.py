"""The admin API models, metric names and file formats that the operator, charts and dashboards rely on.

It imports no other broker package.

- `admin`: the models and calls of the admin API; `readiness`: the texts of /readyz.
- `metrics` and `histogram`: metric names and value types.
- `durability`: the values, configs and feature of durability per topic.
- `environment`, `dynamic_configs` and `config_rows`: how settings are named, changed and shown.
- `adopt`: the exit codes and report of `automq adopt`; `local`: the files of `automq up`.
- `pod_volume`: the file that tells a pod which Kubernetes volume holds its WAL.
- `takeover`: the key by which a takeover names the surviving broker that runs it.
- `relay`: the settings, ports, key prefix and metrics of `automq relay`.
- `tables`: the topic configs, status reports, port and metrics of `automq tables run`.
- `capacity`: measured CPU cost per batch and per byte, used by `cost` and for the operator's CPU request.
- `zones`: the syntax of the zone hint in `client.id` and of the map from CIDR ranges to zones.
- `durability_report`: a topic's durability in DescribeConfigs, and the sentences that describe it.
- `user_names`: mistakes in a user's name that the commands, the console and the operator report.
- `terminal`: escaping of users' text for terminals, and quoting for the shell commands that messages suggest.
- `lazy_command`: a subcommand of `automq` that is listed without being imported.
- `http_hosts` and `private_files`: the Host headers that a port without a login accepts, and the modes of new data.
- `mounts`, `stop_signals` and `text`: file system, signal and text-encoding rules that broker and operator share.
"""
