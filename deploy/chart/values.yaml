# All values, with their defaults. Those that llm-d-router's chart also has mean the same. Its haMode, crossReplica and
# clusterDomain have no effect: every replica serves, and they share what they know by themselves.

# The name of the picker's objects, if an existing pool names its Service; "" means <release>-epp.
fullnameOverride: ""

# Many pools behind one cluster of replicas (docs/pools.md), instead of the one that `router` describes. Pools and
# configurations then change without a restart. Group and failure mode are those of `router.inferencePool`.
#   - name: chat                      # of the InferencePool
#     matchLabels: {app: chat}        # of its model servers
#     targetPorts: [{number: 8000}]   # without it, those of `router.modelServers`
#     service: chat-picker            # what gateways call, and its ConfigMap; without it, <pool>-<release>-epp
#     pluginsConfig: {}               # its own EndpointPickerConfig; without it, that of `router.epp`
#     inferenceObjectives: []         # as in `router`; no two pools can have the same name for one
#     headerMatches: {x-model: chat}  # as in `httpRoute`, like baseModel; no two pools can have the same
#   - name: code
#     create: false                   # somebody else makes the pool and its route; the chart makes its Service
pools: []
# The labels of the InferencePools to serve, whoever makes them: "team=a", or "*" for all in the namespace. The chart
# gives them to the pools that it makes. With `pools`, "" means convoy/picker=<release>-epp.
poolSelector: ""

router:
  imagePullSecrets: []
  extraServicePorts: []               # of the Service that gateways use

  # The pods that serve the model. `matchLabels` is required unless `inferencePool.name` names an existing pool.
  modelServers:
    matchLabels: {}
    targetPorts:
    - number: 8000
    # The engine of pods without the label llm-d.ai/engine-type: vllm, sglang, trtllm-serve, triton-tensorrt-llm, triton
    # or atom. It has no effect beside a configuration of your own, like epp.parsers and epp.metricsDataSource.
    type: vllm

  inferencePool:
    create: true                      # an InferencePool with the release's name
    # With `create: false`: the name of an existing pool; "" finds pods by `modelServers` alone.
    name: ""
    # inference.networking.k8s.io, or inference.networking.x-k8s.io for a v1alpha2 pool.
    group: inference.networking.k8s.io
    failureMode: FailOpen             # without a picker, the gateway spreads requests itself; FailClose: refuses them

  # Priorities that requests name in the header x-llm-d-inference-objective: [{name: interactive, priority: 5}]
  inferenceObjectives: []

  epp:
    # StatefulSet: replicas keep their names and, with `storage.type: claim`, their disks. Deployment: a replica on a
    # lost node is replaced after minutes; a StatefulSet replaces it only when the node is removed.
    workload: StatefulSet
    replicas: 3
    # The image is in no public registry: `deploy/build-image` builds it. The default name works on nodes into which it
    # was loaded (`kind load image-archive`); otherwise push it to a registry, and set its name here.
    image:
      registry: localhost/convoy
      repository: epp
      tag: ""                         # the chart's appVersion
      pullPolicy: IfNotPresent
    imagePullSecrets: []

    # Flags of epp by name: {v: 4, response-observation: "off"}. `epp --help` lists them.
    flags: {}
    env: []

    # Files for flags such as cert-path, metrics-cert-dir and cluster-secret-file.
    volumes: []                       # [{name: tls, secret: {secretName: epp-tls}}]
    volumeMounts: []                  # [{name: tls, mountPath: /tls, readOnly: true}]

    extProcPort: 9002                 # the port of the Service that gateways use
    grpcHealthPort: 9003
    extraContainerPorts: []
    parsers: []                       # those that may read requests, such as [openai-parser]; []: all
    # How metrics pages are read: {scheme: https, path: /metrics, insecureSkipVerify: false}
    metricsDataSource: {}

    # An EndpointPickerConfig, as YAML; {}: the built-in one. If `pluginsConfigFile` names a file of
    # `pluginsCustomConfig`, that is used instead.
    pluginsConfig: {}
    pluginsConfigFile: default-plugins.yaml
    pluginsCustomConfig: {}

    # Where the log of the shared index is stored. emptyDir: survives the restart of a container; a new pod gets the
    # index from the others. claim: survives the restart of all replicas at once (StatefulSet only). none: in memory,
    # 64 MB at most.
    storage:
      type: emptyDir
      size: 2Gi
      storageClassName: ""

    # The limit covers the index (1 GiB, or up to 3 with very short prompts), 1 GiB of bodies and 1 GiB in transit:
    # the defaults of epp's own limits.
    resources:
      requests: {cpu: 500m, memory: 512Mi}
      limits: {memory: 6Gi}

    terminationGracePeriodSeconds: 130
    # Timings of the probes, such as {periodSeconds: 5, failureThreshold: 6}. There is a startup probe if it has any.
    startupProbe: {}
    livenessProbe: {}
    readinessProbe: {}
    lifecycle: {}
    deploymentStrategy: {}            # of a Deployment; {}: one pod more at a time, and none fewer
    podDisruptionBudget:
      enabled: true                   # only with more than one replica
      maxUnavailable: 1               # or minAvailable
    # Scales by CPU. Replicas beyond `minReplicas` join the cluster by themselves.
    autoscaling:
      enabled: false
      minReplicas: 3
      maxReplicas: 8
      targetCPUUtilizationPercentage: 80
    # Lets only replicas reach the cluster's port. With peers given, only those reach the other ports:
    # [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: istio-ingress}}}]
    networkPolicy:
      enabled: false
      gateways: []
      scrapers: []

    # Both are merged over what the chart sets. No user is set, since the image has one.
    podSecurityContext: {}
    securityContext: {}
    # Other containers in the pods, and any field of a pod's spec that the chart does not set: {hostNetwork: true}
    initContainers: []
    sidecars: []
    podSpec: {}
    serviceAccount: {annotations: {}}
    service: {annotations: {}}        # the one that gateways use
    peersService: {annotations: {}}   # the one by which replicas find each other
    podAnnotations: {}
    podLabels: {}
    nodeSelector: {}
    tolerations: []
    affinity: {}
    # In addition to the constraints for zones and nodes that the chart sets.
    topologySpreadConstraints: []
    priorityClassName: ""

  # Certificates for connections between replicas.
  cluster:
    credentials:
      # chart: made at the first installation and kept on upgrades. Argo CD and `helm template` do not read the cluster
      # and would make new ones each time: use cert-manager or secret with them.
      # cert-manager: issued and renewed by it.
      # secret: you make it; `deploy/credentials` prints one.
      source: chart
      secretName: ""                  # <release>-epp-cluster

  # Spans of requests and of the process, for an OpenTelemetry collector.
  tracing:
    enabled: false
    otelExporterEndpoint: http://localhost:4317
    sampling: {sampler: parentbased_traceidratio, samplerArg: "0.1"}

  monitoring:
    interval: 10s
    provider: {name: ""}              # gmp: Google's managed Prometheus, as with `prometheus.kind: PodMonitoring`
    prometheus:
      enabled: false                  # an object that has Prometheus scrape the picker
      # ServiceMonitor or PodMonitor: of the Prometheus operator. PodMonitoring: of Google's managed one, without alerts.
      kind: ServiceMonitor
      extraLabels: {}                 # labels by which your Prometheus selects monitors and rules
      rules: true                     # alerts, each with its remedy
      auth:
        enabled: false                # scrapers need a token; requires rights beyond the namespace
        secretName: ""                # of the Secret with a scraper's token; <release>-epp-scraper
    dashboard:
      enabled: false                  # a ConfigMap that Grafana's sidecar loads
      labels: {grafana_dashboard: "1"}

# The gateway: none, istio or gke.
provider:
  name: none
  istio:
    # Switch it on with Istio 1.31 and newer, which first knows it: gateways then leave out a replica on a lost node after
    # two seconds. Without it they send requests there, which fail, until Kubernetes notices. What is under way on a lost
    # node fails in any case. Leave it off with a single replica.
    http2KeepAlive: false
    destinationRule:
      host: ""                        # the picker's Service; those of `pools` get rules of their own
      trafficPolicy: {}               # merged over what the chart sets

# A route from a Gateway to each pool.
httpRoute:
  create: false
  inferenceGatewayName: inference-gateway
  inferenceGatewayNamespace: ""
  requestTimeout: 300s                # not with GKE
  headerMatches: {}                   # only requests with these headers: {x-model: llama}
  baseModel: ""                       # only requests whose header X-Gateway-Base-Model-Name has this value
