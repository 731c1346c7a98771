{{- /* Who the picker is to the API server, and what it may read there. */ -}}
{{- $name := include "convoy.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
  {{- with .Values.router.epp.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
{{- if include "convoy.poolSelector" . }}
# The configurations that pools name in their annotation convoy/config-map.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [list, watch]
{{- end }}
{{- if or (include "convoy.pool" .) (include "convoy.poolSelector" .) }}
- apiGroups: [{{ .Values.router.inferencePool.group }}]
  resources: [inferencepools]
  verbs: [get, list, watch]
# Priorities and models' other names; inferencemodels are those of v1alpha2. The picker does without what is not there.
- apiGroups: [inference.networking.x-k8s.io, llm-d.ai]
  resources: [inferenceobjectives, inferencemodelrewrites, inferencemodels]
  verbs: [get, list, watch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
subjects:
- {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
{{- if .Values.router.monitoring.prometheus.auth.enabled }}
---
# To ask the API server whose token a scraper shows, and whether it may read /metrics.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-auth
  labels: {{- include "convoy.labels" . | nindent 4 }}
subjects:
- {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-scraper
  labels: {{- include "convoy.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ .Values.router.monitoring.prometheus.auth.secretName | default (printf "%s-scraper" $name) }}
  labels: {{- include "convoy.labels" . | nindent 4 }}
  annotations: {kubernetes.io/service-account.name: {{ $name }}-scraper}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-scraper
  labels: {{- include "convoy.labels" . | nindent 4 }}
rules:
- nonResourceURLs: [/metrics]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}-{{ $name }}-scraper
  labels: {{- include "convoy.labels" . | nindent 4 }}
subjects:
- {kind: ServiceAccount, name: {{ $name }}-scraper, namespace: {{ .Release.Namespace }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Namespace }}-{{ $name }}-scraper}
{{- end }}
