"""Builds the ConfigMaps that hold the brokers' configuration files.

Each has a shared part, whose digest names the ConfigMap, and a few lines for each broker.

The shared part of a ConfigMap never changes, so a broker that restarts during a rollout finds the settings that it had.
The cluster id is among each broker's own lines, and the number of brokers has its own file, so both can change without a
restart. A ConfigMap holds at most 1 MiB; the files of hundreds of brokers with many settings are spread over several.
"""

import hashlib
from collections.abc import Iterable
from typing import Final

from automq_broker.contract import desired_brokers
from automq_broker.contract.durability import WAL_SETTING, Durability

from automq_operator import names, shutdown_timeout
from automq_operator.manifests import relay, schema_registry
from automq_operator.manifests.cluster import Cluster, Manifest, filled
from automq_operator.names import InternalTls
from automq_operator.quantity import size_bytes
from automq_operator.spec import REPLICAS_MAX, Listener

INTERNAL: Final = "INTERNAL"
ADVERTISED: Final = "advertised.listeners"
CLUSTER_ID: Final = "automq.cluster.id"
_ALLOW_PLAINTEXT: Final = "automq.tls.allow.plaintext"
_MECHANISMS: Final = {
    "ScramSha512": "SCRAM-SHA-512",
    "ScramSha256": "SCRAM-SHA-256",
    "Plain": "PLAIN",
    "OAuth": "OAUTHBEARER",
    "ServiceAccount": "OAUTHBEARER",
}
_GUARDS: Final = ("ssl.", "sasl.", "automq.sasl.", "authorizer.", "super.users", "allow.everyone.")
"""The prefixes of the settings that control authentication and authorization on all listeners."""
_GIB: Final = 1 << 30
_MIB: Final = 1 << 20
_DIVISORS: Final = {"s3.wal.cache.size": 4, "s3.block.cache.size": 8}
_SMALL_POD_DIVISORS: Final = {
    "s3.wal.cache.size": 10,
    "s3.block.cache.size": 16,
    "automq.upload.memory.size": 8,
    "log.cleaner.dedupe.buffer.size": 32,
}
_DUAL_STACK_ADMIN: Final = f":{names.ADMIN_PORT}"
"""An empty host means IPv4 and IPv6 to the brokers of every release. Giving it to IPv4 clusters would roll them."""
_SPOT_SHUTDOWN_MS: Final = 12_000
"""The shutdown timeout on Azure and Google Cloud, where a pod on a Spot node may have only 15 s."""
_LINES: Final = 700
"""The most bytes that a broker's own lines take, with a few listeners."""


def common(cluster: Cluster) -> str:
    """Return the part of the config file that all brokers share."""
    return cluster.configuration or _static(cluster)


def kept(cluster: Cluster, used: Iterable[str]) -> str:
    """Return the shared config for pods: the spec's, or a version in use that differs only by also having dynamic settings.

    Such versions come from operators that treated fewer settings as dynamic. A setting that the spec has dropped must
    leave the file, or it would apply again once it is unset at run time.
    """
    versions, static = list(used), _static(cluster)
    if static in versions:
        return static
    return next((each for each in versions if _is_same(cluster, each, static)), static)


def _is_same(cluster: Cluster, version: str, static: str) -> bool:
    names_of = {line: line.partition("=")[0] for line in version.splitlines(keepends=True)}
    dynamic = {name for name in names_of.values() if name in cluster.installation.dynamic_configs}
    rest = "".join(line for line, name in names_of.items() if name not in dynamic)
    return rest == static and dynamic <= cluster.spec.brokers.config.keys()


def dynamic(cluster: Cluster) -> dict[str, str]:
    """Return the settings that are sent to running brokers, by name."""
    given = sorted(cluster.spec.brokers.config.items())
    return {name: value for name, value in given if name in cluster.installation.dynamic_configs}


def _static(cluster: Cluster) -> str:
    spec = cluster.spec
    given = {
        "listeners": ",".join(f"{name}://:{port}" for name, port in _listeners(cluster)),
        "listener.security.protocol.map": ",".join(
            (
                f"{INTERNAL}:{'PLAINTEXT' if cluster.internal_tls is InternalTls.OFF else 'SSL'}",
                *(f"{each.name.upper()}:{protocol(each)}" for each in spec.listeners),
            )
        ),
        "inter.broker.listener.name": INTERNAL,
        "automq.inter.broker.secret.file": f"{names.SECRETS_DIR}/{names.SECRET_KEY}",
        "admin.listener": _DUAL_STACK_ADMIN if cluster.is_ipv6 else f"0.0.0.0:{names.ADMIN_PORT}",
        "automq.admin.token.file": f"{names.SECRETS_DIR}/{names.TOKEN_KEY}",
        "automq.data.dir": names.DATA_DIR,
        "s3.data.buckets": cluster.bucket,
        **({} if spec.storage.s3 else {shutdown_timeout.SETTING: _SPOT_SHUTDOWN_MS}),
        **_wal(cluster),
        **_memory(cluster),
        **_tls(cluster),
        **_access(cluster),
        **_oauth(cluster),
        **_service_accounts(cluster),
        **relay.settings(cluster),
        **schema_registry.settings(cluster),
    }
    # SAFETY: only the TLS stage may allow plaintext. The CRD refuses the setting, but not in a resource that has it already.
    own = {
        name: value
        for name, value in sorted(spec.brokers.config.items())
        if name not in cluster.installation.dynamic_configs and name != _ALLOW_PLAINTEXT
    }
    return "".join(f"{key}={escaped(str(value))}\n" for key, value in (given | own | _internal_tls(cluster)).items())


def digest(text: str) -> str:
    """Return a short digest that names a configuration."""
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def config_maps(cluster: Cluster) -> list[Manifest]:
    """Return the ConfigMaps of the current configuration."""
    return of_nodes(cluster, common(cluster), cluster.node_ids(), cluster.config_parts)


def of_nodes(cluster: Cluster, text: str, node_ids: Iterable[int], parts: int = 1) -> list[Manifest]:
    """Return the ConfigMaps of one config version, with a file for each of these brokers whose addresses are known."""
    data: list[dict[str, str]] = [{} for _ in range(parts)]
    data[0][names.COMMON_KEY] = text
    data[0][desired_brokers.FILE_NAME] = f"{len(cluster.node_ids()) + cluster.replicas_of_other_pool}\n"
    for each in node_ids:
        lines = _node(cluster, each)
        if lines is not None:
            data[each % parts][names.config_file(each)] = text + lines
    return [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": cluster.metadata(names.config_map(cluster.name, digest(text), part)),
            "data": files,
        }
        for part, files in enumerate(data)
    ]


def parts_of(cluster: Cluster, mounted_by: Iterable[list[str]]) -> int:
    """Return the number of ConfigMaps: the present number while all brokers fit, else enough for the most brokers allowed.

    `mounted_by` has the ConfigMap names that each StatefulSet's pods mount. A different number would restart those
    pods.
    """
    text = common(cluster)
    name = names.config_map(cluster.name, digest(text))
    present = next((parts_in(each, name) for each in mounted_by if name in each), 0)
    size = len(text.encode()) + _LINES
    if present and -(-len(cluster.node_ids()) // present) * size < _MIB:
        return present
    return -(-REPLICAS_MAX * size // _MIB)


def parts_in(mounted: Iterable[str], name: str) -> int:
    """Count the ConfigMaps in `mounted` that belong to the config version whose first ConfigMap is `name`."""
    return sum(each == name or each.startswith(f"{name}-") for each in mounted)


def mounted(pod: Manifest) -> list[str]:
    """Names of the ConfigMaps that a pod with this spec reads."""
    volumes = pod.get("volumes") or ()
    sources = [*volumes, *(each for volume in volumes for each in (volume.get("projected") or {}).get("sources") or ())]
    # The user's volumes are included, and a StatefulSet may store volumes that would be invalid in a pod.
    return [str(name) for each in sources if (name := (each.get("configMap") or {}).get("name"))]


def ports_in(text: str) -> dict[str, int]:
    """Return the listener ports of a config version, by the listeners' names in the resource."""
    entries = settings_in(text).get("listeners", "").split(",")
    ports = {each.partition("://")[0].lower(): each.rpartition(":")[2] for each in entries}
    return {name: int(port) for name, port in ports.items() if port.isdecimal()}


def addresses_in(file: str) -> dict[str, str]:
    """Return the addresses that a broker's file advertises, as host:port by upper-case listener name."""
    entries = file.partition(f"\n{ADVERTISED}=")[2].partition("\n")[0].split(",")
    return {name: address for name, _, address in (each.partition("://") for each in entries if each)}


def has_wal_on_volume(text: str) -> bool:
    """Whether a config version is for brokers whose WAL is on a volume."""
    return settings_in(text).get("s3.wal.path", "").startswith(("file://", "block://"))


def has_ipv6_admin(text: str) -> bool:
    """Whether the admin listener of a version accepts IPv6 connections."""
    return settings_in(text).get("admin.listener") == _DUAL_STACK_ADMIN


def protection(text: str, listener: str) -> set[str]:
    """Return a config version's settings for this listener's encryption, authentication and authorization."""
    given = settings_in(text)
    protocols = given.get("listener.security.protocol.map", "").split(",")
    guards = (*_GUARDS, f"listener.name.{listener}.")
    found = {f"{name}={value}" for name, value in given.items() if name.startswith(guards)}
    return found | {each for each in protocols if each.startswith(f"{listener.upper()}:")}


def settings_in(text: str) -> dict[str, str]:
    """Return a config version's values by name, without unescaping them."""
    return {name: value for name, _, value in (line.partition("=") for line in text.split("\n"))}


def advertised(cluster: Cluster, listener: Listener, node_id: int) -> tuple[str, int] | None:
    """Return a broker's advertised host and port, or None until its Service has an address."""
    if listener.type == "Internal":
        return cluster.host(node_id), listener.port
    given, seen = listener.advertised, cluster.addresses.get((listener.name, node_id))
    if given.host_template is not None:
        host = filled(given.host_template, node_id, cluster.zone_of(node_id))
    elif seen is not None and seen[0]:
        host = seen[0]
    else:
        return None
    if listener.type == "TLSRoute":
        return host, given.port or names.GATEWAY_PORT
    if given.port_base is not None:
        return host, given.port_base + node_id
    if listener.type == "LoadBalancer":
        return host, listener.port
    return (host, seen[1]) if seen is not None and seen[1] else None


def host_and_port(host: str, port: int) -> str:
    """Format host:port, with brackets for an IPv6 address, which a load balancer may report."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def unknown_addresses(cluster: Cluster) -> list[str]:
    """Services that brokers wait for, since their addresses are not known yet."""
    return [
        names.broker_service(cluster.name, listener.name, node_id)
        for node_id in cluster.node_ids()
        for listener in cluster.spec.listeners
        if advertised(cluster, listener, node_id) is None
    ]


def _node(cluster: Cluster, node_id: int) -> str | None:
    addresses = [(each.name.upper(), advertised(cluster, each, node_id)) for each in cluster.spec.listeners]
    endpoints = [f"{INTERNAL}://{cluster.host(node_id)}:{names.INTERNAL_PORT}"]
    for name, address in addresses:
        if address is None:
            return None
        endpoints.append(f"{name}://{host_and_port(*address)}")
    zone = cluster.zone_of(node_id)
    rack = f"broker.rack={zone}\n" if zone else ""
    expected = f"{CLUSTER_ID}={escaped(cluster.cluster_id)}\n" if cluster.cluster_id else ""
    return f"node.id={node_id}\n{rack}{ADVERTISED}={','.join(endpoints)}\n{expected}"


def _listeners(cluster: Cluster) -> list[tuple[str, int]]:
    return [(INTERNAL, names.INTERNAL_PORT), *((each.name.upper(), each.port) for each in cluster.spec.listeners)]


def _wal(cluster: Cluster) -> dict[str, object]:
    """Return the WAL settings.

    A WAL on a volume measures its own capacity, as the file system's overhead is unknown here.
    """
    wal = cluster.spec.wal
    if not cluster.has_volumes:
        return {"s3.wal.path": cluster.wal_bucket, "s3.wal.capacity": size_bytes(wal.size)}
    disk: dict[str, object] = {"s3.wal.iops": wal.iops, "s3.wal.bandwidth": wal.throughput * _MIB}
    if cluster.has_regional_volumes:
        disk[WAL_SETTING] = Durability.REGIONAL
    if wal.volume_mode == "Block":
        return disk | {"s3.wal.path": f"block://{names.WAL_DEVICE}"}
    return disk | {
        "s3.wal.path": f"file://{names.WAL_DIR}/wal.bin",
        "s3.wal.capacity": -1,
    }


def _memory(cluster: Cluster) -> dict[str, object]:
    """Return the memory budgets: a quarter of the limit for the WAL cache, an eighth for the block cache; none without a
    limit.

    The rest is for the process (150 MiB under load), uploads (128), the log cleaner (120, and 128 for keys) and the
    cleaner of internal topics (75). Below 1 GiB these do not fit, so every budget shrinks.
    """
    limit = (cluster.spec.brokers.resources.get("limits") or {}).get("memory")
    if limit is None or (total := size_bytes(limit)) < _GIB // 2:
        return {}
    divisors = _SMALL_POD_DIVISORS if total < _GIB else _DIVISORS
    return {name: total // divisor // _MIB * _MIB for name, divisor in divisors.items()}


def _tls(cluster: Cluster) -> dict[str, object]:
    given: dict[str, object] = {}
    if cluster.tls_secret is not None:
        given["ssl.keystore.location"] = f"{names.TLS_DIR}/{names.TLS_KEY}"
    for listener in cluster.spec.listeners:
        if listener.client_authentication == "Tls":
            prefix = f"listener.name.{listener.name}.ssl"
            given[f"{prefix}.client.auth"] = "required"
            given[f"{prefix}.truststore.location"] = f"{names.TLS_DIR}/{names.CA_KEY}"
    return given


def _internal_tls(cluster: Cluster) -> dict[str, object]:
    """Return the TLS settings of the inter-broker listener and the admin port.

    They override `brokers.config`, whose ssl.* settings are meant for clients. TLS 1.3 is not affected by
    ssl.cipher.suites.
    """
    if cluster.internal_tls is InternalTls.OFF:
        return {}
    own = {
        "keystore.location": f"{names.SECRETS_DIR}/{names.TLS_KEY}",
        "truststore.location": f"{names.SECRETS_DIR}/{names.CA_KEY}",
        "client.auth": "none",
        "enabled.protocols": "TLSv1.3",
    }
    return {
        "admin.listener.security.protocol": "SSL",
        **{f"listener.name.{name}.ssl.{key}": each for name in ("internal", "admin") for key, each in own.items()},
        **({_ALLOW_PLAINTEXT: "true"} if cluster.internal_tls is InternalTls.OPTIONAL else {}),
    }


def protocol(listener: Listener) -> str:
    """Return the listener's security.protocol."""
    transport = "SSL" if listener.tls else "PLAINTEXT"
    return f"SASL_{transport}" if listener.authentication else transport


def mechanism(name: str) -> str:
    """Return the sasl.mechanism for a mechanism's name in the spec."""
    return _MECHANISMS[name]


def _access(cluster: Cluster) -> dict[str, object]:
    """Return the SASL and authorizer settings.

    A cluster that uses neither gets none, so an operator upgrade does not restart it.
    """
    given: dict[str, object] = {
        f"listener.name.{each.name}.sasl.enabled.mechanisms": ",".join(map(mechanism, each.authentication))
        for each in cluster.spec.listeners
        if each.authentication
    }
    authorization = cluster.spec.security.authorization
    if authorization is not None:
        given["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        given["super.users"] = ";".join(f"User:{each}" for each in authorization.super_users)
    return given


def _oauth(cluster: Cluster) -> dict[str, object]:
    oauth = cluster.spec.security.oauth
    if oauth is None:
        return {}
    given: dict[str, object] = {
        "sasl.oauthbearer.jwks.endpoint.url": oauth.jwks_url,
        "sasl.oauthbearer.expected.issuer": oauth.issuer,
        **({"sasl.oauthbearer.expected.audience": ",".join(oauth.audiences)} if oauth.audiences else {}),
        **({"sasl.oauthbearer.allow.unverified.audience": "true"} if oauth.allow_unverified_audience else {}),
        "sasl.oauthbearer.sub.claim.name": oauth.username_claim,
    }
    if oauth.ca_secret is not None:
        given["automq.sasl.oauthbearer.ca.file"] = f"{names.OAUTH_DIR}/{names.CA_KEY}"
    return given


def service_account_listeners(cluster: Cluster) -> list[Listener]:
    """Return the listeners that accept ServiceAccount tokens."""
    return [each for each in cluster.spec.listeners if "ServiceAccount" in (each.authentication or ())]


def _service_accounts(cluster: Cluster) -> dict[str, object]:
    listeners = service_account_listeners(cluster)
    if not listeners:
        return {}
    return {
        "automq.sasl.service.account.listeners": ",".join(each.name.upper() for each in listeners),
        "automq.sasl.service.account.audience": names.token_audience(cluster.name, cluster.namespace),
        "automq.sasl.service.account.dir": names.API_ACCESS_DIR,
    }


def escaped(value: str) -> str:
    """Escape a value for a Java properties file."""
    escaped = value.replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r")
    return "\\" + escaped if escaped[:1] in (" ", "\t") else escaped
