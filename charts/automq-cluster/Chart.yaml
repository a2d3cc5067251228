apiVersion: v2
name: automq-cluster
description: A Kafka-compatible cluster (AutoMQCluster) with optional alert rules and dashboards. Requires automq-operator
type: application
# Both versions come from pyproject.toml: tools/generate_versions.py, which `make docs` runs.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
keywords: [kafka, automq, streaming, s3]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/changes: |
    - kind: fixed
      description: An upgrade with Helm 4 no longer conflicts with kubectl scale or an HPA
