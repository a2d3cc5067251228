"""The row `interfaces`: every command, admin route, registry route and console call on a small and a large cluster.

The large cluster has eight times as much of everything (`site.SMALL`). `entries` says what is called, and whether its
job grows with the cluster. `--parts` selects among the parts of that table.

- A command runs in a fork of a process that has imported the product, so its figures leave out the interpreter's start.
- The broker's CPU time includes its child processes, and lasts until the broker is idle again.
- Memory is the growth of the peak resident memory during the entry.
- An entry that changes nothing runs up to three times, and the cheapest run counts. Any other runs once.
- An entry grows too fast if its CPU time grows twice as much as its job, and by more than the noise.

`scaling` has the rows `full_trash` and `damaged_objects`, which vary one thing each.
"""
