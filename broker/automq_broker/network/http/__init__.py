"""Serves HTTP with aiohttp, for the admin port and the schema registry.

`connections` accepts sockets and limits their number and idle time. `server` passes each request to a handler, and limits
the size and time of its body and its response. Importing aiohttp takes 0.1 s and 11 MiB, so only a process that
listens for HTTP imports this package.
"""
