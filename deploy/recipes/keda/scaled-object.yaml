# Scales the model servers of the Deployment `vllm` on Convoy's metrics. It needs KEDA, and the picker of values.yaml:
# kubectl apply -f deploy/recipes/keda/scaled-object.yaml
#
# Each trigger asks for its query's value over its threshold, in servers, and the larger number wins. All replicas of the
# picker report the same values, so the queries take their maximum. With many pools, add the label `pool` to both.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: vllm}
spec:
  scaleTargetRef: {name: vllm}
  minReplicaCount: 1                    # an empty pool has no working set to scale on
  maxReplicaCount: 16
  triggers:
  # Conversations should fill 70 % of the KV caches. The rest takes up growth while new servers start.
  - type: prometheus
    name: demand
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring:9090
      query: max(convoy_pool_demand_servers{namespace="default",pod=~"my-model-epp-.+"})
      threshold: "0.7"
      ignoreNullValues: "false"         # missing metrics must not shrink the pool
  # Prompts that are not reused fill no cache, but keep servers busy: allow each ten seconds of pending prefill.
  - type: prometheus
    name: prefill-backlog
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring:9090
      query: max(convoy_pool_prefill_backlog_seconds{namespace="default",pod=~"my-model-epp-.+"})
      threshold: "10"
      ignoreNullValues: "false"
