"""Creates and replaces the certificate of the inter-broker listener and the admin port.

Each function returns the keys to write into the internal Secret. `observe.secrets.rotation` has the order of the steps.
"""

from automq_operator import names
from automq_operator.act.context import StepContext
from automq_operator.act.signing import self_contained
from automq_operator.kube import Object
from automq_operator.manifests.certificates import internal_subject
from automq_operator.observe.secrets.certificates import pem, value
from automq_operator.observe.secrets.internal_certificate import DAYS, authorities, problem_of


def new(context: StepContext) -> dict[str, bytes]:
    """Return a new certificate and its CA."""
    cluster = context.cluster
    organization, common_name = f"{cluster.namespace}/{cluster.name} internal", f"{cluster.name}-broker"
    pair, authority = self_contained(organization, common_name, internal_subject(cluster), context.now, DAYS)
    return {names.TLS_KEY: pair.key + pair.certificate, names.CA_KEY: authority}


def restored(context: StepContext) -> dict[str, bytes]:
    """Return the certificate that running brokers have, if this operator saw it; else a new one."""
    lost = context.snapshot.lost_secret or {}
    if problem_of(lost, context.cluster, context.now):
        return new(context)
    return {key: each for key in (names.TLS_KEY, names.NEXT_TLS_KEY, names.CA_KEY) if (each := value(lost, key))}


def with_successor(secret: Object, context: StepContext) -> dict[str, bytes]:
    """Return the next certificate, and the trusted CAs with its CA added."""
    made = new(context)
    return {names.NEXT_TLS_KEY: made[names.TLS_KEY], names.CA_KEY: retired(secret)[names.CA_KEY] + made[names.CA_KEY]}


def switched(secret: Object) -> dict[str, bytes]:
    """Return the next certificate as the one in use. Both CAs stay trusted."""
    trusted = "".join(map(pem, reversed(authorities(secret))))
    return {names.TLS_KEY: value(secret, names.NEXT_TLS_KEY), names.CA_KEY: trusted.encode()}


def retired(secret: Object) -> dict[str, bytes]:
    """Return the trusted CAs without the previous one."""
    return {names.CA_KEY: "".join(map(pem, authorities(secret)[:1])).encode()}
