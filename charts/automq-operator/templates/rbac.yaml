{{- if .Values.rbac.create }}
{{- $name := include "automq-operator.fullname" . }}
{{- $account := include "automq-operator.serviceAccount" . }}
{{- if and (not .Values.rbac.clusterRole) (empty .Values.watchNamespaces) }}
{{- fail "rbac.clusterRole=false needs watchNamespaces: watching all namespaces requires a ClusterRole" }}
{{- end }}
{{- if and .Values.applicationNamespaces (empty .Values.watchNamespaces) }}
{{- fail "applicationNamespaces needs watchNamespaces: without it the operator watches all namespaces already" }}
{{- end }}
# The Lease elects the active replica.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [automq-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace }}
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-lease}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
{{- range concat (default list .Values.watchNamespaces) (default list .Values.applicationNamespaces) | uniq }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "automq-operator.clusterName" $ }}
  namespace: {{ . }}
  labels: {{- include "automq-operator.labels" $ | nindent 4 }}
rules: {{- include (ternary "automq-operator.namespaceRules" "automq-operator.applicationRules" (has . $.Values.watchNamespaces)) $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "automq-operator.clusterName" $ }}
  namespace: {{ . }}
  labels: {{- include "automq-operator.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "automq-operator.clusterName" $ }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- if .Values.rbac.clusterRole }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "automq-operator.clusterName" . }}
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
rules:
  {{- include "automq-operator.clusterRules" . | nindent 2 }}
  {{- if empty .Values.watchNamespaces }}
  {{- include "automq-operator.namespaceRules" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "automq-operator.clusterName" . }}
  labels: {{- include "automq-operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "automq-operator.clusterName" . }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
{{- end }}
{{- end }}
