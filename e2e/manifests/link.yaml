# The cluster `orders` copies the topic `numbers` from the cluster `old`, as a user of that cluster.
apiVersion: automq.io/v1alpha2
kind: AutoMQLink
metadata: {name: old, labels: {automq.io/cluster: orders}}
spec:
  source: {bootstrap: "$bootstrap", secretName: link}
  topics: {include: ["num.*"]}
  startTime: "$start_time"
  bytesPerSecond: 10Mi
---
apiVersion: automq.io/v1alpha2
kind: AutoMQTopic
metadata: {name: numbers, labels: {automq.io/cluster: orders}}
spec: {partitions: 2}
