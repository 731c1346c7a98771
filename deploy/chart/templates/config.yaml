{{- /* What the picker reads: how many replicas there are at first, and its configuration if it is not the built-in one. */ -}}
# In the pods' template, this number would have every pod start anew when it changes. Those that run keep the one they
# started with. More than three replicas join the others by themselves.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "convoy.sizes" . }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
data: {size: {{ min 3 (int (include "convoy.replicas" .)) | quote }}}
{{- if include "convoy.files" . }}
{{- $epp := .Values.router.epp }}
{{- $files := include "convoy.files" . | fromYaml }}
{{- if not (hasKey $files $epp.pluginsConfigFile) }}
{{- fail (printf "router.epp.pluginsConfigFile: %s is not in router.epp.pluginsCustomConfig, which has %s" $epp.pluginsConfigFile (keys $files | sortAlpha | join ", ")) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "convoy.name" . }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
data: {{- toYaml $files | nindent 2 }}
{{- end }}
{{- range include "convoy.pools" . | fromJsonArray }}
{{- if .pluginsConfig }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .service }}
  labels: {{- include "convoy.labels" $ | nindent 4 }}
data: {{- dict "epp.yaml" (toYaml .pluginsConfig) | toYaml | nindent 2 }}
{{- end }}
{{- end }}
