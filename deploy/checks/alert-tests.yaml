# Unit tests of the alerts as the chart renders them, for `promtool test rules`. deploy/check runs them.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: lasting overload fires once for all replicas, and ends when servers have been added
  interval: 1m
  input_series:
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="convoy-epp-0"}', values: 1.5x20 0.7x20}
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="convoy-epp-1"}', values: 1.5x20 0.7x20}
  - {series: 'convoy_pool_held_requests{namespace="default",pod="convoy-epp-0"}', values: 9x20 0x20}
  alert_rule_test:
  - {alertname: ConvoyPoolOverloaded, eval_time: 9m}
  - alertname: ConvoyPoolOverloaded
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations: &annotations
        summary: The pool's conversations have not fit its KV caches for ten minutes
        remedy: >-
          Add model servers; `eppctl status` says how many. If an autoscaler should have, check its maximum, and
          whether new pods are pending.
  - {alertname: ConvoyPoolOverloaded, eval_time: 27m}

- name: requests that are held again and again fire for their own pool, although demand stays below capacity
  interval: 1m
  input_series:
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="convoy-epp-0",pool="code"}', values: 0.95x12}
  - {series: 'convoy_pool_held_requests{namespace="default",pod="convoy-epp-0",pool="code"}', values: 4 0 4 0 4 0 4 0 4 0 4 0 4}
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="convoy-epp-0",pool="chat"}', values: 0.5x12}
  alert_rule_test:
  - alertname: ConvoyPoolOverloaded
    eval_time: 12m
    exp_alerts:
    - {exp_labels: {severity: warning, pool: code}, exp_annotations: *annotations}

- name: a busy pool, a burst that ends when new servers are ready, and another release's overload stay silent
  interval: 1m
  input_series:
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="convoy-epp-0"}', values: 0.95x10 2x3 0.7x20}
  - {series: 'convoy_pool_held_requests{namespace="default",pod="convoy-epp-0"}', values: 0x10 20x3 0x20}
  - {series: 'convoy_pool_demand_ratio{namespace="default",pod="other-epp-0"}', values: 2x35}
  promql_expr_test:
  - {expr: 'count_over_time(ALERTS{alertname="ConvoyPoolOverloaded",alertstate="firing"}[35m])', eval_time: 35m}
