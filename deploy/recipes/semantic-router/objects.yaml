# vLLM's semantic router chooses the model, then Convoy the server. Install the semantic router as its guide for Istio says,
# and apply this instead of the guide's destinationrule.yaml, envoyfilter.yaml and routes.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: inference-gateway}
spec:
  gatewayClassName: istio
  listeners:
  - {name: http, port: 80, protocol: HTTP}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: semantic-router}
spec:
  host: semantic-router.vllm-semantic-router-system.svc.cluster.local
  trafficPolicy:
    tls: {mode: DISABLE}
---
# The filter needs a name of its own. Under the guide's name, which is that of Istio's filter for pools, the pools'
# settings would apply to it as well: requests would go to the picker twice, and never to the semantic router.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: semantic-router}
spec:
  targetRefs:
  - {group: gateway.networking.k8s.io, kind: Gateway, name: inference-gateway}
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      context: GATEWAY
      listener:
        filterChain:
          filter: {name: envoy.filters.network.http_connection_manager}
    patch:
      operation: INSERT_FIRST
      value:
        name: semantic-router
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.ext_proc.v3.ExternalProcessor
          failure_mode_allow: true
          allow_mode_override: true
          message_timeout: 300s
          processing_mode:
            request_header_mode: SEND
            request_body_mode: BUFFERED
            request_trailer_mode: SKIP
            response_header_mode: SEND
            response_body_mode: NONE
            response_trailer_mode: SKIP
          grpc_service:
            envoy_grpc:
              cluster_name: outbound|50051||semantic-router.vllm-semantic-router-system.svc.cluster.local
---
# A route for each pool: Istio gives two pools in one rule the same picker. The semantic router says its choice in one of
# the two headers, by its release.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: llama3-8b}
spec:
  parentRefs:
  - {name: inference-gateway}
  rules:
  - matches:
    - headers: [{name: x-selected-model, value: llama3-8b}]
    - headers: [{name: x-vsr-route-model, value: llama3-8b}]
    backendRefs:
    - {group: inference.networking.k8s.io, kind: InferencePool, name: llama3-8b}
    timeouts: {request: 300s}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: phi4-mini}
spec:
  parentRefs:
  - {name: inference-gateway}
  rules:
  - matches:
    - headers: [{name: x-selected-model, value: phi4-mini}]
    - headers: [{name: x-vsr-route-model, value: phi4-mini}]
    backendRefs:
    - {group: inference.networking.k8s.io, kind: InferencePool, name: phi4-mini}
    timeouts: {request: 300s}
---
# Clients get the id by which `eppctl explain` finds their request.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: request-id}
spec:
  targetRefs:
  - {group: gateway.networking.k8s.io, kind: Gateway, name: inference-gateway}
  configPatches:
  - applyTo: NETWORK_FILTER
    match: {context: GATEWAY, listener: {filterChain: {filter: {name: envoy.filters.network.http_connection_manager}}}}
    patch:
      operation: MERGE
      value:
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          always_set_request_id_in_response: true
