# What Istio's guide to inference has beside the picker: model servers, played by a simulator, a gateway and a route.
# Istio 1.28 and newer, installed with ENABLE_GATEWAY_API_INFERENCE_EXTENSION=true for istiod.
apiVersion: v1
kind: Namespace
metadata: {name: istio-ingress}
---
apiVersion: v1
kind: Namespace
metadata: {name: inference-model-server}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: inference-model-server-deployment
  namespace: inference-model-server
spec:
  replicas: 3
  selector:
    matchLabels: {app: inference-model-server}
  template:
    metadata:
      labels: {app: inference-model-server}
    spec:
      containers:
      - name: vllm-sim
        image: ghcr.io/llm-d/llm-d-inference-sim:v0.7.1
        args:
        - --model=meta-llama/Llama-3.1-8B-Instruct
        - --port=8000
        - --max-loras=2
        - --lora-modules
        - '{"name": "reviews-1"}'
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        ports:
        - {name: http, containerPort: 8000}
        resources:
          requests: {cpu: 20m}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: gateway, namespace: istio-ingress}
spec:
  gatewayClassName: istio
  listeners:
  - name: http
    port: 80
    protocol: HTTP
    allowedRoutes: {namespaces: {from: All}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: httproute-for-inferencepool, namespace: inference-model-server}
spec:
  parentRefs:
  - {name: gateway, namespace: istio-ingress, sectionName: http}
  rules:
  - matches:
    - path: {type: PathPrefix, value: /v1}
    backendRefs:
    - {group: inference.networking.k8s.io, kind: InferencePool, name: inference-model-server-pool}
---
# Clients get the id by which `eppctl explain` finds their request.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: request-id, namespace: istio-ingress}
spec:
  targetRefs:
  - {group: gateway.networking.k8s.io, kind: Gateway, name: gateway}
  configPatches:
  - applyTo: NETWORK_FILTER
    match: {context: GATEWAY, listener: {filterChain: {filter: {name: envoy.filters.network.http_connection_manager}}}}
    patch:
      operation: MERGE
      value:
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          always_set_request_id_in_response: true
