"""The SANs of the brokers' certificates, the cert-manager Certificate, and the ConfigMaps with the CAs to trust."""

from dataclasses import dataclass
from ipaddress import ip_address

from automq_operator import names
from automq_operator.manifests.cluster import BOOTSTRAP, Cluster, Manifest, filled


@dataclass(frozen=True, slots=True, kw_only=True)
class SubjectAltNames:
    """The DNS names and IP addresses (SANs) of the certificate that all brokers share."""

    dns: tuple[str, ...]
    addresses: tuple[str, ...]


def subject(cluster: Cluster) -> SubjectAltNames:
    """Return the SANs. Wildcards keep them independent of the broker count where possible, so a scale-out need not wait."""
    bootstrap, inside = names.bootstrap_service(cluster.name), f"{cluster.namespace}.svc"
    found = [bootstrap, f"{bootstrap}.{cluster.namespace}", f"{bootstrap}.{inside}"]
    found.append(f"*.{names.headless_service(cluster.name)}.{inside}")
    if cluster.registry_listener is not None and cluster.registry_listener.tls:
        registry = names.registry_service(cluster.name)
        found += [registry, f"{registry}.{cluster.namespace}", f"{registry}.{inside}"]
    found += [name for template in _templates(cluster) for name in _of_template(cluster, template)]
    found += [host for each in cluster.spec.listeners if each.tls and (host := each.advertised.bootstrap_host)]
    found += [*_reported(cluster), *cluster.names_in_use]
    addresses = [each for each in found if _is_address(each)]
    dns = [each for each in found if each not in addresses]
    # An IPv6 address has many spellings, and a certificate is read back in the canonical one.
    canonical = (str(ip_address(each)) for each in addresses)
    return SubjectAltNames(dns=tuple(dict.fromkeys(dns)), addresses=tuple(dict.fromkeys(canonical)))


def internal_subject(cluster: Cluster) -> SubjectAltNames:
    """Return the SANs of the inter-broker listener and the admin port. They never change."""
    return SubjectAltNames(dns=(cluster.domain, f"*.{cluster.domain}"), addresses=())


def _templates(cluster: Cluster) -> list[str]:
    found = [each.advertised.host_template for each in cluster.spec.listeners if each.tls]
    return [each for each in found if each is not None]


def _of_template(cluster: Cluster, template: str) -> list[str]:
    first, _, rest = template.partition(".")
    if _is_address(template):
        return [template]
    if "{nodeId}" in rest:
        return [filled(template, each, cluster.zone_of(each)) for each in cluster.node_ids()]
    if "{" in rest:
        return [f"*.{filled(rest, '', zone.name)}" for pool in cluster.pools for zone in pool.zones]
    return [f"*.{rest}" if "{" in first else template]


def _reported(cluster: Cluster) -> list[str]:
    """Return the load balancer addresses of TLS listeners: the bootstrap one, and each broker's unless a host template is
    set.
    """
    found = []
    for listener in cluster.spec.listeners:
        if listener.tls and listener.type == "LoadBalancer":
            is_told = listener.advertised.host_template is None
            node_ids = [BOOTSTRAP, *(cluster.node_ids() if is_told else ())]
            found += [cluster.addresses.get((listener.name, each), ("", 0))[0] for each in node_ids]
    return [each for each in found if each]


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def certificate(cluster: Cluster) -> Manifest | None:
    """Return the cert-manager Certificate, or None if cert-manager is not used."""
    tls = cluster.spec.security.tls
    if tls is None or tls.issuer_ref is None or cluster.tls_secret is None:
        return None
    about = subject(cluster)
    return {
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": cluster.metadata(names.tls_secret(cluster.name)),
        "spec": {
            "secretName": cluster.tls_secret,
            "issuerRef": tls.issuer_ref.model_dump(exclude_none=True),
            # AWS Private CA may refuse a request with an empty subject.
            **({"commonName": names.bootstrap_service(cluster.name)} if tls.issuer_ref.group else {}),
            "dnsNames": list(about.dns),
            **({"ipAddresses": list(about.addresses)} if about.addresses else {}),
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
            "usages": ["digital signature", "server auth", "client auth"],
            "additionalOutputFormats": [{"type": "CombinedPEM"}],
        },
    }


def authorities(cluster: Cluster) -> Manifest | None:
    """Return the ConfigMap with the CAs that clients trust; None if the cluster has no CA of its own, or none yet."""
    if not cluster.has_authority or not cluster.authorities:
        return None
    return _published(cluster, names.authorities(cluster.name), cluster.authorities)


def internal_authorities(cluster: Cluster) -> Manifest | None:
    """Return the ConfigMap with the CAs of the admin port; None if it has no TLS, or no certificate yet."""
    if not cluster.uses_internal_tls or not cluster.internal_authorities:
        return None
    return _published(cluster, names.internal_authorities(cluster.name), cluster.internal_authorities)


def _published(cluster: Cluster, name: str, trusted: str) -> Manifest:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": cluster.metadata(name),
        "data": {names.CA_KEY: trusted},
    }
