{{- /*
Rejects an upgrade that would leave a cluster without an operator. `lookup` returns objects only in a real upgrade, so
`helm template` rejects nothing.
*/ -}}
{{- if and .Release.IsUpgrade .Values.watchNamespaces .Values.uninstallCheck.enabled .Values.rbac.create (.Capabilities.APIVersions.Has "automq.io/v1alpha2/AutoMQCluster") }}
{{- $watched := "none" }}
{{- $deployment := lookup "apps/v1" "Deployment" .Release.Namespace (include "automq-operator.fullname" .) }}
{{- range dig "spec" "template" "spec" "containers" list $deployment }}
  {{- range .env }}
    {{- if eq .name "AUTOMQ_OPERATOR_WATCH_NAMESPACES" }}
      {{- $watched = default "" .value }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $left := list }}
{{- if ne $watched "none" }}
  {{- range $place := splitList "," $watched }}
    {{- if not (has $place $.Values.watchNamespaces) }}
      {{- range (lookup "automq.io/v1alpha2" "AutoMQCluster" $place "").items }}
        {{- if not (has .metadata.namespace $.Values.watchNamespaces) }}
          {{- $left = append $left (printf "%s/%s" .metadata.namespace .metadata.name) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $left }}
  {{- fail (printf "watchNamespaces leaves out AutoMQClusters that exist, and no operator would manage them: %s. Delete them first. If another operator takes them over, set uninstallCheck.enabled=false for this upgrade" (join ", " $left)) }}
{{- end }}
{{- end }}
