"""The Kafka socket server: listeners, connections, request framing, limits and TLS. It knows nothing about topics.

`server` binds the listeners of `config`, and `acceptor` turns accepted sockets into connections, after a handshake in
`tls` if the listener needs one. Each `connection` passes its requests to the handlers in arrival order and sends the
responses in request order. `limits` bounds the memory and event loop time that clients can take, and enforces quotas.
`metrics` is the interface through which the server reports its counters.

`http` serves the admin port and the schema registry with the same sockets and TLS.
"""
