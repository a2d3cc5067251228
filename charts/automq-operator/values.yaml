# Values of the operator chart. values.schema.json validates them.

# -- Replaces the chart's name in the names of objects, which by default combine the release's name and the chart's.
nameOverride: ""
# -- Replaces the whole name prefix of the chart's objects.
fullnameOverride: ""

# -- Number of operator pods. One holds the Lease and is active. A second one takes over within seconds if a node fails.
replicas: 2

image:
  # -- Registry of the operator image: the `REGISTRY` of `make images push`, without a trailing slash. If empty, the
  # default repository is never pulled, and the image must be loaded onto the nodes.
  registry: ""
  # -- Repository of the operator image.
  repository: automq/operator
  # -- Tag of the operator image. If empty, the chart's appVersion is used.
  tag: ""
  # -- Digest of the operator image, such as `sha256:...`. It overrides the tag.
  digest: ""
  # -- Pull policy of the operator image. It applies only if the registry or the repository is set.
  pullPolicy: IfNotPresent

brokerImage:
  # -- Registry of the broker image, for clusters without `spec.image`. Changing it restarts their brokers. If empty,
  # the default repository is never pulled, and the image must be loaded onto the nodes.
  registry: ""
  # -- Repository of the broker image, for clusters without `spec.image`. Changing it restarts their brokers.
  repository: automq/broker
  # -- Tag of the broker image for new clusters without `spec.version`. If empty, the chart's appVersion is used.
  tag: ""

# -- Full name of the table worker's image, for clusters without `spec.tables.image`. If empty, it is `brokerImage` with
# `tables` in place of `broker`, as `make images push` names it.
tablesImage: ""

# -- Pull Secrets of the operator, the console and the uninstall check. Each AutoMQCluster names its own in
# `spec.brokers.template.imagePullSecrets`.
imagePullSecrets: []

# -- Namespaces whose AutoMQClusters the operator manages. If empty, it manages all, which needs `rbac.clusterRole`.
watchNamespaces: []
# -- Additional namespaces that contain only AutoMQTopics and AutoMQUsers. It needs `watchNamespaces`.
applicationNamespaces: []

# -- Seconds between reconciles of a cluster that is not Ready or scales by watermark. Other idle clusters get one every 30 to 60 s.
reconcileIntervalSeconds: 10

crds:
  # -- Whether the chart installs and upgrades the CRDs. `helm uninstall` keeps them.
  install: true

rbac:
  # -- Whether the chart creates the Roles and their bindings. If false, you must create them; `helm template` with the
  # default values prints them.
  create: true
  # -- Whether the operator gets a ClusterRole for nodes, PersistentVolumes, VolumeAttachments and finalizers in deleted
  # namespaces. Without it, a failover waits about 6 minutes for Kubernetes to release the volume, and a namespace that
  # is deleted with its clusters stays Terminating. If `watchNamespaces` is empty, the ClusterRole has all of the
  # operator's permissions.
  clusterRole: true

unattendedFailover:
  # -- Whether the operator may patch `nodes/status` and read the nodes' Leases, to release a WAL volume from a dead node
  # within seconds. A ValidatingAdmissionPolicy allows only removals from `status.volumesInUse`. `failover.unattended`
  # needs this. It has no effect without `rbac.clusterRole`.
  enabled: true

serviceAccount:
  # -- Whether the chart creates the operator's ServiceAccount.
  create: true
  # -- Name of the ServiceAccount. If empty, it has the chart's full name, or is `default` if the chart does not create
  # it.
  name: ""
  # -- Annotations of the ServiceAccount, such as `eks.amazonaws.com/role-arn` for IRSA.
  annotations: {}

adopterPriorityClass:
  # -- Whether the chart creates a PriorityClass for adopters, the pods that recover a dead broker's WAL. They are then
  # scheduled first, and never preempt another pod. Creating it needs cluster-wide permissions.
  create: true
  # -- Name of the PriorityClass. If empty, it is derived from the release and its namespace. With `create: false`, name
  # an existing class, or leave it empty to use none.
  name: ""
  # -- Priority of the adopters.
  value: 1000000

uninstallCheck:
  # -- Whether to reject `helm uninstall` while AutoMQClusters exist, and a `helm upgrade` whose `watchNamespaces` omits
  # one. A cluster cannot shut down gracefully without the operator.
  enabled: true

# -- Resource requests and limits of the operator container.
resources:
  requests:
    # -- CPU request.
    cpu: 50m
    # -- Memory request.
    memory: 192Mi
  limits:
    # -- Memory limit.
    memory: 512Mi

# -- Additional environment variables of the operator container, as in a pod spec, such as a proxy or `AWS_REGION`.
extraEnv: []
# -- Annotations of the operator and console pods.
podAnnotations: {}
# -- Additional labels of the operator and console pods.
podLabels: {}
# -- Node selector of the chart's pods.
nodeSelector: {}
# -- Tolerations of the chart's pods.
tolerations: []
# -- Affinity of the operator pods. If empty, the replicas prefer different nodes.
affinity: {}
# -- Topology spread constraints of the operator pods.
topologySpreadConstraints: []
# -- PriorityClass of the chart's pods.
priorityClassName: ""

# -- Security context of the chart's pods. The default meets the restricted Pod Security Standard.
podSecurityContext:
  # -- Whether the containers must run as a non-root user.
  runAsNonRoot: true
  # -- User id of the containers.
  runAsUser: 65532
  # -- Group id of the containers.
  runAsGroup: 65532
  # -- Group that owns mounted volumes.
  fsGroup: 65532
  seccompProfile:
    # -- Seccomp profile of the containers.
    type: RuntimeDefault
# -- Security context of the chart's containers. The default meets the restricted Pod Security Standard.
securityContext:
  # -- Whether a process may gain more privileges than its parent.
  allowPrivilegeEscalation: false
  # -- Whether the root file system is read-only.
  readOnlyRootFilesystem: true
  capabilities:
    # -- Linux capabilities to drop.
    drop: [ALL]

podDisruptionBudget:
  # -- Whether to create a PodDisruptionBudget that allows one operator pod to be evicted at a time. An unhealthy pod
  # can always be evicted.
  enabled: true

networkPolicy:
  # -- Whether to create NetworkPolicies that admit traffic only to the operator's health and metrics port and to the
  # console's port. Egress is not restricted.
  enabled: true

console:
  # -- Whether to serve the consoles of all clusters in one namespace at one address. Each console requires a login.
  enabled: false
  # -- Namespace of those clusters. If empty, the release's namespace is used.
  namespace: ""
  ingress:
    # -- Host name of the console's Ingress, which always uses TLS. If empty, only a Service is created.
    host: ""
    # -- IngressClass of the Ingress. If empty, the default class is used.
    className: ""
    # -- Secret with the host's certificate, in the release's namespace. If empty, the ingress controller's default
    # certificate is used.
    tlsSecret: ""
    # -- Annotations of the Ingress.
    annotations: {}
  # -- Resource requests and limits of the console container.
  resources:
    requests:
      # -- CPU request.
      cpu: 10m
      # -- Memory request.
      memory: 128Mi
    limits:
      # -- Memory limit.
      memory: 256Mi

monitoring:
  # -- Labels that Prometheus selects by. They apply to this chart's PodMonitor, rules and dashboard, and to the
  # PodMonitors of all clusters. For kube-prometheus-stack, set `release` to the name of its Helm release.
  labels: {}
  podMonitor:
    # -- Whether to create a PodMonitor for the operator's metrics. It needs the Prometheus Operator.
    enabled: false
    # -- Scrape interval of the PodMonitor.
    interval: 30s
    # -- Additional labels of the PodMonitor.
    labels: {}
  prometheusRule:
    # -- Whether to create the operator's alert rules. They select by the job of the PodMonitor.
    enabled: false
    # -- Additional labels of the PrometheusRule.
    labels: {}
    # -- URL at which `docs/runbooks` is served, for each alert's `runbook_url`. If empty, the annotation holds the
    # page's path in the repository.
    runbookBaseUrl: ""
  dashboards:
    # -- Whether to create a ConfigMap with the operator's Grafana dashboard.
    enabled: false
    # -- Labels of the ConfigMap.
    labels:
      # -- The label that Grafana's sidecar selects by.
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMap.
    annotations: {}
