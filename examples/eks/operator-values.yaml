# Values for charts/automq-operator on EKS. See docs/get-started/eks.md.

affinity:
  # The operator drains Spot nodes, so it must not run on one.
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: karpenter.sh/capacity-type, operator: NotIn, values: [spot]}
  # An affinity replaces the chart's default, which keeps the two replicas apart.
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app.kubernetes.io/name: automq-operator}

monitoring:
  labels: {release: prometheus}  # the Helm release of kube-prometheus-stack
  podMonitor: {enabled: true}
  prometheusRule: {enabled: true}
