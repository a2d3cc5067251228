{{- $spec := omit .Values "global" "secureDefaults" "nameOverride" "annotations" "labels" "monitoring" | deepCopy }}
{{- if ne (len (compact (values (default dict .Values.storage)))) 1 }}
  {{- fail "storage needs exactly one of s3, azure and gcs, for example --set storage.s3.bucket=NAME" }}
{{- end }}
{{- if and (eq (toString ($spec.brokers).replicas) "0") (not (hasKey $spec "secondPool")) }}
  {{- fail "brokers.replicas can be 0 only while secondPool has brokers" }}
{{- end }}
{{- $live := dict }}
{{- if .Release.IsUpgrade }}
  {{- $live = lookup "automq.io/v1alpha2" "AutoMQCluster" .Release.Namespace (include "automq-cluster.name" .) }}
{{- end }}
{{- /*
The chart writes `listeners` and `security` only as given, so applying its output never changes them in a stored cluster, even
where `lookup` finds nothing, as with Argo CD. But a replacement or a later rollback would give an omitted field its secure
default and lock clients out. So an upgrade stops until the values describe a cluster that lacks these defaults.
*/}}
{{- with $live.spec }}
  {{- $missing := dict }}
  {{- $names := list }}
  {{- range .listeners }}
    {{- $names = append $names .name }}
  {{- end }}
  {{- if not (or $spec.listeners (has "secure" $names)) }}
    {{- $_ := set $missing "listeners" .listeners }}
  {{- end }}
  {{- if not (or (kindIs "map" $spec.security) (hasKey .security "authorization")) }}
    {{- $_ := set $missing "security" (merge (dict "disableAuthorization" true) .security) }}
  {{- end }}
  {{- with $missing }}
    {{- fail (printf "the chart's defaults are TLS, a login and ACLs, which this cluster lacks. To keep it as it is, add these values: %s" (toJson .)) }}
  {{- end }}
{{- end }}
{{- $annotations := deepCopy (default dict .Values.annotations) }}
{{- /*
An upgrade keeps the replicas that `kubectl scale` or an HPA has set, unless brokers.replicas differs from the last upgrade, whose
value the annotation records. Helm 4's server-side apply would otherwise fail with a conflict over the field.
*/}}
{{- with ($spec.brokers).replicas }}
  {{- $key := "automq.io/chart-replicas" }}
  {{- $given := . | int | toString }}
  {{- $_ := set $annotations $key $given }}
  {{- if eq (dig "metadata" "annotations" $key "" $live) $given }}
    {{- $_ := set $spec.brokers "replicas" (dig "spec" "brokers" "replicas" . $live) }}
  {{- end }}
{{- end -}}
apiVersion: automq.io/v1alpha2
kind: AutoMQCluster
metadata:
  name: {{ include "automq-cluster.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "automq-cluster.labels" . | nindent 4 }}
    {{- with .Values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec: {{- toYaml $spec | nindent 2 }}
  {{- with .Values.monitoring.labels }}
  monitoring:
    labels: {{- toYaml . | nindent 6 }}
  {{- end }}
