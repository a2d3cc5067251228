# For the operator's writes alone: some fail after a wait, and those of its Lease pass after one.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: $namespace}
webhooks:
  - name: fails.e2e.automq.io
    failurePolicy: Fail
    timeoutSeconds: 10
    rules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        operations: ["*"]
        resources: [automqclusters/status, events, selfsubjectaccessreviews]
    clientConfig: &server {url: "https://$address:8443"}
    matchConditions: &operator
      - {name: operator, expression: "request.userInfo.username == 'system:serviceaccount:$namespace:automq-operator'"}
    admissionReviewVersions: [v1]
    sideEffects: None
  - name: ignored.e2e.automq.io
    failurePolicy: Ignore
    timeoutSeconds: 5
    rules: [{apiGroups: [coordination.k8s.io], apiVersions: ["*"], operations: ["*"], resources: [leases]}]
    clientConfig: *server
    matchConditions: *operator
    admissionReviewVersions: [v1]
    sideEffects: None
