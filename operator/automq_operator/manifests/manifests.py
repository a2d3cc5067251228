"""Lists all manifests of a cluster in the order in which they are applied, with the pods' dependencies first."""

from collections.abc import Mapping
from dataclasses import dataclass

from automq_operator import names
from automq_operator.manifests import brokers, certificates, config, policies, routes, services, table_worker
from automq_operator.manifests.cluster import Cluster, Manifest


@dataclass(frozen=True, slots=True, kw_only=True)
class RetainedFields:
    """The values of an existing StatefulSet, such as its update strategy, that the operator keeps when it reapplies it.

    They do not follow from the spec.
    """

    strategy: Manifest | None = None
    claim_size: str | None = None
    former_placement: str = ""


def manifests(cluster: Cluster, existing: Mapping[str, RetainedFields] | None = None) -> list[Manifest]:
    """Return all manifests except the internal Secret, which is generated randomly, once. `existing` is keyed by name."""
    known = existing or {}
    optional = (certificates.certificate, certificates.authorities, certificates.internal_authorities)
    found = [
        policies.service_account(cluster),
        *(each for pool in cluster.pools for each in config.config_maps(pool)),
        *services.services(cluster),
        *routes.routes(cluster),
        *policies.network_policies(cluster),
        policies.disruption_budget(cluster),
        *(each for build in optional if (each := build(cluster))),
        *([policies.pod_monitor(cluster)] if cluster.installation.has_pod_monitors else []),
    ]
    stateful_sets = [each for pool in cluster.pools for each in _stateful_sets(pool, known)]
    return [*found, *stateful_sets, *table_worker.manifests(cluster)]


def _stateful_sets(cluster: Cluster, known: Mapping[str, RetainedFields]) -> list[Manifest]:
    found = []
    # Update a removed zone's empty StatefulSet too, or its old settings would return with the zone.
    for zone in (*cluster.zones, *(each for each in cluster.former if cluster.stateful_set(each.name) in known)):
        kept = known.get(cluster.stateful_set(zone.name), RetainedFields())
        found.append(
            brokers.statefulset(
                cluster,
                zone,
                strategy=kept.strategy,
                claim_size=kept.claim_size,
                former_placement=kept.former_placement,
            )
        )
    return found


def internal_secret(cluster: Cluster, secret: str, token: str) -> Manifest:
    """Return the Secret with the inter-broker secret and the admin API token.

    It has no owner, because it must last as long as the bucket: it proves that a recreated resource may use that.
    """
    metadata = cluster.metadata(names.internal_secret(cluster.name)) | {"annotations": dict(names.NO_PRUNING)}
    del metadata["ownerReferences"]
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata,
        "type": "Opaque",
        "stringData": {names.SECRET_KEY: secret, names.TOKEN_KEY: token},
    }
