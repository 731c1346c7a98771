//! What `eppctl check` reports for each kind of misconfigured Kubernetes cluster.

use convoy_kubernetes::objects::KindGroup;
use serde_json::json;

use super::{ApiObjects, ClusterTarget, report};
use crate::check::cluster::policy_group;

/// Applies `change` to a healthy cluster, and returns the errors and warnings with their fixes.
async fn problems_after(change: impl FnOnce(&mut ApiObjects)) -> Vec<String> {
    let mut objects = ApiObjects::healthy();
    change(&mut objects);
    let text = report(&objects, &ClusterTarget::default()).await;
    let lines: Vec<&str> = text.lines().collect();
    let problems = lines
        .windows(2)
        .filter(|pair| pair[0].starts_with("  ERROR") || pair[0].starts_with("  warning"));
    let is_about_replica = |line: &str| line.contains("did not return its status");
    let problems = problems.filter(|pair| !is_about_replica(pair[0]));
    problems.map(|pair| format!("{}; {}", pair[0].trim(), pair[1].trim())).collect()
}

#[tokio::test]
async fn a_healthy_cluster_has_no_errors() {
    let text = report(&ApiObjects::healthy(), &ClusterTarget::default()).await;
    let expected = "\
definitions
  ok      InferencePool v1 is installed
  ok      HTTPRoute v1 is installed
  ok      Gateway v1 is installed

pool models/llama
  ok      pods with the labels app=vllm: 2 of 2 ready
  ok      HTTPRoute models/llm leads to the pool
  ok      Gateway infra/web is programmed
  ok      replicas behind Service epp: 2 of 2 ready
  ok      the gateway uses TLS to epp
  ok      RBAC allows service account epp to read pods and pools
";
    assert!(text.starts_with(expected), "{text}");
    assert!(
        text.ends_with("\n0 errors, 2 warnings\n"),
        "the replicas cannot be reached here:\n{text}"
    );
}

#[tokio::test]
async fn a_missing_crd_is_reported() {
    let problems = problems_after(|objects| {
        objects.lists.remove("httproutes");
    });
    let source = "https://github.com/kubernetes-sigs/gateway-api/releases";
    let expected =
        format!("ERROR   HTTPRoute v1 is not installed; apply the manifest of a release: {source}");
    assert_eq!(problems.await, [expected]);
}

#[tokio::test]
async fn a_missing_pool_is_reported_with_the_existing_ones() {
    let target = ClusterTarget { pool: Some("lama".to_owned()), ..ClusterTarget::default() };
    let text = report(&ApiObjects::healthy(), &target).await;
    let expected = "  ERROR   namespace models has no InferencePool lama\n          \
                    create it, or name one of these with --pool-name: llama\n";
    assert!(text.contains(expected), "{text}");
}

#[tokio::test]
async fn a_pool_without_ready_pods_is_an_error() {
    let selector = problems_after(|objects| {
        objects.first("inferencepools")["spec"]["selector"]["matchLabels"] = json!({"app": "vlm"});
    });
    let fix = "correct spec.selector, or the labels in the template of the model servers";
    assert_eq!(selector.await, [format!("ERROR   no pod has the labels app=vlm; {fix}")]);
    let unready =
        problems_after(|objects| objects.first("pods")["status"]["conditions"] = json!([]));
    let expected = "warning pods with the labels app=vllm: 1 of 2 ready; see why: kubectl -n models describe pod vllm-0";
    assert_eq!(unready.await, [expected]);
}

#[tokio::test]
async fn engines_without_load_metrics_are_reported_with_the_fix() {
    let problems = async |label: Option<&str>, arguments: &[&str]| {
        problems_after(|objects| {
            let pod = objects.first("pods");
            pod["spec"]["containers"][0]["args"] = json!(arguments);
            if let Some(engine) = label {
                pod["metadata"]["labels"]["llm-d.ai/engine-type"] = json!(engine);
            }
        })
        .await
    };
    let sglang = "warning vllm-0 runs SGLang without --enable-metrics, so its load is unknown and it is picked less often; \
                  add --enable-metrics to its command";
    assert_eq!(problems(None, &["python3 -m sglang.launch_server --port 8000"]).await, [sglang]);
    assert_eq!(problems(Some("sglang"), &["--port=8000"]).await, [sglang]);
    assert_eq!(problems(Some("sglang"), &["--port=8000", "--enable-metrics"]).await, [""; 0]);
    let tensorrt = "warning vllm-0 runs TensorRT-LLM without enable_iter_perf_stats, so its load is unknown and it is \
                    picked less often; write enable_iter_perf_stats: true into a file, and name it with --config";
    assert_eq!(problems(None, &["trtllm-serve", "llama"]).await, [tensorrt]);
    assert_eq!(problems(None, &["trtllm-serve", "llama", "--config=/a.yaml"]).await, [""; 0]);
}

#[tokio::test]
async fn an_unreachable_picker_is_an_error() {
    let port =
        problems_after(|objects| objects.first("services")["spec"]["ports"][0]["port"] = json!(80));
    let fix =
        "set spec.endpointPickerRef.port.number to a port of the Service, not of the container: 80";
    assert_eq!(port.await, [format!("ERROR   Service epp has no port 9002; {fix}")]);
    let name =
        problems_after(|objects| objects.first("services")["metadata"]["name"] = json!("other"));
    let fix = "create it in namespace models, or correct spec.endpointPickerRef.name";
    let expected =
        format!("ERROR   there is no Service epp, which the pool names as its picker; {fix}");
    assert_eq!(name.await, [expected]);
}

#[tokio::test]
async fn istio_must_match_the_pickers_protocol_and_tls() {
    let protocol = problems_after(|objects| {
        objects.first("services")["spec"]["ports"][0]["appProtocol"] = json!(null);
    });
    let fix = "set the port's appProtocol to kubernetes.io/h2c";
    let expected = format!("ERROR   Istio speaks HTTP/1.1 to port 9002 of Service epp; {fix}");
    assert_eq!(protocol.await, [expected]);
    let tls = problems_after(|objects| {
        objects.first("destinationrules")["spec"]["host"] = json!("epp.other");
    });
    let fix = "apply a DestinationRule with host: epp and trafficPolicy.tls: {mode: SIMPLE, insecureSkipVerify: true}";
    let expected = format!(
        "ERROR   the picker behind epp expects TLS, and the gateway's mode is DISABLE; {fix}"
    );
    assert_eq!(tls.await, [expected]);
}

#[tokio::test]
async fn rules_that_make_istio_bypass_the_picker_are_errors() {
    let problems = problems_after(|objects| {
        let rule = &mut objects.first("httproutes")["spec"]["rules"][0];
        rule["filters"] = json!([{"type": "CORS"}]);
        let backends = rule["backendRefs"].as_array_mut().unwrap();
        backends.push(
            json!({"group": "inference.networking.k8s.io", "kind": "InferencePool", "name": "b"}),
        );
    });
    let expected = [
        "ERROR   HTTPRoute models/llm has a rule with several pools, and Istio calls only one pool's picker; \
         write one rule for each pool",
        "ERROR   HTTPRoute models/llm has a CORS filter in the pool's rule, so Istio calls no picker; \
         attach the filter elsewhere",
    ];
    assert_eq!(problems.await, expected);
}

#[tokio::test]
async fn gke_needs_policies_for_a_pool() {
    let problems = problems_after(|objects| {
        objects.first("gateways")["spec"]["gatewayClassName"] = json!("gke-l7-rilb");
        let group = "inference.networking.k8s.io";
        let target = json!({"group": group, "kind": "InferencePool", "name": "llama"});
        let policy = json!({"metadata": {"name": "p"}, "spec": {"targetRef": target}});
        objects.lists.insert("healthcheckpolicies", vec![policy]);
        objects.lists.insert("gcpbackendpolicies", Vec::new());
    });
    let expected = "warning no GCPBackendPolicy targets the pool, so the load balancer ends responses after 30 s; \
                    apply one with default.timeoutSec: 300";
    assert_eq!(problems.await, [expected]);
}

#[tokio::test]
async fn the_gateways_condition_message_is_passed_on() {
    let conditions = json!([{"type": "Accepted", "status": "False", "reason": "NotAllowedByListeners",
                          "message": "no listener takes routes of models"}]);
    let problems = problems_after(|objects| {
        objects.first("httproutes")["status"]["parents"][0]["conditions"] = conditions;
    });
    let expected = "ERROR   gateway web reports for HTTPRoute models/llm: Accepted is False (NotAllowedByListeners); \
                    no listener takes routes of models";
    assert_eq!(problems.await, [expected]);
}

#[tokio::test]
async fn missing_rbac_permissions_are_errors() {
    let problems = problems_after(|objects| objects.forbidden.push("inferencepools")).await;
    let expected = "ERROR   RBAC does not allow service account epp to list inferencepools, watch inferencepools; bind it to a Role";
    assert!(problems.len() == 1 && problems[0].starts_with(expected), "{problems:?}");
}

#[tokio::test]
async fn a_missing_optional_permission_is_a_warning_if_the_crd_is_installed() {
    let problems = problems_after(|objects| {
        objects.lists.insert("inferenceobjectives", Vec::new());
        objects.forbidden.extend(["inferenceobjectives", "inferencemodelrewrites"]);
    });
    let expected = "warning RBAC does not allow service account epp to read inferenceobjectives.llm-d.ai, \
                    which are ignored; add the resource to its Role, with the verbs get, list and watch";
    assert_eq!(problems.await, [expected]);
}

#[tokio::test]
async fn the_policy_group_is_that_of_the_installed_crd() {
    let mut objects = ApiObjects::healthy();
    assert_eq!(policy_group(&objects.client()).await, None);
    objects.experimental.push("inferenceobjectives");
    let experimental = Some(KindGroup::NetworkingExperimental);
    assert_eq!(policy_group(&objects.client()).await, experimental);
    objects.lists.insert("inferenceobjectives", Vec::new());
    assert_eq!(policy_group(&objects.client()).await, Some(KindGroup::LlmD));
}

#[tokio::test]
async fn a_route_to_the_v1alpha2_pool_does_not_count() {
    let problems = problems_after(|objects| {
        objects.first("httproutes")["spec"]["rules"][0]["backendRefs"][0]["group"] =
            json!("inference.networking.x-k8s.io");
    });
    let problems = problems.await;
    let warning = "warning HTTPRoute models/llm refers to the pool in the v1alpha2 API group; ";
    assert!(problems[0].starts_with(warning), "{problems:?}");
    assert!(problems[1].starts_with("ERROR   no HTTPRoute leads to the pool; "), "{problems:?}");
}
