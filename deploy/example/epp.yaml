# epp --config-file epp.yaml
apiVersion: llm-d.ai/v1alpha1
kind: EndpointPickerConfig
plugins:
- {type: file-discovery, parameters: {path: endpoints.yaml, watchFile: true}}
- type: cost-scorer
- type: working-set-admission
schedulingProfiles:
- name: default
  plugins:
  - {pluginRef: cost-scorer}
dataLayer:
  discovery: {pluginRef: file-discovery}
