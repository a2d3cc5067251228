"""Settings for running several brokers: the inter-broker listener, heartbeats, zones and read replicas."""

from automq_broker.contract.zones import ZONE_MAP_CONFIG, ZoneMap, parse_zone_map
from automq_broker.kernel.errors import Refused
from automq_broker.settings.schema.fields import INT_MAX, Group, Update, boolean, integer, long, text


class ClusterSettings(Group):
    """Multi-broker cluster settings.

    Brokers that share a bucket form one cluster if each has an inter-broker listener.
    """

    inter_broker_listener_name: str | None = text(
        "inter.broker.listener.name",
        None,
        meaning="Name of the listener for traffic between the cluster's brokers. Clients cannot use it.",
        why=(
            "Unset by default, because a standalone broker needs none. Takes effect with "
            "automq.inter.broker.secret.file."
        ),
    )
    inter_broker_secret_file: str | None = text(
        "automq.inter.broker.secret.file",
        None,
        meaning=(
            "File with the secret (at least 16 bytes) with which the cluster's brokers authenticate each other. "
            "The secret is never sent or logged. The file is read for each new connection. During a rotation, "
            "the secret in `<file>.previous` is also accepted."
        ),
        why="If unset, the broker runs standalone. A file keeps the secret out of the process's environment.",
    )
    allows_plaintext: bool = boolean(
        "automq.tls.allow.plaintext",
        False,
        meaning=(
            "Whether the inter-broker and admin listeners also accept plaintext although they use SSL, and the broker "
            "connects in plaintext to brokers that have no TLS. Set it only while a running cluster changes to or "
            "from TLS."
        ),
        why="While it is true, anyone on the network can make brokers fall back to plaintext.",
    )
    heartbeat_interval_ms: int = integer(
        "broker.heartbeat.interval.ms",
        2000,
        low=1,
        high=INT_MAX,
        unit="ms",
        meaning=(
            "Interval at which a broker sends a heartbeat with its load to the controller. The broker sends at "
            "least two per broker.session.timeout.ms (its own and the controller's), and at least one every 4.5 "
            "s."
        ),
        why="The default is the same as in Kafka.",
    )
    session_timeout_ms: int = integer(
        "broker.session.timeout.ms",
        9000,
        low=1000,
        high=INT_MAX,
        unit="ms",
        meaning=(
            "Time without a heartbeat after which a broker is fenced until its next heartbeat. It is also how "
            "long a controller may be unresponsive before another broker tries to replace it. If the "
            "controller's own value is higher, that applies, up to 90 s. Lower values detect failures sooner but "
            "also react to brief pauses."
        ),
        why="The default is the same as in Kafka. This timeout affects only failure detection, never who may write.",
    )
    takeover_enable: bool = boolean(
        "automq.takeover.enable",
        True,
        meaning=(
            "Whether the controller has a surviving broker take over a fenced broker whose WAL is in a bucket, and "
            "has a follower take over a fenced broker's copied partitions. If false, that is left to the operator, "
            "`automq adopt` or `automq cluster accept-wal-loss`."
        ),
        why="The partitions of a failed broker would otherwise stay offline until someone acts.",
    )
    takeover_memory_size: int = long(
        "automq.takeover.memory.size",
        512 << 20,
        low=64 << 20,
        unit="bytes",
        meaning=(
            "Memory limit of the child process in which this broker takes over another broker's WAL. A child that "
            "exceeds it, or would fill the container, is ended, and another broker or the operator continues."
        ),
        why="The default fits beside a broker with 2 GiB. The child also holds a copy of the cluster's metadata.",
    )
    zone_cidr_blocks: str | None = text(
        ZONE_MAP_CONFIG,
        None,
        update=Update.CLUSTER_WIDE,
        meaning=(
            "The zones of client addresses, as `zone@range,range<>zone@range` with IPv4 or IPv6 CIDR ranges, in at most "
            "32767 bytes. Zones have the names used in broker.rack, and ranges of different zones must not overlap. "
            "A client's client.rack, and `automq_az=` in its client.id, take precedence."
        ),
        why="If unset, brokers know only the zones that clients name.",
    )
    read_replica_min_lag_bytes: int | None = long(
        "automq.read.replica.min.lag.bytes",
        None,
        low=1,
        unit="bytes",
        meaning=(
            "A consumer with client.rack that is at least this far behind the end of the data in the bucket "
            "reads from a broker in its own rack."
        ),
        why="If unset, all consumers read from the leader, and client-side assignors see only the leader's rack.",
    )

    @property
    def zone_map(self) -> ZoneMap:
        """The parsed automq.zone.cidr.blocks. Raises Refused."""
        try:
            return parse_zone_map(self.zone_cidr_blocks or "")
        except ValueError as error:
            raise Refused(f"{ZONE_MAP_CONFIG}: {error}") from error
