# Many pools behind one cluster, of which somebody else makes one: helm install convoy deploy/chart
pools:
- name: chat
  matchLabels: {app: chat}
  inferenceObjectives: [{name: interactive, priority: 5}]
- name: code
  matchLabels: {app: code}
  targetPorts: [{number: 8000}, {number: 8001}]
  service: code-picker
  baseModel: qwen-coder
  pluginsConfig:
    apiVersion: llm-d.ai/v1alpha1
    kind: EndpointPickerConfig
    featureGates: [flowControl]
    plugins:
    - type: cost-scorer
    - type: working-set-admission
    - {type: models-responder, parameters: {allPools: true}}
- {name: legal, create: false}
provider: {name: istio}
httpRoute: {create: true}
