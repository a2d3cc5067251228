"""TLS for listeners and for the broker's own connections: certificates, handshakes and encrypted transports.

`context` builds OpenSSL contexts from Kafka's `ssl.*` settings and reloads them when files change; `tls_formats` and
`expiry` read the formats for it. `handshake` runs handshakes on the threads of `handshake_thread`, off the event loop,
and `transport` then encrypts the connection. `principal` derives a principal from a client certificate.
"""
