apiVersion: v2
name: automq-operator
description: Kubernetes operator for Kafka-compatible clusters (AutoMQCluster) that store their data in S3
type: application
# Both versions come from pyproject.toml: tools/generate_versions.py, which `make docs` runs.
version: 0.6.0
appVersion: 0.6.0
# Needed for ReadWriteOncePod PVCs, StatefulSet start ordinals, ValidatingAdmissionPolicy and unhealthyPodEvictionPolicy.
kubeVersion: ">=1.30.0-0"
keywords: [kafka, automq, streaming, operator, s3]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/changes: |
    - kind: security
      description: Images with the default names are never pulled; set image.registry and brokerImage.registry
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Auto Pilot
  artifacthub.io/crds: |
    - kind: AutoMQCluster
      version: v1alpha2
      name: automqclusters.automq.io
      displayName: AutoMQ cluster
      description: A Kafka-compatible cluster that stores its data in one S3 bucket, with a small WAL for each broker
    - kind: AutoMQTopic
      version: v1alpha2
      name: automqtopics.automq.io
      displayName: AutoMQ topic
      description: A Kafka topic with its partitions and configs
    - kind: AutoMQUser
      version: v1alpha2
      name: automqusers.automq.io
      displayName: AutoMQ user
      description: A Kafka user with its ACLs, quotas and a Secret for clients
    - kind: AutoMQLink
      version: v1alpha2
      name: automqlinks.automq.io
      displayName: AutoMQ link
      description: A copy of another cluster's topics with the same offsets, for migration and disaster recovery
  artifacthub.io/crdsExamples: |
    - apiVersion: automq.io/v1alpha2
      kind: AutoMQCluster
      metadata: {name: orders}
      spec:
        brokers: {replicas: 3}
        storage: {s3: {bucket: orders-kafka, region: eu-central-1}}
        wal: {type: EBS, storageClassName: gp3, size: 10Gi}
