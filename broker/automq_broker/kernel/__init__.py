"""Basic types and utilities that every other broker package may import. Nothing here does I/O.

`ids` has the identifier types and `errors` the error classes. `state_machine`, `timers` and `incremental_scan` support
the coordinator state machines. `steps` makes long computations interruptible.
The other modules are small independent helpers.
"""
