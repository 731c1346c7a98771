# Alerts of one release; OWN stands for the labels of its pods. `remedy` says what to do first.
- alert: ConvoyReplicasMissing
  expr: max(convoy_cluster_replicas_declared{OWN}) - min(convoy_cluster_replicas_alive{OWN}) > 0
  for: 5m
  labels: {severity: warning}
  annotations:
    summary: "{{ $value }} replica(s) of the picker have been unreachable from others for five minutes"
    remedy: >-
      `kubectl get pods` shows whether they run. If they do, they cannot reach each other on port 9010: `eppctl status`
      in one of them shows why.
- alert: ConvoyGone
  expr: absent(convoy_connections{OWN})
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: No replica of the picker reports metrics
    remedy: >-
      If none runs, gateways spread requests by themselves (FailOpen) or reject them (FailClose). `kubectl describe pod`
      shows why a container does not start, and the last line of its log what to correct.
- alert: ConvoyNoEndpoints
  expr: max(convoy_discovery_endpoints{OWN}) == 0
  for: 2m
  labels: {severity: critical}
  annotations:
    summary: The picker has no endpoints
    remedy: >-
      Compare the InferencePool's selector with the labels of the model servers' pods, and check that the pods are ready.
- alert: ConvoyListRefused
  expr: max(convoy_discovery_list_refused{OWN}) == 1
  for: 2m
  labels: {severity: warning}
  annotations:
    summary: The picker uses an old list of endpoints, since the current one is invalid
    remedy: The log line "endpoints file rejected" names the key, its value and the fix.
- alert: ConvoyLoadsUnknown
  expr: sum(rate(convoy_scrape_failures_total{OWN}[5m])) / sum(rate(convoy_scrape_pages_total{OWN}[5m])) > 0.1
  for: 5m
  labels: {severity: warning}
  annotations:
    summary: Model servers cannot be scraped, so their loads are unknown and they are picked less often
    remedy: >-
      `eppctl status` lists the endpoints without a load. Check that their /metrics responds, and that no
      NetworkPolicy blocks the picker.
- alert: ConvoyRefusesRequests
  expr: sum by (bound) (rate(convoy_refused_total{OWN}[5m])) > 0
  for: 5m
  labels: {severity: warning}
  annotations:
    summary: "Requests are rejected because the limit {{ $labels.bound }} is reached"
    remedy: Add replicas, or raise the limit; `epp --help` lists the flags that end in -max.
- alert: ConvoyPoolOverloaded
  expr: >-
    max by (pool) (avg_over_time(convoy_pool_demand_ratio{OWN}[5m])) > 1
    or max by (pool) (avg_over_time(convoy_pool_held_requests{OWN}[5m])) > 1
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: The pool's conversations have not fit its KV caches for ten minutes
    remedy: >-
      Add model servers; `eppctl status` says how many. If an autoscaler should have, check its maximum, and
      whether new pods are pending.
- alert: ConvoyPicksNotObeyed
  expr: sum(rate(convoy_picks_not_obeyed_total{OWN}[5m])) / sum(rate(llm_d_epp_request_total{OWN}[5m])) > 0.01
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: The gateway sends requests to other model servers than those picked
    remedy: >-
      It does so if it does not know the picked pod yet, or if that refuses connections. If it continues, look for a
      second picker, or for a CORS or fault filter on the route: in Istio these disable the picker.
- alert: ConvoyWithoutLeader
  expr: max(convoy_raft_led{OWN}) == 0
  for: 2m
  labels: {severity: warning}
  annotations:
    summary: The replicas have no Raft leader, so the shared index is not updated
    remedy: >-
      Picks continue. A majority of the replicas must run and reach each other; the cluster then recovers within a
      minute.
- alert: ConvoyReplicasRefuseEachOther
  expr: sum by (reason) (increase(convoy_replica_refusals_total{OWN}[10m])) > 5
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "Replicas reject each other: {{ $labels.reason }}"
    remedy: >-
      Usually their certificates differ or have expired. Delete the Secret that ends in -cluster and upgrade the release:
      this makes a new one, which replicas load within two minutes.
- alert: ConvoyLogStopped
  expr: max by (pod) (convoy_raft_stopped{OWN}) == 1
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.pod }} has stopped applying the Raft log"
    remedy: Keep its log for a report, then delete the pod; with a claim, delete that as well.
- alert: ConvoyFailsInside
  expr: sum by (pod, actor) (increase(convoy_actor_restarts_total{OWN}[15m])) > 3
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.actor }} in {{ $labels.pod }} fails repeatedly and is restarted"
    remedy: The error is in the pod's log; report it with the lines before it.
- alert: ConvoyPicksSlowly
  expr: >-
    histogram_quantile(0.99, sum by (le) (rate(llm_d_epp_request_processing_duration_seconds_bucket{OWN}[5m]))) > 0.1
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "One request in a hundred waits {{ $value | humanizeDuration }} for its pick"
    remedy: Check whether the pods are throttled or their nodes are busy; raise the CPU request, or add replicas.
