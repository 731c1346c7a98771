# How an Istio gateway treats several replicas: one that fails is left out at once, and for a minute, so that a lost
# node is not tried again and again until Kubernetes notices. Requests go to those that are left, however few.
loadBalancer:
  localityLbSetting: {enabled: false}           # else outlier detection keeps a gateway to its own zone's replicas
connectionPool:
  tcp: {connectTimeout: 1s}
outlierDetection:
  splitExternalLocalOriginErrors: true
  consecutiveLocalOriginFailures: 1
  consecutiveGatewayErrors: 3
  consecutive5xxErrors: 3
  interval: 1s
  baseEjectionTime: 60s
  maxEjectionPercent: 100
  minHealthPercent: 1
