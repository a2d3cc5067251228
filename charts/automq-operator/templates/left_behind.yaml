{{- /*
An upgrade after which no operator would look after a cluster is refused. Helm shows what exists to a real upgrade alone: `helm template`
sees nothing here, and refuses nothing.
*/ -}}
{{- if and .Release.IsUpgrade .Values.watchNamespaces .Values.uninstallCheck.enabled .Values.rbac.create (.Capabilities.APIVersions.Has "automq.io/v1alpha1/AutoMQCluster") }}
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
      {{- range (lookup "automq.io/v1alpha1" "AutoMQCluster" $place "").items }}
        {{- if not (has .metadata.namespace $.Values.watchNamespaces) }}
          {{- $left = append $left (printf "%s/%s" .metadata.namespace .metadata.name) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $left }}
  {{- fail (printf "watchNamespaces leaves out AutoMQClusters that exist, and nobody could end them: %s. Delete them first; or, if another operator takes them over, set uninstallCheck.enabled=false for this upgrade" (join ", " $left)) }}
{{- end }}
{{- end }}
