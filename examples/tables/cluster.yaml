# A cluster whose topic `clicks` becomes the Iceberg table analytics.clicks. See docs/deploy/tables.md.
# It needs the Secret `catalog` with the key `credential`, and an IAM role that may write to the catalog's bucket.
apiVersion: automq.io/v1alpha2
kind: AutoMQCluster
metadata: {name: orders, namespace: kafka}
spec:
  storage:
    s3: {bucket: orders-kafka, region: eu-central-1}
  tables:
    catalog:
      uri: https://catalog.example.com/api/catalog
      warehouse: lake
      secret: catalog
    s3: {region: eu-central-1}
    schemaRegistry: {url: "http://schema-registry.kafka.svc:8081"}
    namespaces: [analytics]
    topics: [clicks]
    template:
      serviceAccount:
        annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/orders-tables"}
---
apiVersion: automq.io/v1alpha2
kind: AutoMQTopic
metadata:
  name: clicks
  namespace: kafka
  labels: {automq.io/cluster: orders}
spec:
  partitions: 12
  config:
    automq.table.topic.enable: true
    automq.table.topic.convert.value.type: by_schema_id
    automq.table.topic.commit.interval.ms: 60000
