# Envoy as a gateway without Kubernetes: `envoy -c envoy.yaml`. Clients connect to port 8080, Convoy runs on this host,
# and the cluster `model-servers` lists the same servers as Convoy's endpoints file.
static_resources:
  listeners:
  - name: gateway
    address: {socket_address: {address: 0.0.0.0, port_value: 8080}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: gateway
          stream_idle_timeout: 0s
          # Return the request id to clients, for use with `eppctl explain`.
          always_set_request_id_in_response: true
          route_config:
            virtual_hosts:
            - name: model
              domains: ["*"]
              routes:
              - match: {prefix: /}
                route:
                  cluster: model-servers
                  timeout: 0s
                  # A server that refuses the connection has not begun to respond, so retry on another one.
                  retry_policy:
                    retry_on: connect-failure
                    num_retries: 2
                    host_selection_retry_max_attempts: 5
                    retry_host_predicate:
                    - name: envoy.retry_host_predicates.previous_hosts
                      typed_config:
                        "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
          http_filters:
          - name: envoy.filters.http.ext_proc
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_proc.v3.ExternalProcessor
              grpc_service: {envoy_grpc: {cluster_name: convoy, authority: convoy}}
              # The pick needs the complete request body, and a request may be held for minutes. The default is 200 ms.
              message_timeout: 1000s
              processing_mode:
                request_header_mode: SEND
                request_body_mode: FULL_DUPLEX_STREAMED
                request_trailer_mode: SEND
                response_header_mode: SEND
                response_body_mode: FULL_DUPLEX_STREAMED
                response_trailer_mode: SEND
              metadata_options:
                receiving_namespaces: {untyped: [envoy.lb]}
                forwarding_namespaces: {untyped: [envoy.lb]}
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
  - name: convoy
    type: STRICT_DNS
    load_assignment:
      cluster_name: convoy
      endpoints:
      - lb_endpoints:
        # One line per replica. A DNS name resolves to all of its addresses.
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 9002}}, health_check_config: {port_value: 9003}}
    connect_timeout: 1s
    health_checks:
    - grpc_health_check: {}
      transport_socket_match_criteria: {plain: true}
      interval: 1s
      # By default Envoy checks once a minute until the first request, and misses a replica that stops in between.
      no_traffic_interval: 1s
      timeout: 1s
      unhealthy_threshold: 2
      healthy_threshold: 1
    # Replicas that fail their health checks are ejected immediately, unless all fail.
    common_lb_config: {healthy_panic_threshold: {value: 1}, update_merge_window: 0s}
    # The defaults allow only 1,024 concurrent requests and three concurrent retries.
    circuit_breakers: &limits
      thresholds: [{max_connections: 100000, max_pending_requests: 100000, max_requests: 100000, max_retries: 100000}]
    # The health port has no TLS.
    transport_socket_matches:
    - name: plain
      match: {plain: true}
      transport_socket:
        name: envoy.transport_sockets.raw_buffer
        typed_config: {"@type": type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
    # The certificate is self-signed, so it is not verified. Remove this part for `epp --secure-serving=false`.
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context: {alpn_protocols: [h2]}
  - name: model-servers
    type: STATIC
    lb_policy: CLUSTER_PROVIDED
    connect_timeout: 1s
    circuit_breakers: *limits
    load_assignment:
      cluster_name: model-servers
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8000}}}
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8001}}}
    # Sends each request to the endpoint that Convoy picked.
    load_balancing_policy:
      policies:
      - typed_extension_config:
          name: envoy.load_balancing_policies.override_host
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.load_balancing_policies.override_host.v3.OverrideHost
            override_host_sources:
            - metadata: {key: envoy.lb, path: [{key: x-gateway-destination-endpoint}]}
            selected_host_key: {key: envoy.lb, path: [{key: x-gateway-destination-endpoint-served}]}
            fallback_policy:
              policies:
              - typed_extension_config:
                  name: envoy.load_balancing_policies.round_robin
                  typed_config:
                    "@type": type.googleapis.com/envoy.extensions.load_balancing_policies.round_robin.v3.RoundRobin
