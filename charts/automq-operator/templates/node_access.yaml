{{- /*
The admission policy that restricts the operator's changes to nodes, and the permissions of unattended failover. They
share a file so that `helm template --show-only` never prints the permission to patch nodes/status without the policy.
*/ -}}
{{- $name := include "automq-operator.clusterName" . }}
{{- $account := include "automq-operator.serviceAccount" . }}
{{- /* With rbac.create=false, the user who installs the chart may have no cluster-wide permissions. */ -}}
{{- if and (include "automq-operator.hasUnattendedFailover" .) .Values.rbac.create }}
# SAFETY: the chart renders this policy whenever it grants the permission to patch the status of nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  # The name stays the same, so that an upgrade replaces the previous chart's policy in one step.
  name: {{ $name }}-node-taints
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [nodes/status]
  matchConditions:
    - name: the-operators-account
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:{{ $account }}"
  variables:
    # The paths of all changed fields, such as status.conditions. dyn() turns a section into a map, so this includes
    # fields that later Kubernetes versions add. The API server itself writes managedFields and generation.
    - name: changed
      expression: >-
        (
        {{- range $index, $part := list "metadata" "spec" "status" }}
        {{ if $index }}+ {{ end }}dyn(object.{{ $part }}).map(k, !(k in dyn(oldObject.{{ $part }})), '{{ $part }}.' + k)
        + dyn(oldObject.{{ $part }}).map(k,
        !(k in dyn(object.{{ $part }})) || dyn(object.{{ $part }})[k] != dyn(oldObject.{{ $part }})[k], '{{ $part }}.' + k)
        {{- end }}
        ).filter(path, !(path in ['metadata.managedFields', 'metadata.generation']))
    - name: inUse
      expression: object.status.?volumesInUse.orValue([])
  validations:
    - expression: >-
        variables.changed.all(path, path == 'status.volumesInUse')
        && variables.inUse == oldObject.status.?volumesInUse.orValue([]).filter(v, v in variables.inUse)
      message: through nodes/status, the operator may only remove entries from status.volumesInUse
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-node-taints
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}-node-taints
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-failover
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]  # to remove a WAL volume from volumesInUse of a dead node, so that Kubernetes detaches it at once
    resources: [nodes/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-failover
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-failover}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-failover
  namespace: kube-node-lease
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]  # to see whether a node's kubelet still renews its Lease
    resources: [leases]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-failover
  namespace: kube-node-lease
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-failover}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
