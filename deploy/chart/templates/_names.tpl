{{/* Names and labels that all templates share. */}}

{{/* The release's name as a Service may have it, without dots and with a letter first. Gateways make a Service of the
     pool's name, too. */}}
{{- define "convoy.release" -}}
{{- $name := .Release.Name | replace "." "-" }}
{{- regexMatch "^[a-z]" $name | ternary $name (printf "pool-%s" $name) }}
{{- end }}

{{- define "convoy.name" -}}
{{ .Values.fullnameOverride | default (printf "%s-epp" (include "convoy.release" . | trunc 40 | trimSuffix "-")) }}
{{- end }}

{{/* The headless Service by which replicas find each other. */}}
{{- define "convoy.peers" -}}
{{ include "convoy.name" . }}-peers
{{- end }}

{{/* What replicas' certificates carry is NAME.<this>. Two labels, since no certificate may have a wildcard before
     one; without the namespace, so that manifests work in any. */}}
{{- define "convoy.domain" -}}
{{ include "convoy.name" . }}.internal
{{- end }}

{{- define "convoy.credentials" -}}
{{ .Values.router.cluster.credentials.secretName | default (printf "%s-cluster" (include "convoy.name" .)) }}
{{- end }}

{{/* The release's one InferencePool; nothing if it has many, or finds pods by their labels. */}}
{{- define "convoy.pool" -}}
{{- if include "convoy.poolSelector" . }}
{{- else if .Values.router.inferencePool.create }}{{ include "convoy.release" . }}{{ else }}{{ .Values.router.inferencePool.name }}{{ end }}
{{- end }}

{{- define "convoy.selector" -}}
app.kubernetes.io/name: epp
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "convoy.labels" -}}
{{ include "convoy.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: convoy
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* How many replicas there are at least. */}}
{{- define "convoy.replicas" -}}
{{- with .Values.router.epp }}{{ ternary .autoscaling.minReplicas .replicas .autoscaling.enabled }}{{ end }}
{{- end }}

{{/* The ConfigMap with the size that is declared to the cluster. */}}
{{- define "convoy.sizes" -}}
{{ include "convoy.name" . }}-size
{{- end }}

{{/* The files of the picker's configuration; nothing if the built-in one is wanted. */}}
{{- define "convoy.files" -}}
{{- $epp := .Values.router.epp }}
{{- if or $epp.pluginsConfig $epp.pluginsCustomConfig }}
{{- $files := $epp.pluginsCustomConfig }}
{{- if $epp.pluginsConfig }}
{{- $files = merge (dict $epp.pluginsConfigFile (toYaml $epp.pluginsConfig)) $files }}
{{- end }}
{{- toYaml $files }}
{{- else if include "convoy.adjusted" . }}
{{- dict $epp.pluginsConfigFile (include "convoy.adjusted" .) | toYaml }}
{{- end }}
{{- end }}

{{/* The built-in configuration with what the values say of engines, their metrics and parsers. Many pools
     have it as a file in any case, so that the first edit needs no restart either. */}}
{{- define "convoy.adjusted" -}}
{{- $epp := .Values.router.epp }}
{{- $engine := .Values.router.modelServers.type }}
{{- $parsers := $epp.parsers | default (list $epp.parser | compact) }}
{{- if or $parsers $epp.metricsDataSource (ne $engine "vllm") (include "convoy.poolSelector" .) }}
{{- $plugins := list (dict "type" "cost-scorer") (dict "type" "working-set-admission") }}
{{- with $epp.metricsDataSource }}
{{- $plugins = append $plugins (dict "type" "metrics-data-source" "parameters" .) }}
{{- end }}
{{- if ne $engine "vllm" }}
{{- $plugins = append $plugins (dict "type" "core-metrics-extractor" "parameters" (dict "defaultEngine" $engine)) }}
{{- end }}
{{- $scorers := list (dict "pluginRef" "cost-scorer") }}
{{- $config := dict "apiVersion" "llm-d.ai/v1alpha1" "kind" "EndpointPickerConfig" "plugins" $plugins }}
{{- $_ := set $config "schedulingProfiles" (list (dict "name" "default" "plugins" $scorers)) }}
{{- if $parsers }}
{{- $references := list }}
{{- range $parsers }}
{{- $references = append $references (dict "pluginRef" .) }}
{{- end }}
{{- $_ := set $config "requestHandler" (dict "parsers" $references) }}
{{- end }}
{{- toYaml $config }}
{{- end }}
{{- end }}
