"""Controls cluster links: which topics they copy, their cut-overs, and the admin API's calls about them.

`link.replication` copies the records at each leader. This package only changes metadata rows, which the leaders follow.

- `loop` runs at the active controller. It links new topics and copies configs (`topic_sync`), copies ACLs (`acl_sync`),
  stores the source's ends and gaps (`last_known`, `source_gaps`), and finishes cut-overs (`cutover`, `fence`). Each step
  follows from the metadata, so a new controller continues.
- `service` answers the admin API at any broker, with `monitor`, `health` and `views` (status), `definitions` (create,
  change, delete), `promotion` (promote, failover, reverse), `changes` (the other actions), `verify`, and `check` with
  `check_access`, `check_groups` and `findings`.
- `guarantees` and `readers` keep a promotion from ending a topic's guarantees or losing a group's offsets.
- `discovery`, `configs` and `comparison` are pure rules that these share.
"""
