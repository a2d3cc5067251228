{{- /* `helm upgrade --reuse-values` from a chart without a console leaves these values unset. */}}
{{- if (.Values.console).enabled }}
{{- $name := printf "%s-console" (include "automq-operator.fullname" .) }}
{{- $role := printf "%s-console" (include "automq-operator.clusterName" .) }}
{{- $namespace := default .Release.Namespace .Values.console.namespace }}
{{- /* The name label differs from the operator's, so that its Deployment, PodDisruptionBudget and PodMonitor do not select these pods. */}}
{{- $selector := dict "app.kubernetes.io/name" "automq-console" "app.kubernetes.io/instance" .Release.Name }}
{{- $labels := merge (dict "app.kubernetes.io/component" "console") $selector (include "automq-operator.labels" . | fromYaml) }}
{{- $metadata := dict "name" $name "namespace" .Release.Namespace "labels" $labels }}
# The console is exposed through an Ingress, so it has its own ServiceAccount, which may only list pods and Services.
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml (dict "name" $role "namespace" $namespace "labels" $labels) | nindent 2 }}
rules: [{apiGroups: [""], resources: [pods, services], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml (dict "name" $role "namespace" $namespace "labels" $labels) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}]
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml (merge (dict) $labels .Values.podLabels) | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- set (include "automq-operator.pod" . | fromYaml) "serviceAccountName" $name | toYaml | nindent 6 }}
      containers:
        - name: console
          image: {{ include "automq-operator.image" . }}
          imagePullPolicy: {{ include "automq-operator.pullPolicy" . }}
          args: [console, --namespace, {{ $namespace | quote }}, --all-interfaces]
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.console.resources | nindent 12 }}
---
apiVersion: v1
kind: Service
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  selector: {{- toYaml $selector | nindent 4 }}
  ports: [{name: http, port: 8080, targetPort: http}]
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http, protocol: TCP}]
{{- end }}
{{- with .Values.console.ingress }}
{{- if .host }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- toYaml (merge (dict "annotations" .annotations) $metadata) | nindent 2 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  tls:
    - hosts: [{{ .host | quote }}]
      {{- with .tlsSecret }}
      secretName: {{ . | quote }}
      {{- end }}
  rules:
    - host: {{ .host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: {{ $name }}, port: {name: http}}}
{{- end }}
{{- end }}
{{- end }}
