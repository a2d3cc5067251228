# A pod in one zone from which librdkafka clients connect with TLS. No client setting names the zone.
apiVersion: v1
kind: Pod
metadata: {name: client-$zone}
spec:
  nodeSelector: {topology.kubernetes.io/zone: $zone}
  terminationGracePeriodSeconds: 0
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: client
      image: $broker_image
      imagePullPolicy: IfNotPresent
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      command: [sleep, infinity]
      env: [{name: PYTHONPATH, value: /code}]
      volumeMounts:
        - {name: code, mountPath: /code/chaos}
        - {name: ca, mountPath: /ca}
  volumes:
    - {name: code, configMap: {name: chaos}}
    - {name: ca, configMap: {name: orders-ca}}
