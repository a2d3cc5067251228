"""The CronJob that takes a cluster's backups, and the Job that restores a new cluster.

Both run the brokers' image with their own ServiceAccount, so the brokers need no access to the backups. Each bucket URI
names its own credentials file. A variable would apply to both buckets.
"""

import json
from typing import Final

from automq_broker.contract.restore import EXIT_DAMAGED, EXIT_NOT_PRUNED

from automq_operator import names
from automq_operator.manifests import config, pods, policies, storage
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.spec import S3, Azure, Gcs
from automq_operator.spec.backup import Backup, JobTemplate, Restore

_WRONG_USAGE: Final = 2
_RETRIES: Final = 6
"""Kubernetes doubles the delay from 10 s, so the retries span ten minutes. That outlasts a failover or a broker's restart."""


def access(cluster: Cluster, task: str, template: JobTemplate) -> list[Manifest]:
    """Return the ServiceAccount and the NetworkPolicy for the pods of names.BACKUP or names.RESTORE."""
    account = policies.service_account_named(
        cluster, names.job(cluster.name, task), template.service_account.annotations
    )
    return [account, policies.job_policy(cluster, task)]


def target_of(backup: Backup) -> str:
    """Return the target's URI without options, or "" if the schedule takes only restore points."""
    return storage.uri_of(backup.target.store, "", "").partition("?")[0] if backup.target else ""


def cron_job(cluster: Cluster, backup: Backup) -> Manifest:
    """Return the CronJob. A run that is due while another is active starts when that one has ended."""
    token = storage.SecretFile(
        "admin-token", names.internal_secret(cluster.name), names.TOKEN_KEY, names.SECRETS_DIR, names.TOKEN_KEY
    )
    arguments, files = ["point", "take", f"--keep={backup.keep_hours}h"], [token]
    if backup.target is not None:
        buckets, secrets = _buckets(cluster.spec.storage.store, backup.target.store)
        arguments, files = ["backup", *buckets, f"--keep={backup.keep}"], [token, *secrets]
    url = f"{'https' if cluster.is_admin_called_with_tls else 'http'}://{cluster.domain}:{names.ADMIN_PORT}"
    arguments += [f"--admin={url}", f"--token-file={names.SECRETS_DIR}/{names.TOKEN_KEY}"]
    if cluster.is_admin_called_with_tls:
        arguments.append(f"--ca-file={names.INTERNAL_CA_DIR}/{names.CA_KEY}")
        files.append(storage.SecretFile("admin-ca", token.secret, names.CA_KEY, names.INTERNAL_CA_DIR, names.CA_KEY))
    pod = _pod(cluster, names.BACKUP, backup.template, arguments, files)
    annotations = {names.REVISION: _digest(pod), names.BACKUP_TARGET: target_of(backup)}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": cluster.metadata(names.job(cluster.name, names.BACKUP)),
        "spec": {
            "schedule": backup.schedule,
            "timeZone": "Etc/UTC",
            "concurrencyPolicy": "Forbid",
            "successfulJobsHistoryLimit": 1,
            "failedJobsHistoryLimit": 1,
            "jobTemplate": {
                "metadata": {"labels": _job_labels(cluster, names.BACKUP), "annotations": annotations},
                "spec": _job_spec(names.BACKUP, pod, not_retried=[_WRONG_USAGE, EXIT_DAMAGED, EXIT_NOT_PRUNED]),
            },
        },
    }


def calls_with_tls(job: Manifest) -> bool:
    """Whether a backup Job calls the admin port with TLS."""
    containers = job["spec"]["template"]["spec"]["containers"]
    return any(each.startswith("--admin=https:") for container in containers for each in container.get("args", ()))


def restore_job(cluster: Cluster, restore: Restore) -> Manifest:
    """Return the Job that restores into the cluster's bucket. The command refuses a prefix that holds another cluster."""
    buckets, files = _buckets(restore.source.store, cluster.spec.storage.store)
    point = [] if restore.point is None else [f"--point={restore.point}"]
    arguments = ["restore", *buckets, *point, *(f"--topics={each}" for each in restore.topics)]
    arguments += ["--accept-loss"] if restore.accept_loss else []
    arguments += ["--no-gap"] if restore.no_gap else []
    pod = _pod(cluster, names.RESTORE, restore.template, arguments, files)
    metadata = cluster.metadata(names.job(cluster.name, names.RESTORE), _job_labels(cluster, names.RESTORE))
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata | {"annotations": {names.REVISION: _digest(pod)}},
        "spec": _job_spec(names.RESTORE, pod, not_retried=[EXIT_DAMAGED]) | {"podReplacementPolicy": "Failed"},
    }


def _job_spec(task: str, pod: Manifest, *, not_retried: list[int]) -> Manifest:
    codes = {"containerName": task, "operator": "In", "values": not_retried}
    return {
        "backoffLimit": _RETRIES,
        "podFailurePolicy": {"rules": [{"action": "FailJob", "onExitCodes": codes}]},
        "template": pod,
    }


def _job_labels(cluster: Cluster, task: str) -> dict[str, str]:
    return names.labels(cluster.name) | {names.COMPONENT_LABEL: task}


def _digest(pod: Manifest) -> str:
    return config.digest(json.dumps(pod, sort_keys=True))


def _buckets(source: S3 | Azure | Gcs, target: S3 | Azure | Gcs) -> tuple[list[str], list[storage.SecretFile]]:
    """Return the options --from and --to, and the files that they name."""
    options, files = [], []
    for side, store in (("from", source), ("to", target)):
        key_dir, ca_dir = f"{names.BUCKET_KEY_DIR}-{side}", f"{names.BUCKET_CA_DIR}-{side}"
        options.append(f"--{side}={storage.uri_of(store, key_dir, ca_dir)}")
        files += storage.files_of(store, f"{side}-key", key_dir, f"{side}-ca", ca_dir)
    return options, files


def _pod(
    cluster: Cluster, task: str, given: JobTemplate, arguments: list[str], files: list[storage.SecretFile]
) -> Manifest:
    account = given.service_account.annotations
    annotations = pods.NOT_DISRUPTED | given.annotations
    if account:
        annotations[names.ACCOUNT] = pods.digest_of(account)
    optional = {
        "imagePullSecrets": cluster.spec.brokers.template.image_pull_secrets,
        "nodeSelector": given.node_selector,
        "tolerations": given.tolerations,
    }
    container = {
        "name": task,
        **pods.container_defaults(cluster),
        # The kubelet expands $(NAME) in an argument, and turns $$ into $.
        "args": [each.replace("$", "$$") for each in arguments],
        "env": given.env,
        "resources": given.resources,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}, *(each.mount() for each in files)],
    }
    return {
        "metadata": {
            "labels": given.labels | names.job_selector(cluster.name, task),
            "annotations": annotations,
        },
        "spec": {
            **pods.restricted_pod(names.job(cluster.name, task)),
            **{key: value for key, value in optional.items() if value},
            "restartPolicy": "Never",
            "containers": [container],
            "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "64Mi"}}, *(each.volume() for each in files)],
        },
    }
