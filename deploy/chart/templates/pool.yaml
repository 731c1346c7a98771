{{- /* The pools, their priorities, and routes to them. */ -}}
{{- $many := include "convoy.poolSelector" . }}
{{- $common := .Values.router.inferencePool }}
{{- $isV1 := eq $common.group "inference.networking.k8s.io" }}
{{- if $many }}
{{- include "convoy.checkPools" . }}
{{- else if and (not .Values.router.modelServers.matchLabels) (or $common.create (not $common.name)) }}
{{- fail "router.modelServers.matchLabels: empty, so no pod can be found; set the labels of your model servers, such as --set router.modelServers.matchLabels.app=vllm" }}
{{- end }}
{{- /* The version that the cluster serves; without a cluster, the one of its time: GAIE had these objects up to 1.5. */}}
{{- $version := $isV1 | ternary "llm-d.ai/v1alpha2" "inference.networking.x-k8s.io/v1alpha2" }}
{{- range list "inference.networking.x-k8s.io/v1alpha2" "llm-d.ai/v1" "llm-d.ai/v1alpha2" }}
{{- if $.Capabilities.APIVersions.Has (printf "%s/InferenceObjective" .) }}
{{- $version = . }}
{{- end }}
{{- end }}
{{- range $pool := include "convoy.pools" . | fromJsonArray }}
{{- if .create }}
---
apiVersion: {{ $common.group }}/{{ ternary "v1" "v1alpha2" $isV1 }}
kind: InferencePool
metadata:
  name: {{ .name }}
  labels: {{- include ($many | empty | ternary "convoy.labels" "convoy.poolLabels") $ | nindent 4 }}
  {{- if .pluginsConfig }}
  annotations: {convoy/config-map: {{ .service }}}
  {{- end }}
spec:
  {{- if $isV1 }}
  selector:
    matchLabels: {{- toYaml .matchLabels | nindent 6 }}
  targetPorts: {{- toYaml .targetPorts | nindent 2 }}
  endpointPickerRef:
    name: {{ .service }}
    port: {number: {{ $.Values.router.epp.extProcPort }}}
    failureMode: {{ $common.failureMode }}
  {{- else }}
  {{- if lt 1 (len .targetPorts) }}
  {{- $path := $many | empty | ternary "router.modelServers.targetPorts" (printf "pools: targetPorts of %s" .name) }}
  {{- fail (printf "%s: a v1alpha2 pool has one port; take router.inferencePool.group: inference.networking.k8s.io for more" $path) }}
  {{- end }}
  selector: {{- toYaml .matchLabels | nindent 4 }}
  targetPortNumber: {{ (first .targetPorts).number }}
  extensionRef:
    name: {{ .service }}
    portNumber: {{ $.Values.router.epp.extProcPort }}
    failureMode: {{ $common.failureMode }}
  {{- end }}
{{- end }}
{{- range .inferenceObjectives }}
---
apiVersion: {{ $version }}
kind: InferenceObjective
metadata:
  name: {{ .name }}
  labels: {{- include "convoy.labels" $ | nindent 4 }}
spec:
  priority: {{ int64 .priority }}
  {{- $reference := dict "group" $common.group "name" $pool.name }}
  {{- if eq $version "llm-d.ai/v1" }}
  poolRefs: [{{ toJson $reference }}]
  {{- else }}
  poolRef: {{ toJson $reference }}
  {{- end }}
{{- end }}
{{- with $.Values.httpRoute }}
{{- /* One of many pools that somebody else made has its route already. */}}
{{- if and .create (or $pool.create (not $many)) }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $pool.route }}
  labels: {{- include "convoy.labels" $ | nindent 4 }}
spec:
  parentRefs:
  - name: {{ .inferenceGatewayName }}
    {{- with .inferenceGatewayNamespace }}
    namespace: {{ . }}
    {{- end }}
  rules:
  - backendRefs:
    - {group: {{ $common.group }}, kind: InferencePool, name: {{ $pool.name }}}
    {{- with include "convoy.headers" $pool | fromJson }}
    matches:
    - headers:
      {{- range $header, $value := . }}
      - {name: {{ $header }}, value: {{ $value | quote }}}
      {{- end }}
    {{- end }}
    {{- if ne $.Values.provider.name "gke" }}
    timeouts: {request: {{ .requestTimeout }}}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
