# The production profile: values for charts/automq-cluster. See docs/get-started/eks.md and docs/deploy/production-checklist.md.
# It has three brokers on Spot nodes in three zones, daily backups, alerts, and the default TLS, SCRAM and ACLs.
storage:
  s3: {bucket: orders-kafka, region: eu-central-1}
wal:
  type: EBS
  storageClassName: automq-wal
  size: 20Gi
# An EBS volume lives in one zone, so a failover needs another node in that zone.
zones: [eu-central-1a, eu-central-1b, eu-central-1c]
# List your subnets, so that brokers know each client's zone:
# clientZones:
#   subnets: [{zone: eu-central-1a, cidrs: [10.0.0.0/19]}]
brokers:
  replicas: 3  # 6 if a zone has no other node
  resources: {requests: {cpu: "1", memory: 2Gi}, limits: {memory: 2Gi}}
  config:
    auto.create.topics.enable: false
    log.retention.hours: 168
  template:
    affinity:  # unlike a nodeSelector, this lets a failover use any node of the zone
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
            - matchExpressions: [{key: karpenter.sh/nodepool, operator: In, values: [kafka]}]
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {app.kubernetes.io/component: broker}}
    tolerations:
      - {key: kafka, operator: Exists}
relay:  # the bucket above is versioned, so the relay would not use it
  enabled: false
  s3: {bucket: orders-kafka-relay, region: eu-central-1}
failover:
  proof: {cloudApi: EC2}
backup:  # aws.yaml gives the Jobs their own roles, so the brokers cannot reach this bucket
  schedule: "0 2 * * *"
  keep: 7
  target:
    s3: {bucket: orders-kafka-backups, prefix: orders, region: eu-central-1}
security:
  tls: {generated: {}}
  authorization: {}
  adminNamespaces: [monitoring]  # Prometheus' namespace
monitoring:
  labels: {release: prometheus}  # the Helm release of kube-prometheus-stack
  prometheusRule: {enabled: true}
