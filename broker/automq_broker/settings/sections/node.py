"""Settings for the broker's identity, data directory, admin listener, logging, TLS and starting after a lost WAL."""

from typing import Literal

from automq_broker.settings.schema.fields import INT_MAX, Group, Update, boolean, integer, names, secret, text

LogLevel = Literal["debug", "info", "warning", "error"]
StoreType = Literal["PEM", "PKCS12", "JKS"]


class NodeSettings(Group):
    """Broker identity, data directory, admin listener and logging settings."""

    node_id: int = integer(
        "node.id",
        1,
        low=0,
        synonyms=("broker.id",),
        meaning="The id of this broker. It is permanently tied to the broker's WAL.",
        why="The default suits a standalone broker. Give each broker of a cluster its own id.",
    )
    cluster_id: str | None = text(
        "automq.cluster.id",
        None,
        meaning=(
            "Id of the cluster that the bucket must hold. The broker refuses to start if the bucket is empty or "
            "holds another cluster. With it, a broker with another secret takes over a stopped cluster."
        ),
        why="If unset, a broker with a new WAL joins the cluster in the bucket, or creates one in an empty bucket.",
    )
    broker_rack: str | None = text(
        "broker.rack",
        None,
        meaning=(
            "The zone in which this broker runs. Consumers with the same client.rack are preferred for its partitions, "
            "and brokers of other zones as its follower."
        ),
        why="If unset, the broker advertises no zone.",
    )
    data_dir: str = text(
        "automq.data.dir",
        "data",
        meaning=(
            "Directory for the bucket and the WAL, unless s3.data.buckets and s3.wal.path are set. A follower also "
            "keeps up to 4.5 GiB of encrypted temporary files there, while its leaders cannot upload."
        ),
        why="The default is ./data, so that the broker starts without any configuration.",
    )
    admin_listener: str = text(
        "admin.listener",
        "127.0.0.1:9644",
        meaning=(
            "host:port of the admin listener, which serves /healthz, /readyz, /metrics, /status and the admin "
            "API /v1. Empty disables it."
        ),
        why="The default is loopback only, because everything except /v1 is served without a token.",
    )
    admin_security_protocol: Literal["PLAINTEXT", "SSL"] = text(
        "admin.listener.security.protocol",
        "PLAINTEXT",
        choices=("PLAINTEXT", "SSL"),
        meaning=(
            "Security protocol of the admin listener. SSL uses the files in `listener.name.admin.ssl.*` or `ssl.*`. "
            "A listener on all interfaces still accepts plaintext on loopback, unless it asks for client certificates."
        ),
        why="PLAINTEXT suits loopback. Use SSL if the admin token crosses a network.",
    )
    admin_token_file: str | None = text(
        "automq.admin.token.file",
        None,
        meaning=(
            "File with the bearer token for the admin API /v1. It is read on each request, so the token can be rotated."
        ),
        why=(
            "If unset, /v1 is read-only and open to any client that can reach the admin listener. A single broker then "
            "accepts changes of links with the file link.token, which `automq link` creates in its data directory."
        ),
    )
    link_login_dir: str | None = text(
        "automq.link.login.dir",
        None,
        meaning=(
            "Directory with the logins to the source clusters of links. The login NAME is the file NAME.properties or "
            "NAME/client.properties. Changed files take effect without a restart."
        ),
        why="If unset, the directory of automq.admin.token.file is used.",
    )
    link_iam_hosts: tuple[str, ...] = names(
        "automq.link.iam.hosts",
        (),
        meaning=(
            "Host names, besides those of Amazon MSK, to which a link may send a token that is signed with the "
            "broker's AWS identity. A name may contain *, as in *.kafka.example.com."
        ),
        why="Whoever receives a token can use it for 15 minutes at every MSK cluster that the identity may reach.",
    )
    cost_prices_file: str | None = text(
        "automq.cost.prices.file",
        None,
        meaning=(
            "TOML file with your prices and instance types for /v1/cost (see `automq cost --print-prices`). It "
            "is read on each request."
        ),
        why="If unset, AWS list prices for us-east-1 are used.",
    )
    console_mode: Literal["auto", "login", "off"] = text(
        "automq.console.mode",
        "auto",
        choices=("auto", "login", "off"),
        meaning=(
            "Access to the web console on the admin listener. `login` always requires sign-in and accepts "
            "passwords from other machines. `off` disables the console."
        ),
        why=(
            "With `auto`, no sign-in is needed if admin.listener is on loopback and no listener requires "
            "authentication."
        ),
    )
    has_user_metrics: bool = boolean(
        "automq.metrics.by.user",
        False,
        meaning="Whether /metrics has the series by user, although the broker has an admin token and ACLs or SASL.",
        why="Off by default, because /metrics needs no token.",
    )
    cordoned_log_dirs: tuple[str, ...] = names(
        "cordoned.log.dirs",
        (),
        update=Update.PER_BROKER,
        meaning=(
            "Any non-empty value, usually *, cordons this broker so that it gets no new partitions. `automq "
            "cluster drain` sets it."
        ),
        why="By default the broker is not cordoned.",
    )
    log_level: LogLevel = text(
        "automq.log.level",
        "info",
        choices=("debug", "info", "warning", "error"),
        update=Update.CLUSTER_WIDE,
        meaning="Minimum severity of the messages that are logged.",
        why="The default logs starts, stops, failures and every automatic decision.",
    )
    log_format: Literal["text", "json"] = text(
        "automq.log.format",
        "text",
        choices=("text", "json"),
        meaning="Log format: one line per event, as key=value text or as JSON.",
        why="The default suits a terminal. The container images set json.",
    )
    slow_request_ms: int = integer(
        "automq.slow.request.ms",
        1000,
        low=0,
        high=INT_MAX,
        unit="ms",
        meaning=(
            "Requests that take longer than this are logged, except those that wait by design (Fetch, JoinGroup, "
            "SyncGroup). 0 disables this."
        ),
        why="The default is far above the write latency of any cloud disk.",
    )


class TlsSettings(Group):
    """TLS settings (override for one listener with the prefix `listener.name.<name>.`)."""

    keystore_type: StoreType = text(
        "ssl.keystore.type",
        "PEM",
        choices=("PEM", "PKCS12", "JKS"),
        is_any_case=True,
        meaning=(
            "Format of ssl.keystore.location. The broker detects the format from the file's content, regardless "
            "of this value."
        ),
        why="The default is PEM, which every certificate issuer supports.",
    )
    keystore_location: str | None = text(
        "ssl.keystore.location",
        None,
        meaning=(
            "File with one private key and its certificate chain. The broker reloads it for new connections when "
            "it changes."
        ),
        why="Required only for TLS listeners.",
    )
    keystore_password: str | None = secret(
        "ssl.keystore.password", meaning="Password of a PKCS12 or JKS key store.", why="Not needed for PEM."
    )
    keystore_key: str | None = secret(
        "ssl.keystore.key",
        meaning="The private key in PEM format, as an alternative to ssl.keystore.location.",
        why="Prefer a file, which can be replaced without a restart.",
    )
    keystore_certificate_chain: str | None = secret(
        "ssl.keystore.certificate.chain",
        meaning="The certificate chain in PEM format, as an alternative to ssl.keystore.location.",
        why="Prefer a file, which can be replaced without a restart.",
    )
    key_password: str | None = secret(
        "ssl.key.password",
        meaning="Password of an encrypted private key in PEM or JKS format. A PKCS12 key uses the store's password.",
        why="If unset, a PEM key must be unencrypted, and a JKS key uses the store's password.",
    )
    truststore_type: StoreType = text(
        "ssl.truststore.type",
        "PEM",
        choices=("PEM", "PKCS12", "JKS"),
        is_any_case=True,
        meaning=(
            "Format of ssl.truststore.location. The broker detects the format from the file's content, "
            "regardless of this value."
        ),
        why="The default is PEM, which every certificate issuer supports.",
    )
    truststore_location: str | None = text(
        "ssl.truststore.location",
        None,
        meaning=(
            "File with the CA certificates that verify clients and other brokers. The broker reloads it when it "
            "changes."
        ),
        why="Required with ssl.client.auth, and if the system does not trust the other brokers' CA.",
    )
    truststore_password: str | None = secret(
        "ssl.truststore.password",
        meaning="Password of a PKCS12 or JKS trust store.",
        why="Not needed for PEM. Without it, a JKS file is read without its integrity check.",
    )
    truststore_certificates: str | None = secret(
        "ssl.truststore.certificates",
        meaning="The CA certificates in PEM format, as an alternative to ssl.truststore.location.",
        why="Prefer a file, which can be replaced without a restart.",
    )
    client_auth: Literal["required", "requested", "none"] = text(
        "ssl.client.auth",
        "none",
        choices=("required", "requested", "none"),
        meaning=(
            "Whether a client certificate is required, optional (requested) or not used. Its distinguished name "
            "becomes the client's principal."
        ),
        why="By default, TLS only encrypts the connection.",
    )
    enabled_protocols: tuple[str, ...] = names(
        "ssl.enabled.protocols",
        ("TLSv1.2", "TLSv1.3"),
        choices=("TLSv1.2", "TLSv1.3"),
        obsolete=("TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"),
        meaning="The TLS versions that clients may use. Older versions in the list are ignored with a warning.",
        why="Versions before TLS 1.2 are insecure.",
    )
    cipher_suites: tuple[str, ...] = names(
        "ssl.cipher.suites",
        (),
        meaning=(
            "TLS 1.2 cipher suites, by their Java or OpenSSL names. The TLS 1.3 suites are fixed, and a list of "
            "only TLS 1.3 suites disables TLS 1.2."
        ),
        why="If empty, OpenSSL's defaults apply.",
    )
    principal_mapping_rules: str = text(
        "ssl.principal.mapping.rules",
        "DEFAULT",
        meaning=(
            "Comma-separated rules (RULE:pattern/replacement/[LU]) that map a certificate's distinguished name "
            "to a principal. With an authorizer, a client whose name matches no rule is disconnected."
        ),
        why="DEFAULT uses the whole distinguished name.",
    )


class RecoverySettings(Group):
    """Data loss recovery settings."""

    accept_wal_loss: bool = boolean(
        "automq.accept.wal.loss",
        False,
        meaning="Start even if the broker's registered WAL is lost. The broker reports what was lost with it.",
        why="Off by default, so that a lost disk is never overlooked.",
    )
