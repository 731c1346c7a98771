{{- /* How gateways and replicas reach the picker. */ -}}
{{- $name := include "convoy.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
  {{- with .Values.router.epp.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector: {{- include "convoy.selector" . | nindent 4 }}
  ports:
  # TLS all the same: Istio reads "HTTP/2" here, and its DestinationRule adds the TLS.
  - {name: grpc-ext-proc, port: {{ .Values.router.epp.extProcPort }}, targetPort: grpc, appProtocol: kubernetes.io/h2c}
  - {name: http-metrics, port: 9090, targetPort: metrics}
  {{- with .Values.router.extraServicePorts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- if .Values.pools }}
{{- range include "convoy.pools" . | fromJsonArray }}
---
# The picker knows a request's pool by the Service that the gateway called.
apiVersion: v1
kind: Service
metadata:
  name: {{ .service }}
  labels: {{- include "convoy.labels" $ | nindent 4 }}
  {{- with $.Values.router.epp.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector: {{- include "convoy.selector" $ | nindent 4 }}
  ports:
  - {name: grpc-ext-proc, port: {{ $.Values.router.epp.extProcPort }}, targetPort: grpc, appProtocol: kubernetes.io/h2c}
{{- end }}
{{- end }}
---
# Replicas have to find each other before they are ready; gateways must not, so this is a Service of its own.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "convoy.peers" . }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
  annotations:
    networking.istio.io/exportTo: "~"
    {{- with .Values.router.epp.peersService.annotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "convoy.selector" . | nindent 4 }}
  ports:
  - {name: grpc-peer, port: 9010, targetPort: grpc-peer}
{{- with .Values.router.epp.networkPolicy }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "convoy.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: grpc-peer}]
    from:
    - podSelector:
        matchLabels: {{- include "convoy.selector" $ | nindent 10 }}
  - ports: [{port: grpc}]
    {{- with .gateways }}
    from: {{- toYaml . | nindent 4 }}
    {{- end }}
  - ports: [{port: metrics}]
    {{- with .scrapers }}
    from: {{- toYaml . | nindent 4 }}
    {{- end }}
  - ports: [{port: grpc-health}]        # the kubelet, and GKE's load balancer
{{- end }}
{{- end }}
