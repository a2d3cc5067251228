"""Chooses whether a cluster's brokers use TLS on the inter-broker listener and the admin port.

They do if a client listener has TLS. A new cluster starts that way. A running one changes in two rolling restarts, in
either direction:

    OFF  <->  OPTIONAL  <->  REQUIRED

SAFETY: a broker at OFF and one at REQUIRED cannot talk, so they must never exist together. OPTIONAL talks to both, and
ends only when no pod has the stage before it, and no StatefulSet would recreate one that has.

The stages are read from the pods and their templates, so nothing has to be remembered. A cluster of release 0.4.0
stays at OFF until the upgrade's last step, because that release's operator speaks only plain HTTP. That step adds the
certificate to the internal Secret (observe.secrets.internal_certificate), which outlasts the resource and its status.
"""

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests.backup import calls_with_tls
from automq_operator.manifests.cluster import Cluster
from automq_operator.names import InternalTls
from automq_operator.observe.api.internal_secret import has_certificate
from automq_operator.observe.api.ownership import is_left_behind
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.fields import is_job_finished
from automq_operator.observe.jobs import jobs_of
from automq_operator.observe.pods.brokers import node_id_of
from automq_operator.observe.secrets.internal_certificate import problem_of
from automq_operator.observe.stateful_sets import broker_pods, stateful_set_of


def stage(snapshot: Snapshot, cluster: Cluster) -> InternalTls:
    """Return the stage that the pod templates must have now."""
    used = stages_in_use(snapshot)
    if cluster.tls_secret is None:
        wanted, opposite = InternalTls.OFF, InternalTls.REQUIRED
    else:
        wanted, opposite = InternalTls.REQUIRED, InternalTls.OFF
    if not used:
        return wanted if snapshot.secret is None or is_allowed(snapshot, cluster) else InternalTls.OFF
    if opposite in used:
        is_ready = snapshot.is_upgraded and has_certificate(snapshot.secret)
        return InternalTls.OPTIONAL if InternalTls.OPTIONAL in used or is_ready else opposite
    if wanted in used or (_is_rolled_out(snapshot) and not _backups_cut_off(snapshot, wanted)):
        return wanted
    return InternalTls.OPTIONAL


def stages_in_use(snapshot: Snapshot) -> set[InternalTls]:
    """Return the stages of the broker pods and of their templates."""
    pods = [each for each in snapshot.pods if node_id_of(each) is not None]
    return set(map(names.internal_tls_of, (*pods, *(each["spec"]["template"] for each in _stateful_sets(snapshot)))))


def is_allowed(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether the cluster is new, or the upgrade's last step was taken or is requested."""
    return has_certificate(snapshot.secret) or cluster.spec.feature_upgrades == "Automatic"


def is_still_off(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether clients use TLS while a broker accepts plaintext from other brokers."""
    return cluster.tls_secret is not None and {cluster.internal_tls, *stages_in_use(snapshot)} != {InternalTls.REQUIRED}


def awaited_backups(snapshot: Snapshot, cluster: Cluster) -> tuple[str, ...]:
    """Return the backup Jobs that must end before the brokers may require TLS."""
    if cluster.tls_secret is None or cluster.internal_tls is not InternalTls.OPTIONAL:
        return ()
    return tuple(_backups_cut_off(snapshot, InternalTls.REQUIRED))


def runs_desired_image(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether the rollout of the desired image has ended."""
    pods = (each["spec"]["template"]["spec"] for each in _stateful_sets(snapshot))
    images = {each["image"] for pod in pods for each in pod["containers"] if each["name"] == names.CONTAINER}
    return images == {cluster.image} and _is_rolled_out(snapshot)


def why_certificate_due(snapshot: Snapshot, cluster: Cluster, now: float) -> str:
    """Return why the internal Secret needs a certificate now, or "".

    A cluster without TLS gets one too, so that it needs no further step when its clients start to use TLS.
    """
    if has_certificate(snapshot.secret):
        return (
            problem_of(snapshot.secret or {}, cluster, now) if cluster.tls_secret or cluster.uses_internal_tls else ""
        )
    if cluster.uses_internal_tls or has_certificate(snapshot.lost_secret):
        return "the brokers' certificate is missing"
    is_last_step = cluster.spec.feature_upgrades == "Automatic" and snapshot.is_upgraded
    return "the upgrade's last step allows TLS between brokers" if is_last_step else ""


def _stateful_sets(snapshot: Snapshot) -> list[Object]:
    return [each for each in snapshot.stateful_sets if not is_left_behind(each, snapshot.resource)]


def _is_rolled_out(snapshot: Snapshot) -> bool:
    """Whether every pod has its StatefulSet's template, and a lost pod would come back with it."""
    for each in _stateful_sets(snapshot):
        state = stateful_set_of(snapshot, each)
        if not state.is_observed or state.current_revision != state.update_revision:
            return False
        if any(pod.revision != state.revision for pod in broker_pods(snapshot, each)):
            return False
    return True


def _backups_cut_off(snapshot: Snapshot, wanted: InternalTls) -> list[str]:
    """Return the running backup Jobs that call the admin port in a way that `wanted` refuses. They call until they end."""
    running = (each for each in jobs_of(snapshot, names.BACKUP) if not is_job_finished(each))
    return [each["metadata"]["name"] for each in running if calls_with_tls(each) != (wanted is InternalTls.REQUIRED)]
