{{- /* The operator's RBAC rules. The code needs each one. There are no wildcards, no exec and no listing of Secrets. */ -}}

{{- /* Rules for each watched namespace. Server-side apply needs create and patch. */ -}}
{{- define "automq-operator.namespaceRules" -}}
- apiGroups: [automq.io]
  resources: [automqclusters]
  verbs: [get, list, watch, patch]
- apiGroups: [automq.io]
  resources: [automqclusters/status]
  verbs: [patch]
- apiGroups: [automq.io]
  resources: [automqtopics, automqusers]
  verbs: [list, watch, patch]
- apiGroups: [automq.io]  # the table worker's user
  resources: [automqusers]
  verbs: [create, delete]
- apiGroups: [automq.io]
  resources: [automqlinks]
  verbs: [list, watch]
- apiGroups: [automq.io]
  resources: [automqtopics/status, automqusers/status, automqlinks/status]
  verbs: [patch]
- apiGroups: [automq.io]  # owner references that block a deletion
  resources: [automqclusters/finalizers]
  verbs: [update]
- apiGroups: [""]  # patch sets a finalizer during a cluster's deletion; granted only if the permission outlasts the namespace
  resources: [pods]
  verbs: [get, list, watch, create, delete{{ if not .Values.watchNamespaces }}, patch{{ end }}]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [list, watch, create, patch]
- apiGroups: [apps]  # the table worker
  resources: [deployments]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [batch]  # backups and restores
  resources: [cronjobs, jobs]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps, services, serviceaccounts]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [autoscaling]  # to report an HPA whose range exceeds the cluster's bounds
  resources: [horizontalpodautoscalers]
  verbs: [list, watch]
- apiGroups: [""]  # to expand WAL volumes, restore their labels, and delete those that are known to be empty
  resources: [persistentvolumeclaims]
  verbs: [list, watch, patch, delete]
- apiGroups: [""]  # the Secrets of clusters, users and links, accessed by name, for certificates and passwords
  resources: [secrets]
  verbs: [get, create, patch]
- apiGroups: [events.k8s.io]  # to post Events, and to read why pods do not start
  resources: [events]
  verbs: [create, list]
{{- end }}

{{- /* Rules for each application namespace: topics, users and the users' Secrets. No workload can be created there. */ -}}
{{- define "automq-operator.applicationRules" -}}
- apiGroups: [automq.io]
  resources: [automqtopics, automqusers]
  verbs: [list, watch, patch]
- apiGroups: [automq.io]
  resources: [automqtopics/status, automqusers/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
{{- end }}

{{- /*
"true" if the operator may release volumes from dead nodes. A missing value counts as true, because
`helm upgrade --reuse-values` keeps the defaults of the previous chart.
*/ -}}
{{- define "automq-operator.hasUnattendedFailover" -}}
{{- if and .Values.rbac.clusterRole (dig "enabled" true (default dict .Values.unattendedFailover)) }}true{{ end -}}
{{- end }}

{{- /* Rules for cluster-scoped objects. Those of unattended failover are in node_access.yaml. */ -}}
{{- define "automq-operator.clusterRules" -}}
- apiGroups: [""]  # to detect that a cluster is deleted with its namespace
  resources: [namespaces]
  verbs: [get]
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [""]  # to retain a volume after its PVC is deleted, unless it is known to be empty
  resources: [persistentvolumes]
  verbs: [list, watch, patch]
- apiGroups: [storage.k8s.io]  # to detach volumes from dead nodes
  resources: [volumeattachments]
  verbs: [list, watch, delete]
{{- if .Values.watchNamespaces }}
- apiGroups: [automq.io]  # a deleted namespace loses its Role before the operator has removed its finalizers there
  resources: [automqclusters]
  verbs: [get, list, watch, patch]
- apiGroups: [automq.io]
  resources: [automqtopics, automqusers]
  verbs: [list, watch, patch]
{{- end }}
{{- end }}
