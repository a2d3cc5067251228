# Values of the cluster chart. Every field of an AutoMQCluster's spec is also a value, with the same name and default. See
# docs/reference/automqcluster.md or `kubectl explain amq.spec`. For example:
#
#   zones: [eu-central-1a, eu-central-1b, eu-central-1c]
#   wal: {storageClassName: gp3, size: 10Gi}
#   relay: {enabled: true}
#   schemaRegistry: {enabled: true}
#   tables: {catalog: {uri: https://catalog.example.com, secret: catalog}}
#   topicPolicies: [{prefix: shop-, maxPartitions: 500, maxRetentionMs: 604800000}]
#   backup: {schedule: "0 2 * * *", keep: 7, target: {s3: {bucket: backups, prefix: orders}}}
#   autoscaling: {mode: Watermark, minReplicas: 3, maxReplicas: 12}
#   security: {tls: {issuerRef: {name: company-ca, kind: ClusterIssuer}}, authorization: {}}
#
# By default, the cluster has TLS, SCRAM and ACLs. These values give a cluster in which everyone may do everything:
#
#   listeners: [{name: plain}]
#   security: {disableAuthorization: true}

# -- Name of the cluster. If empty, the release's name is used.
nameOverride: ""
# -- Additional annotations of the AutoMQCluster.
annotations: {}
# -- Additional labels of the AutoMQCluster.
labels: {}

brokers:
  # -- Number of brokers. Three, one in each of three `zones`, are enough for production. `helm upgrade` keeps a number
  # that `kubectl scale` or an HPA has set, unless it changes this value. With an autoscaler and `helm template` or
  # Argo CD, set it to null.
  replicas: 3

# -- The object store. Required: `s3.bucket`, `azure.account` with `azure.container`, or `gcs.bucket`.
storage: {}

monitoring:
  # -- Labels that Prometheus selects by. They apply to the cluster's PodMonitor, rules and dashboards. For
  # kube-prometheus-stack, set `release` to the name of its Helm release.
  labels: {}
  prometheusRule:
    # -- Whether to create the cluster's alert rules. They select by the job of the PodMonitor that the operator
    # creates.
    enabled: false
    # -- Additional labels of the PrometheusRule.
    labels: {}
    # -- URL at which `docs/runbooks` is served, for each alert's `runbook_url`. If empty, the annotation holds the
    # page's path in the repository.
    runbookBaseUrl: ""
  dashboards:
    # -- Whether to create a ConfigMap with the Grafana dashboards. Enable it in one release only, because the
    # dashboards cover all clusters.
    enabled: false
    # -- Labels of the ConfigMap.
    labels:
      # -- The label that Grafana's sidecar selects by.
      grafana_dashboard: "1"
    # -- Annotations of the ConfigMap.
    annotations: {}
