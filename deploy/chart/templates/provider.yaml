{{- /* What the gateway has to know beyond the pool. */ -}}
{{- $name := include "convoy.name" . }}
{{- $several := lt 1 (int (include "convoy.replicas" .)) }}
{{- if eq .Values.provider.name "istio" }}
{{- $policy := dict "tls" (dict "mode" "SIMPLE" "insecureSkipVerify" true) }}
{{- if $several }}
{{- /* Gateways notice at once that a replica died. Alone it must not be ejected: nobody would be left. */}}
{{- $policy = fromYaml (.Files.Get "files/several-replicas.yaml") | merge $policy }}
{{- end }}
{{- if .Values.provider.istio.http2KeepAlive }}
{{- $keepalive := dict "http2KeepAlive" (dict "interval" "250ms" "timeout" "1s") }}
{{- $policy = mergeOverwrite $policy (dict "connectionPool" (dict "http" $keepalive)) }}
{{- end }}
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
spec:
  host: {{ .Values.provider.istio.destinationRule.host | default $name }}
  trafficPolicy: {{- mergeOverwrite $policy .Values.provider.istio.destinationRule.trafficPolicy | toYaml | nindent 4 }}
{{- else if eq .Values.provider.name "gke" }}
{{- $target := dict "group" .Values.router.inferencePool.group "kind" "InferencePool" "name" (include "convoy.pool" .) }}
# The load balancer asks the model servers themselves, beside the picker.
apiVersion: networking.gke.io/v1
kind: HealthCheckPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
spec:
  targetRef: {{ toJson $target }}
  default:
    timeoutSec: 2
    checkIntervalSec: 2
    config:
      type: HTTP
      httpHealthCheck: {requestPath: /health, port: {{ (first .Values.router.modelServers.targetPorts).number }}}
---
apiVersion: networking.gke.io/v1
kind: GCPBackendPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
spec:
  targetRef: {{ toJson $target }}
  default:
    timeoutSec: 300                   # an answer takes as long as its tokens do; the default of 30 s cuts it
    logging: {enabled: true}
{{- end }}
