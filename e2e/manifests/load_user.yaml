# The user of the `load` fixture's clients in a cluster with ACLs.
apiVersion: automq.io/v1alpha2
kind: AutoMQUser
metadata: {name: load, labels: {automq.io/cluster: orders}}
spec:
  allow:
    - {topics: [numbers], to: [Create, DescribeConfigs, Read, Write]}
    - {groups: ["chaos*"], to: [Read]}
