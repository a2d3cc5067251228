"""The rules of cluster links that need no I/O. `linking` runs them, and `metadata.links` has the stored state."""
