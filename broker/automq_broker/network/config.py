"""The Kafka socket server's listener and limit configuration, and the per-connection status that it reports."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

KIB, MIB = 1 << 10, 1 << 20

PRODUCE, FETCH, JOIN_GROUP, SYNC_GROUP, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 1, 11, 14, 17, 18, 36
SHARE_FETCH, SHARE_ACKNOWLEDGE = 78, 79
_OFFSET_COMMIT, _ADD_PARTITIONS_TO_TXN, _TXN_OFFSET_COMMIT = 8, 24, 28
_HEARTBEATS = (12, 68, 76, 88)
_MEMBERSHIP = (JOIN_GROUP, SYNC_GROUP, _OFFSET_COMMIT, _TXN_OFFSET_COMMIT, *_HEARTBEATS)
"""The requests that keep a member in its group. A heartbeat waits behind a commit on the same connection."""
_METADATA, _DESCRIBE_CONFIGS, _DESCRIBE_LOG_DIRS, _DESCRIBE_TOPIC_PARTITIONS = 3, 32, 35, 75
_LARGE_READS = (_METADATA, _DESCRIBE_CONFIGS, _DESCRIBE_LOG_DIRS, _DESCRIBE_TOPIC_PARTITIONS)
"""The requests that may describe all topics. If they outlived a client's timeout, its retries would queue behind them."""


class TlsContext(Protocol):
    """The interface that provides the TLS context for each new connection, so that changed certificates need no restart."""

    def __call__(self) -> ssl.SSLContext:
        """Return the current context."""

    def reload_if_changed(self) -> bool:
        """Reload the context if its files have changed.

        This is called before each handshake, and every `Limits.certificates_s` so that invalid files are logged early.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """The name, bind address, TLS and authentication options of one Kafka listener.

    An empty host means all interfaces, and port 0 lets the system choose.
    """

    name: str
    host: str
    port: int
    tls: TlsContext | None = None
    allows_plaintext: bool = False
    """Whether a listener with `tls` also accepts connections without it."""

    allows_plaintext_on_loopback: bool = False
    """The same for connections to a loopback address alone. Only HTTP listeners support it."""

    must_log_in: bool = False
    """Whether clients must authenticate with a request, even if they present a certificate."""

    principal_of: Callable[[str], str | None] = str
    """Maps a certificate's distinguished name to a principal name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BoundListener:
    """A listener with the port that it is actually bound to."""

    name: str
    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The socket server's limits on request sizes, memory use, connection counts and timeouts.

    They cover everything that a client can make grow. Sizes are in bytes and times in seconds.
    """

    frame_max: int = 100 * MIB
    frame_before_authentication_max: int = 512 * KIB
    in_flight_bytes: int = 64 * MIB
    """Request memory of all connections. It is reserved before a request is read and released with its response."""

    in_flight_requests: int = 64
    """The most requests per connection that await a response."""

    unsent_bytes: int = 8 * MIB
    """The unsent response bytes of a connection above which its next requests are not read."""

    answer_bytes: int = 64 * MIB
    """Memory for all responses that are being built or are unread; see `network.limits.response_memory`."""

    connections: int = 10_000
    connections_per_ip: int = 2**31 - 1
    ip_overrides: dict[str, int] = field(default_factory=dict)
    idle_s: float = 600.0
    handshake_s: float = 10.0
    """The timeout for the TLS handshake and authentication together, without the time in the login queue."""

    frame_grace_s: float = 10.0
    receive_rate_min: int = 16 * KIB
    """The minimum average rate in bytes per second at which a request must arrive after the grace period; 0 for none."""

    starved_s: float = 30.0
    """How long a connection may wait for memory before it can be evicted. Clients have given up on the request by then."""

    closing_s: float = 10.0
    """How long a client may take to read its last responses after the broker has closed the connection."""

    certificates_s: float = 10.0
    """The interval at which TLS files are checked for changes."""

    backlog: int = 1024
    send_buffer: int = -1
    receive_buffer: int = -1
    slow_request_s: float = 1.0
    """The latency above which a request is logged as slow; 0 disables the log."""

    one_at_a_time: frozenset[int] = frozenset({FETCH, SHARE_FETCH})
    """The APIs of which a connection may have only one request in flight.

    Their responses are large, and this bounds memory to one response per connection, as in Kafka, which processes one
    request per connection at a time.
    """

    before_authentication: frozenset[int] = frozenset({SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE})
    """The APIs that an unauthenticated connection may call. Any other API closes the connection."""

    waiting: frozenset[int] = frozenset({FETCH, SHARE_FETCH, JOIN_GROUP, SYNC_GROUP})
    """The APIs that wait by design, such as long polls.

    They are never logged as slow, and are abandoned first at shutdown.
    """

    urgent: frozenset[int] = frozenset(
        {PRODUCE, _ADD_PARTITIONS_TO_TXN, FETCH, SHARE_FETCH, SHARE_ACKNOWLEDGE, *_MEMBERSHIP}
    )
    """The APIs whose large requests go before other long work; see `concurrency.time_slicer`.

    A connection that has used one of them skips the queue of long jobs with its other requests too, because its records and
    heartbeats wait behind those.
    """

    cancelled_when_lost: frozenset[int] = frozenset({FETCH, SHARE_FETCH, SASL_AUTHENTICATE, *_LARGE_READS})
    """The APIs whose handlers are cancelled when the client disconnects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionRow:
    """One client connection's identity, age and traffic counters, as the broker's /status page shows them.

    Ages are in seconds.
    """

    id: int
    listener: str
    peer: str
    principal: str
    client_id: str
    software: str
    age_s: float
    idle_s: float
    requests: int
    bytes_in: int
    bytes_out: int
    in_flight: int
    unsent_bytes: int
    blocked: tuple[str, ...]
