# The cluster of most tests: three brokers that admit every client, and a bucket beside Kubernetes.
apiVersion: v1
kind: Secret
metadata: {name: s3}
stringData:
  credentials: |
    [default]
    aws_access_key_id = $access_key
    aws_secret_access_key = $secret_key
---
apiVersion: automq.io/v1alpha2
kind: AutoMQCluster
metadata: {name: orders}
spec:
  image: $broker_image
  zones: [eu-central-1a, eu-central-1b]
  brokers: {replicas: 3, config: {num.partitions: "12"}}
  storage:
    s3:
      bucket: $bucket_name
      prefix: $bucket_prefix
      region: $region
      endpoint: $endpoint
      pathStyle: true
      credentialsSecret: {name: s3}
  listeners: [{name: plain}]
  security: {disableAuthorization: true}
  deletionPolicy: Delete
  wal: {type: EBS, storageClassName: $storage_class, size: 2Gi}
