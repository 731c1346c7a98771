{{/* The picker's pod, the same in a StatefulSet and in a Deployment. */}}

{{- define "convoy.args" -}}
{{- $epp := .Values.router.epp }}
{{- $pool := .Values.router.inferencePool }}
{{- $set := dict
  "replica-name" (printf "$(POD_NAME).%s" (include "convoy.domain" .))
  "cluster-peers" (printf "dns:%s:9010" (include "convoy.peers" .))
  "cluster-size" "$(CLUSTER_SIZE)"
  "cluster-cert" "/etc/convoy/cluster/tls.crt"
  "cluster-key" "/etc/convoy/cluster/tls.key"
  "cluster-ca" "/etc/convoy/cluster/ca.crt"
  "termination-grace-period" (printf "%ds" (int $epp.terminationGracePeriodSeconds))
  "metrics-endpoint-auth" .Values.router.monitoring.prometheus.auth.enabled
  "zap-encoder" "json" }}
{{- if include "convoy.poolSelector" . }}
{{- $_ := set $set "pool-selector" (include "convoy.poolSelector" .) }}
{{- $_ := set $set "pool-group" $pool.group }}
{{- $_ := set $set "watch-config-file" true }}
{{- else if include "convoy.pool" . }}
{{- $_ := set $set "pool-name" (include "convoy.pool" .) }}
{{- $_ := set $set "pool-group" $pool.group }}
{{- else }}
{{- $labels := list }}
{{- range $key, $value := .Values.router.modelServers.matchLabels }}
{{- $labels = append $labels (printf "%s=%s" $key $value) }}
{{- end }}
{{- $ports := list }}
{{- range .Values.router.modelServers.targetPorts }}
{{- $ports = append $ports (toString .number) }}
{{- end }}
{{- $_ := set $set "endpoint-selector" (join "," $labels) }}
{{- $_ := set $set "endpoint-target-ports" (join "," $ports) }}
{{- end }}
{{- if ne 9003 (int $epp.grpcHealthPort) }}
{{- $_ := set $set "grpc-health-port" $epp.grpcHealthPort }}
{{- end }}
{{- if include "convoy.files" . }}
{{- $_ := set $set "config-file" (printf "/config/%s" $epp.pluginsConfigFile) }}
{{- end }}
{{- /* Not `merge`, which takes false and "" for values that are not set. */}}
{{- range $name, $value := $epp.flags }}
{{- $_ := set $set $name $value }}
{{- end }}
{{- range $name, $value := $set }}
{{- /* A large whole number would be written as 1e+06. */}}
{{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}
{{- $value = int64 $value }}
{{- end }}
- {{ printf "--%s=%v" $name $value | quote }}
{{- end }}
{{- end }}

{{- define "convoy.pod" -}}
{{- $epp := .Values.router.epp }}
{{- $files := include "convoy.files" . | fromYaml }}
{{- $healthPort := get $epp.flags "grpc-health-port" | default $epp.grpcHealthPort | int }}
metadata:
  labels:
    {{- include "convoy.labels" . | nindent 4 }}
    {{- if eq .Values.provider.name "istio" }}
    sidecar.istio.io/inject: "false"    # its ports have TLS of their own
    {{- end }}
    {{- with $epp.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    kubectl.kubernetes.io/default-container: epp
    {{- if and $files (not (include "convoy.poolSelector" .)) }}
    # Pods start anew with another configuration. Other files beside it, such as a list of endpoints, are watched.
    convoy/configuration: {{ get $files $epp.pluginsConfigFile | sha256sum | trunc 16 | quote }}
    {{- end }}
    {{- with $epp.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  serviceAccountName: {{ include "convoy.name" . }}
  terminationGracePeriodSeconds: {{ $epp.terminationGracePeriodSeconds }}
  {{- with concat $epp.imagePullSecrets .Values.router.imagePullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- with $epp.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  {{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
  {{- if eq $epp.storage.type "claim" }}
  {{- $_ := set $security "fsGroup" 65532 }}
  {{- end }}
  {{- range $key, $value := $epp.podSecurityContext }}
  {{- $_ := set $security $key $value }}
  {{- end }}
  securityContext: {{- toYaml $security | nindent 4 }}
  {{- with $epp.podSpec }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- with $epp.initContainers }}
  initContainers: {{- toYaml . | nindent 2 }}
  {{- end }}
  containers:
  - name: epp
    image: {{ with $epp.image }}{{ .registry }}/{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
    imagePullPolicy: {{ $epp.image.pullPolicy }}
    args:
    {{- include "convoy.args" . | trim | nindent 4 }}
    env:
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: CLUSTER_SIZE, valueFrom: {configMapKeyRef: {name: {{ include "convoy.sizes" . }}, key: size}}}
    {{- with .Values.router.tracing }}
    {{- if .enabled }}
    - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: OTEL_TRACES_EXPORTER, value: otlp}
    - {name: OTEL_EXPORTER_OTLP_ENDPOINT, value: {{ .otelExporterEndpoint | quote }}}
    - {name: OTEL_TRACES_SAMPLER, value: {{ .sampling.sampler | quote }}}
    - {name: OTEL_TRACES_SAMPLER_ARG, value: {{ .sampling.samplerArg | quote }}}
    - name: OTEL_RESOURCE_ATTRIBUTES
      value: k8s.namespace.name=$(NAMESPACE),k8s.pod.name=$(POD_NAME),k8s.node.name=$(NODE_NAME)
    {{- end }}
    {{- end }}
    {{- with $epp.env }}{{ toYaml . | nindent 4 }}{{ end }}
    ports:
    - {name: grpc, containerPort: 9002}
    - {name: grpc-health, containerPort: {{ $healthPort }}}
    - {name: metrics, containerPort: 9090}
    - {name: grpc-peer, containerPort: 9010}
    {{- with $epp.extraContainerPorts }}{{ toYaml . | nindent 4 }}{{ end }}
    {{- $alive := dict "grpc" (dict "port" $healthPort "service" "liveness") }}
    {{- with $epp.startupProbe }}
    startupProbe: {{- merge (deepCopy .) $alive | toYaml | nindent 6 }}
    {{- end }}
    {{- $usual := dict "initialDelaySeconds" 5 "periodSeconds" 10 "timeoutSeconds" 2 }}
    livenessProbe: {{- mergeOverwrite $usual $epp.livenessProbe $alive | toYaml | nindent 6 }}
    {{- $ready := dict "grpc" (dict "port" $healthPort "service" "readiness") }}
    {{- $usual = dict "periodSeconds" 2 "timeoutSeconds" 1 }}
    readinessProbe: {{- mergeOverwrite $usual $epp.readinessProbe $ready | toYaml | nindent 6 }}
    {{- with $epp.lifecycle }}
    lifecycle: {{- toYaml . | nindent 6 }}
    {{- end }}
    resources: {{- toYaml $epp.resources | nindent 6 }}
    {{- $strict := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
    securityContext: {{- mergeOverwrite $strict $epp.securityContext | toYaml | nindent 6 }}
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - {name: cluster, mountPath: /etc/convoy/cluster, readOnly: true}
    {{- if ne $epp.storage.type "none" }}
    - {name: data, mountPath: /var/lib/convoy}
    {{- end }}
    {{- if $files }}
    - {name: config, mountPath: /config, readOnly: true}
    {{- end }}
    {{- with $epp.volumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with $epp.sidecars }}{{ toYaml . | nindent 2 }}{{ end }}
  volumes:
  - name: cluster
    secret: {secretName: {{ include "convoy.credentials" . }}}
  {{- if eq $epp.storage.type "emptyDir" }}
  - name: data
    emptyDir: {sizeLimit: {{ $epp.storage.size }}}
  {{- end }}
  {{- if $files }}
  - name: config
    configMap: {name: {{ include "convoy.name" . }}}
  {{- end }}
  {{- with $epp.volumes }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- with $epp.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $epp.tolerations }}
  tolerations: {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- with $epp.affinity }}
  affinity: {{- toYaml . | nindent 4 }}
  {{- end }}
  topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - maxSkew: 1
    topologyKey: {{ . }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {matchLabels: {{ include "convoy.selector" $ | fromYaml | toJson }}}
  {{- end }}
  {{- with $epp.topologySpreadConstraints }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
