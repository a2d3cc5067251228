# The catalog's login, a topic that becomes a table, and a user that writes to the topic.
apiVersion: v1
kind: Secret
metadata: {name: catalog}
stringData:
  credential: |
    $access_key:$secret_key
---
apiVersion: automq.io/v1alpha2
kind: AutoMQTopic
metadata: {name: numbers, labels: {automq.io/cluster: orders}}
spec:
  partitions: 3
  config:
    automq.table.topic.enable: true
    automq.table.topic.convert.value.type: string
    automq.table.topic.commit.interval.ms: 3000
---
apiVersion: automq.io/v1alpha2
kind: AutoMQUser
metadata: {name: producer, labels: {automq.io/cluster: orders}}
spec:
  allow: [{topics: [numbers], to: [Read, Write]}]
