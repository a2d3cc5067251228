# Kubernetes' own autoscaler on the resource's scale subresource.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: orders}
spec:
  scaleTargetRef: {apiVersion: automq.io/v1alpha2, kind: AutoMQCluster, name: orders}
  minReplicas: 3
  maxReplicas: 4
  metrics:
    - type: Object
      object:
        describedObject: {apiVersion: automq.io/v1alpha2, kind: AutoMQCluster, name: orders}
        metric: {name: utilisation}
        target: {type: Value, value: "50"}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 60}
