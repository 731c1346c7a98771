{{/* The pools of a release: one, or many behind one cluster of replicas. */}}

{{/* The labels of the pools to serve; nothing if the release has one pool. */}}
{{- define "convoy.poolSelector" -}}
{{- if .Values.poolSelector }}{{ .Values.poolSelector }}
{{- else if .Values.pools }}convoy/picker={{ include "convoy.name" . }}
{{- end }}
{{- end }}

{{/* The labels by which that selector finds the pools that the chart makes. */}}
{{- define "convoy.poolLabels" -}}
{{- $selector := include "convoy.poolSelector" . }}
{{- $labels := dict }}
{{- range without (splitList "," $selector) "" "*" }}
{{- $pair := regexSplit "==?" (nospace .) -1 }}
{{- if not (regexMatch `^[-\w./]+==?[-\w.]*$` (nospace .)) }}
{{- fail (printf "poolSelector: %s names no labels that the chart could give its pools; write KEY=VALUE,KEY=VALUE or *" $selector) }}
{{- end }}
{{- $_ := set $labels (first $pair) (last $pair) }}
{{- end }}
{{- merge (include "convoy.labels" . | fromYaml) $labels | toYaml }}
{{- end }}

{{/* A list of the pools, each with all keys of an entry of `pools`, and the name of its `route`. */}}
{{- define "convoy.pools" -}}
{{- $router := .Values.router }}
{{- $pools := list }}
{{- if include "convoy.poolSelector" . }}
{{- range .Values.pools }}
{{- $pool := dict
  "create" true
  "route" .name
  "service" (printf "%s-%s" .name (include "convoy.name" $))
  "targetPorts" $router.modelServers.targetPorts }}
{{- /* Not `merge`, which takes false for a value that is not set. */}}
{{- range $key, $value := . }}
{{- $_ := set $pool $key $value }}
{{- end }}
{{- $pools = append $pools $pool }}
{{- end }}
{{- else }}
{{- $pools = dict
  "name" (include "convoy.pool" .)
  "create" $router.inferencePool.create
  "route" (include "convoy.release" .)
  "service" (include "convoy.name" .)
  "matchLabels" $router.modelServers.matchLabels
  "targetPorts" $router.modelServers.targetPorts
  "inferenceObjectives" $router.inferenceObjectives
  "headerMatches" .Values.httpRoute.headerMatches
  "baseModel" .Values.httpRoute.baseModel | list }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{/* The headers that the route of a pool matches. */}}
{{- define "convoy.headers" -}}
{{- $headers := .headerMatches | default dict }}
{{- if .baseModel }}
{{- $headers = merge (dict "X-Gateway-Base-Model-Name" .baseModel) $headers }}
{{- end }}
{{- toJson $headers }}
{{- end }}

{{/* Fails on values for many pools that would have no effect, or make two objects of one name. */}}
{{- define "convoy.checkPools" -}}
{{- range $path, $value := dict
  "router.modelServers.matchLabels" .Values.router.modelServers.matchLabels
  "router.inferencePool.name" .Values.router.inferencePool.name
  "router.inferenceObjectives" .Values.router.inferenceObjectives
  "httpRoute.headerMatches" .Values.httpRoute.headerMatches
  "httpRoute.baseModel" .Values.httpRoute.baseModel }}
{{- if $value }}
{{- fail (printf "%s: it is for a release with one pool; beside pools or poolSelector, set it in an entry of pools" $path) }}
{{- end }}
{{- end }}
{{- $taken := dict
  (printf "the Service %s" (include "convoy.name" .)) "the release"
  (printf "the Service %s" (include "convoy.peers" .)) "the release" }}
{{- range $pool := include "convoy.pools" . | fromJsonArray }}
{{- if and .create (not .matchLabels) }}
{{- fail (printf "pools: %s has no matchLabels, so no pod can be found; set the labels of its model servers" .name) }}
{{- end }}
{{- if and (not .create) .matchLabels }}
{{- fail (printf "pools: %s has create: false, so its matchLabels have no effect; remove one of them" .name) }}
{{- end }}
{{- if lt 63 (len .service) }}
{{- fail (printf "pools: the Service %s has more than 63 characters; give %s a shorter one with `service`" .service .name) }}
{{- end }}
{{- $wanted := list (printf "the name %s" .name) (printf "the Service %s" .service) }}
{{- range .inferenceObjectives }}
{{- $wanted = append $wanted (printf "the InferenceObjective %s" .name) }}
{{- end }}
{{- if and $.Values.httpRoute.create .create }}
{{- $wanted = append $wanted (printf "a route for the headers %s (headerMatches, baseModel)" (include "convoy.headers" .)) }}
{{- end }}
{{- range $wanted }}
{{- if hasKey $taken . }}
{{- fail (printf "pools: %s and %s both have %s; give each its own" (get $taken .) $pool.name .) }}
{{- end }}
{{- $_ := set $taken . $pool.name }}
{{- end }}
{{- end }}
{{- end }}
