# A picker that the Prometheus Operator scrapes, for scaled-object.yaml. It also gets the chart's alerts.
# helm install my-model deploy/chart -f deploy/recipes/keda/values.yaml
router:
  modelServers:
    matchLabels: {app: vllm}
  monitoring:
    prometheus: {enabled: true}
