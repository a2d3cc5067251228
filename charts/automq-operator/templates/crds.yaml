{{- if .Values.crds.install }}
{{ .Files.Get "files/automqclusters.yaml" }}
---
{{ .Files.Get "files/automqtopics.yaml" }}
---
{{ .Files.Get "files/automqusers.yaml" }}
---
{{ .Files.Get "files/automqlinks.yaml" }}
{{- end }}
