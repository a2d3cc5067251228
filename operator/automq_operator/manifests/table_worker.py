"""The objects of the worker that writes topics to Iceberg tables: Deployment, ServiceAccount, NetworkPolicy and PodMonitor.

The worker's options are environment variables, so `kubectl exec` can run `automq tables` in its pod without options. None
holds a secret. The worker reloads its mounted files, so a changed Secret needs no new pod.
"""

from typing import Final

from automq_broker.contract import tables as contract

from automq_operator import names
from automq_operator.manifests import pods, policies, table_login
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.spec import Listener, Tables

_GRACE_S: Final = contract.STOP_SECONDS + 5
_AWS_VARIABLE: Final = "AWS_SHARED_CREDENTIALS_FILE"


def manifests(cluster: Cluster) -> list[Manifest]:
    """Return the worker's objects, with the Deployment last; none without spec.tables or without a usable listener."""
    tables, listener = cluster.spec.tables, table_login.listener(cluster)
    if tables is None or listener is None:
        return []
    name, selector = names.table_worker(cluster.name), names.table_worker_selector(cluster.name)
    return [
        policies.service_account_named(cluster, name, tables.template.service_account.annotations),
        *table_login.manifests(cluster, listener, tables.topics),
        policies.table_worker_policy(cluster),
        *([policies.table_worker_monitor(cluster)] if cluster.installation.has_pod_monitors else []),
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": cluster.metadata(name),
            "spec": {
                "replicas": 1,
                "revisionHistoryLimit": 2,
                "selector": {"matchLabels": selector},
                # Two workers may overlap, because a table accepts only one of two competing commits.
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
                "template": _template(cluster, tables, listener),
            },
        },
    ]


def _template(cluster: Cluster, tables: Tables, listener: Listener) -> Manifest:
    given = tables.template
    account = given.service_account.annotations
    secrets = _secrets(tables)
    mounts = [{"name": name, "mountPath": f"{names.TABLES_DIR}/{name}", "readOnly": True} for name in secrets]
    optional = {
        "imagePullSecrets": given.image_pull_secrets or cluster.spec.brokers.template.image_pull_secrets,
        "nodeSelector": given.node_selector,
        "tolerations": given.tolerations,
        "affinity": given.affinity,
        "priorityClassName": given.priority_class_name,
    }
    return {
        "metadata": {
            "labels": given.labels | names.table_worker_selector(cluster.name),
            "annotations": given.annotations | ({names.ACCOUNT: pods.digest_of(account)} if account else {}),
        },
        "spec": {
            **pods.restricted_pod(names.table_worker(cluster.name)),
            **{key: value for key, value in optional.items() if value},
            "terminationGracePeriodSeconds": _GRACE_S,
            "containers": [_container(cluster, tables, listener, mounts)],
            "volumes": [
                {
                    "name": "kafka",
                    "projected": {"defaultMode": 0o440, "sources": table_login.sources(cluster, listener)},
                },
                # The worker stages Parquet files here, so the size depends on the number of tables.
                {"name": "tmp", "emptyDir": {}},
                *({"name": name, "secret": each | {"defaultMode": 0o440}} for name, each in secrets.items()),
            ],
        },
    }


def _container(cluster: Cluster, tables: Tables, listener: Listener, mounts: list[Manifest]) -> Manifest:
    image = tables.image or cluster.installation.tables_image
    variables = {contract.VARIABLE_PREFIX + name: value for name, value in _options(cluster, tables, listener).items()}
    variables[_AWS_VARIABLE] = _path(tables, "aws", "credentials")
    # The kubelet expands $(NAME) in a value, and turns $$ into $.
    env = [{"name": name, "value": value.replace("$", "$$")} for name, value in variables.items() if value]
    return {
        "name": names.TABLES,
        **pods.container_defaults(cluster),
        "image": image,
        "imagePullPolicy": "Never" if names.is_loaded_image(image) else cluster.spec.image_pull_policy,
        "args": ["tables", "run", "--log-format", "json", *([] if tables.upkeep else ["--no-upkeep"])],
        "env": [*env, *tables.template.env],
        "ports": [{"name": "admin", "containerPort": contract.PORT}],
        "resources": tables.resources if tables.resources is not None else _resources(tables.processes),
        **pods.probes(),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [
            {"name": "kafka", "mountPath": names.KAFKA_DIR, "readOnly": True},
            {"name": "tmp", "mountPath": "/tmp"},
            *mounts,
        ],
    }


def _options(cluster: Cluster, tables: Tables, listener: Listener) -> dict[str, str]:
    """Return the options of `automq tables run` by their variables' names without the prefix. Unset options are empty."""
    properties = {"s3.region": tables.s3.region, "s3.endpoint": tables.s3.endpoint} | tables.catalog.properties
    return {
        "BOOTSTRAP_SERVER": names.bootstrap_address(cluster.name, cluster.namespace, listener.port),
        "COMMAND_CONFIG": f"{names.KAFKA_DIR}/{names.LOGIN_KEY}",
        "CATALOG": tables.catalog.uri,
        "WAREHOUSE": tables.catalog.warehouse or "",
        "CATALOG_PROPERTY": " ".join(f"{key}={each}" for key, each in sorted(properties.items()) if each is not None),
        "CATALOG_CONFIG": _path(tables, "catalog"),
        "CATALOG_CA_FILE": _path(tables, "catalog-ca", names.CA_KEY),
        "SCHEMA_REGISTRY": tables.schema_registry.url if tables.schema_registry else "",
        "SCHEMA_REGISTRY_CREDENTIALS_FILE": _path(tables, "registry", "credentials"),
        "SCHEMA_REGISTRY_CA_FILE": _path(tables, "registry-ca", names.CA_KEY),
        "NAMESPACE": " ".join(tables.namespaces),
        "PROCESSES": str(tables.processes),
        "LISTEN": f":{contract.PORT}",
    }


def _secrets(tables: Tables) -> dict[str, Manifest]:
    """Return the Secret volume sources by volume name. A CA's volume has only ca.crt, since its Secret may hold a key."""
    registry = tables.schema_registry
    logins = {"aws": tables.s3.credentials_secret, "registry": registry.credentials_secret if registry else None}
    authorities = {"catalog-ca": tables.catalog.ca_secret, "registry-ca": registry.ca_secret if registry else None}
    found = {name: _one_key(each.name, each.key, "credentials") for name, each in logins.items() if each}
    found |= {name: _one_key(each, names.CA_KEY, names.CA_KEY) for name, each in authorities.items() if each}
    return found | ({"catalog": {"secretName": tables.catalog.secret}} if tables.catalog.secret else {})


def _one_key(secret: str, key: str, path: str) -> Manifest:
    return {"secretName": secret, "items": [{"key": key, "path": path}]}


def _path(tables: Tables, volume: str, *file: str) -> str:
    """Return the path of a Secret's volume or of a file in it; "" if the spec names no such Secret."""
    return "/".join((names.TABLES_DIR, volume, *file)) if volume in _secrets(tables) else ""


def _resources(processes: int) -> Manifest:
    memory_mib = (contract.SUPERVISOR_MEMORY_BYTES + processes * contract.PROCESS_MEMORY_BYTES) >> 20
    return {
        "requests": {"cpu": f"{250 * processes}m", "memory": f"{memory_mib}Mi"},
        "limits": {"memory": f"{memory_mib * 3 // 2}Mi"},
    }
