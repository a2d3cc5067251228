"""The table worker's processes: one supervisor, and the table processes that it starts.

The supervisor imports neither pyarrow nor pyiceberg.

- `supervisor` finds the enabled topics and assigns them to `process`es. `monitor` measures lag and `retention`, and
  publishes reports. `samples` has the metrics, and `status` reads the reports back.
- `child` is the main module of a table process. It runs one `task` per table, each in a thread with its own `reader`.
- `quarantine` finds the records that crash a decoder, by decoding them in a `probe` process.
- `cluster` has the admin requests, and `messages` what the processes send to each other.
"""
