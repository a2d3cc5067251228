"""Benchmarks of the table worker: `make bench-tables`. docs/reference/table-benchmarks.md describes the method."""
