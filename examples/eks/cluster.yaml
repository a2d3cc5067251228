# Three brokers on Spot nodes in three zones, with TLS, SCRAM and ACLs (the defaults of v1alpha2). See docs/get-started/eks.md.
apiVersion: automq.io/v1alpha2
kind: AutoMQCluster
metadata:
  name: orders
  namespace: kafka
spec:
  storage:
    s3: {bucket: orders-kafka, region: eu-central-1}
  wal:
    type: EBS
    storageClassName: automq-wal
    size: 10Gi
  # An EBS volume lives in one zone, so a failover needs another node in that zone.
  zones: [eu-central-1a, eu-central-1b, eu-central-1c]
  brokers:
    replicas: 3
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
    release: {taintNode: true}
