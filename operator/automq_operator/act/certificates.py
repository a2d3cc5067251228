"""Creates and renews a cluster's own CA and the brokers' certificate. Private keys are stored only in Secrets.

SAFETY: a Secret is read again before it is changed, and the patch requires the version that was read. A Secret of the
same name that belongs to something else, or that cannot be parsed, is never overwritten.
"""

import base64
import logging
from collections.abc import Mapping
from datetime import UTC, datetime

from automq_operator import kube, names
from automq_operator.act.context import StepContext
from automq_operator.act.signing import KeyPair, make_authority, sign
from automq_operator.kube import ForbiddenError, InvalidError, NotFoundError, Object
from automq_operator.loop import StepFailedError
from automq_operator.manifests.certificates import subject
from automq_operator.observe.api.internal_secret import is_owned_by
from automq_operator.observe.secrets.certificates import (
    FORMER,
    KEY,
    NEXT,
    NEXT_KEY,
    Authority,
    BadSecretError,
    RenewalStep,
    due,
    pem,
    read_authority,
    refusal,
    requested,
    value,
)
from automq_operator.spec import GeneratedAuthority

log = logging.getLogger("automq_operator.act.certificates")


async def renew_authority(context: StepContext) -> None:
    """Take the next step in the CA's lifecycle: create it, add a successor, switch to that, or drop an expired CA."""
    name = names.authority_secret(context.cluster.name)
    secret = await _present(name, context)
    wanted = context.snapshot.annotation(names.ROTATE_CA)
    if secret is None:
        # The manifest may still request a switch for an earlier cluster. A first CA is as new as a successor.
        first = _new(context) | ({names.ROTATION_KEY: wanted.encode()} if wanted == "switch" else {})
        await _create(name, first, context, is_owned=context.cluster.spec.deletion_policy == "Delete")
        return
    try:
        authority = read_authority(secret)
        step = due(authority, context.now, wanted)
        made = _renewed(secret, authority, step, context)
    except BadSecretError as error:
        raise StepFailedError(f"Secret {name} cannot be used: {error}") from error
    if step is RenewalStep.UNPREPARED:
        if authority.rotation != refusal(wanted):
            await _patch(secret, _encoded({f"/data/{names.ROTATION_KEY}": refusal(wanted).encode()}), context)
        raise StepFailedError(step.value)
    if made is not None:
        done = wanted if step is requested(authority, wanted) else authority.rotation
        await write_secret(secret, made | ({names.ROTATION_KEY: done.encode()} if done else {}), context)
    elif names.may_be_pruned(secret):
        await _patch(secret, {"/metadata/annotations": names.unpruned_annotations(secret)}, context)


async def keep_secret(secret: Object, context: StepContext) -> None:
    """Make a Secret outlive the resource. Raises StepFailedError if an admission policy forbids that."""
    try:
        await _release(secret, context)
    except ForbiddenError as error:
        raise StepFailedError(
            f"remove the ownerReferences of Secret {secret['metadata']['name']}, or it goes with the resource: {error}"
        ) from error


async def leave_internal_secret(context: StepContext) -> None:
    """Keep the internal Secret of a deleted cluster for its successor, without the logins of links.

    SAFETY: the successor would delete every link that has a login there and no resource yet.
    """
    cluster = context.cluster
    name = names.internal_secret(cluster.name)
    try:
        secret = await context.api.get(kube.SECRET, cluster.namespace, name)
        if is_owned_by(secret, context.snapshot.resource):
            await _release(secret, context)
            secret = await context.api.get(kube.SECRET, cluster.namespace, name)
        data = secret.get("data") or {}
        if (kept := {key: each for key, each in data.items() if not key.startswith(names.LOGIN_PREFIX)}) != data:
            await _patch(secret, {"/data": kept}, context)
    except NotFoundError:
        return
    except (ForbiddenError, InvalidError) as error:
        # A refusal is permanent, and would block the resource's deletion forever.
        log.warning("%s/%s: cannot keep the internal Secret: %s", cluster.namespace, cluster.name, error)


async def apply_ca_deletion_policy(context: StepContext) -> None:
    """Apply deletionPolicy to the CA's Secret when the cluster is deleted.

    The operator may not delete Secrets, so it makes the resource the owner of a Secret that should be deleted. The
    policy may change to Retain after that, while the deletion still waits.
    """
    cluster = context.cluster
    try:
        secret = await context.api.get(kube.SECRET, cluster.namespace, names.authority_secret(cluster.name))
        if cluster.spec.deletion_policy == "Retain" and is_owned_by(secret, context.snapshot.resource):
            await _release(secret, context)
        elif _takes_authority_along(context) and names.is_orphan(secret, names.labels(cluster.name)):
            await _patch(secret, {"/metadata/ownerReferences": [cluster.owner()]}, context)
    except NotFoundError:
        return
    except (ForbiddenError, InvalidError) as error:
        # A refusal is permanent, and would block the resource's deletion forever.
        log.warning("%s/%s: cannot apply deletionPolicy to the CA Secret: %s", cluster.namespace, cluster.name, error)


def _takes_authority_along(context: StepContext) -> bool:
    """Whether the CA is deleted with the cluster.

    It is kept after --cascade=orphan, which leaves StatefulSets ownerless.
    """
    is_cascading = all(each["metadata"].get("ownerReferences") for each in context.snapshot.stateful_sets)
    return context.cluster.spec.deletion_policy == "Delete" and is_cascading


async def _release(secret: Object, context: StepContext) -> None:
    """Remove the Secret's owner references, so that only its labels tie it to the cluster."""
    labels = (secret["metadata"].get("labels") or {}) | names.labels(context.cluster.name)
    marks = {"/metadata/labels": labels, "/metadata/annotations": names.unpruned_annotations(secret)}
    await _patch(secret, marks | {"/metadata/ownerReferences": []}, context)


def _renewed(
    secret: Object, authority: Authority, step: RenewalStep | None, context: StepContext
) -> dict[str, bytes] | None:
    """Return the new data of the CA's Secret, or None if the data stay as they are."""
    at = datetime.fromtimestamp(context.now, UTC)
    former = [each for each in authority.former if each.not_valid_after_utc > at]
    kept = {KEY: value(secret, KEY), names.CA_KEY: value(secret, names.CA_KEY)}
    match step:
        case RenewalStep.SUCCESSOR:
            key, certificate = _make_authority(context)
            kept |= {NEXT_KEY: key, NEXT: certificate}
        case RenewalStep.SWITCH:
            former += [authority.signing] if authority.signing.not_valid_after_utc > at else []
            kept = {KEY: value(secret, NEXT_KEY), names.CA_KEY: value(secret, NEXT)}
        case RenewalStep.NEW:
            return _new(context)
        case RenewalStep.FORGET | RenewalStep.RETIRE | RenewalStep.NOTE:
            former = [] if step is RenewalStep.RETIRE else former
            kept |= {key: found for key in (NEXT_KEY, NEXT) if (found := value(secret, key))}
        case RenewalStep.UNKNOWN:
            raise StepFailedError(step.value)
        case RenewalStep.UNPREPARED | None:
            return None
    return kept | ({FORMER: "".join(map(pem, former)).encode()} if former else {})


def _new(context: StepContext) -> dict[str, bytes]:
    key, certificate = _make_authority(context)
    return {KEY: key, names.CA_KEY: certificate}


async def renew_certificate(context: StepContext) -> None:
    """Replace the brokers' key and certificate with new ones, signed by the current CA."""
    cluster = context.cluster
    name = names.certificate_secret(cluster.name)
    secret = await _present(name, context)
    signer = await _present(names.authority_secret(cluster.name), context)
    if signer is None:
        raise StepFailedError("the cluster's CA is missing")
    days = _given(context).certificate_days
    try:
        pair = sign(signer, f"{cluster.name}-broker", subject(cluster), context.now, days)
    except BadSecretError as error:
        raise StepFailedError(f"the cluster's CA cannot be used: {error}") from error
    made = {names.TLS_KEY: pair.key + pair.certificate, names.CA_KEY: read_authority(signer).trusted.encode()}
    await (_create(name, made, context) if secret is None else write_secret(secret, made, context))


def _make_authority(context: StepContext) -> KeyPair:
    cluster = context.cluster
    return make_authority(f"{cluster.namespace}/{cluster.name}", context.now, _given(context).authority_days)


def _given(context: StepContext) -> GeneratedAuthority:
    tls = context.cluster.spec.security.tls
    return (tls.generated if tls is not None else None) or GeneratedAuthority()


async def _present(name: str, context: StepContext) -> Object | None:
    """Read the Secret from the API server. Raises StepFailedError if it does not belong to this cluster.

    A Secret that was retained from an earlier resource is recognized by its labels.
    """
    try:
        secret = await context.api.get(kube.SECRET, context.cluster.namespace, name)
    except NotFoundError:
        return None
    owners = [each["uid"] for each in secret["metadata"].get("ownerReferences", ())]
    if context.cluster.uid not in owners and not names.is_orphan(secret, names.labels(context.cluster.name)):
        raise StepFailedError(f"Secret {name} is there and is not this cluster's")
    return secret


async def _create(name: str, data: Mapping[str, bytes], context: StepContext, *, is_owned: bool = True) -> None:
    metadata = context.cluster.metadata(name)
    if not is_owned:
        del metadata["ownerReferences"]
    if name == names.authority_secret(context.cluster.name):
        metadata["annotations"] = dict(names.NO_PRUNING)
    made = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "Opaque", "data": _encoded(data)}
    await context.api.create(kube.SECRET, made)


async def write_secret(secret: Object, data: Mapping[str, bytes], context: StepContext) -> None:
    """Replace the Secret's data, provided that the Secret has not changed since it was read."""
    await _patch(secret, {"/data": _encoded(data)}, context)


async def _patch(secret: Object, values: Mapping[str, object], context: StepContext) -> None:
    metadata = secret["metadata"]
    tests = [
        {"op": "test", "path": f"/metadata/{each}", "value": metadata[each]} for each in ("uid", "resourceVersion")
    ]
    changes = [{"op": "add", "path": path, "value": each} for path, each in values.items()]
    await context.api.patch(kube.SECRET, metadata["namespace"], metadata["name"], [*tests, *changes])


def _encoded(data: Mapping[str, bytes]) -> dict[str, str]:
    return {key: base64.b64encode(each).decode() for key, each in sorted(data.items())}
