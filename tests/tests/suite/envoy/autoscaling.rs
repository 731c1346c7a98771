//! A real Prometheus scrapes three replicas while agents overload their pool, and evaluates the
//! queries of the KEDA recipe and the chart's alerts. `.ci/full autoscaling` runs this.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use convoy_harness::client;
use convoy_harness::cluster::{Peering, TestCluster, free_address, get_json};
use convoy_harness::deployment::{Deployment, TestPool};
use convoy_harness::envoy::Bootstrap;
use convoy_harness::processes::{ChildProcess, eventually};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

const CONFIGURATION: &str = include_str!("../../../../deploy/example/epp.yaml");
const ALERTS: &str = include_str!("../../../../deploy/chart/files/alerts.yaml");
const RECIPE: &str = include_str!("../../../../deploy/recipes/keda/scaled-object.yaml");

/// Each of the two servers caches 32,768 tokens, and prefills an agent's context in 0.6 s.
const SERVER_FLAGS: [&str; 2] = ["--num-gpu-blocks=2049", "--prefill-per-token=100us"];

/// A context of 6,000 tokens, so that ten agents fit the pool.
const CONTEXT_BYTES: usize = 24_000;

/// The first run also fetches Prometheus.
const TIMEOUT: Duration = Duration::from_mins(3);

const OVERLOAD_ALERT: &str =
    r#"count(ALERTS{alertname="ConvoyPoolOverloaded",alertstate="firing"})"#;

struct Prometheus {
    _process: ChildProcess,
    address: SocketAddr,
}

impl Prometheus {
    /// Scrapes the replicas under the labels that they have in the recipe's cluster.
    fn start(cluster: &TestCluster, directory: &Path) -> Self {
        let targets = cluster.running().map(|(position, replica)| {
            let labels = json!({"namespace": "default", "pod": format!("my-model-epp-{position}")});
            json!({"targets": [format!("127.0.0.1:{}", replica.ports().metrics.port())], "labels": labels})
        });
        let configuration = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [{"job_name": "convoy", "static_configs": targets.collect::<Vec<_>>()}],
        });
        fs::write(directory.join("prometheus.yaml"), configuration.to_string()).unwrap();
        fs::write(directory.join("rules.yaml"), rules()).unwrap();
        let address = free_address().unwrap();
        let mut command =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus"));
        command
            .args(["prometheus", "--config.file=prometheus.yaml", "--storage.tsdb.path=tsdb"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(directory);
        Self { _process: ChildProcess::start("prometheus", command, directory).unwrap(), address }
    }

    /// The value of a query with one result.
    async fn value(&self, query: &str) -> Option<f64> {
        let mut path = "/api/v1/query?query=".to_owned();
        for byte in query.bytes() {
            write!(path, "%{byte:02x}").unwrap();
        }
        let response: Value = get_json(self.address, &path).await?;
        let [only] = response.pointer("/data/result")?.as_array()?.as_slice() else { return None };
        only.pointer("/value/1")?.as_str()?.parse().ok()
    }

    async fn wait_for(&self, query: &str, is_expected: impl Fn(f64) -> bool) {
        let mut last = None;
        let found = eventually(query, TIMEOUT, async || {
            last = self.value(query).await;
            last.filter(|&value| is_expected(value))
        })
        .await;
        assert!(found.is_ok(), "{query} is {last:?}");
    }
}

/// The chart's alerts, sped up: they average over seconds instead of minutes, and fire at once.
fn rules() -> String {
    let own = r#"namespace="default",pod=~"my-model-epp-.+""#;
    let alerts = ALERTS.replace("OWN", own).replace("[5m]", "[5s]");
    let mut rules = "groups:\n- name: convoy\n  rules:\n".to_owned();
    for line in alerts.lines().filter(|line| !line.starts_with("  for:")) {
        writeln!(rules, "  {line}").unwrap();
    }
    rules
}

/// For each of the recipe's triggers, a query for the servers that it asks for, before rounding up.
fn triggers() -> Vec<String> {
    let values =
        |key: &'static str| RECIPE.lines().filter_map(move |line| line.trim().strip_prefix(key));
    let triggers = values("query: ").zip(values("threshold: "));
    triggers
        .map(|(query, threshold)| format!("{query} / {}", threshold.trim_matches('"')))
        .collect()
}

/// Sends a context that grows with every turn, and pauses after each response. It starts over
/// before the context has grown by a tenth, so that demand stays steady.
async fn run_agent(gateway: SocketAddr, agent: usize) {
    let mut context = format!("Agent {agent} reads a file. ").repeat(CONTEXT_BYTES / 20);
    context.truncate(CONTEXT_BYTES);
    for turn in (0..300).cycle() {
        let prompt = format!("{context}{}", "Go on.  ".repeat(turn));
        let body = json!({"model": "sim/llama", "prompt": prompt, "max_tokens": 4});
        client::send(gateway, client::post_json("/v1/completions", &body)).await.unwrap();
        sleep(Duration::from_millis(500)).await;
    }
}

async fn deploy() -> Deployment {
    let pool = TestPool::start("autoscaling", 2, &SERVER_FLAGS).await.unwrap();
    let [file, endpoints] = ["epp.yaml", "endpoints.yaml"].map(|name| pool.directory().join(name));
    fs::write(&file, CONFIGURATION.replace("endpoints.yaml", endpoints.to_str().unwrap())).unwrap();
    let launch =
        pool.launch(3, Peering::Clustered, &[&format!("--config-file={}", file.display())]);
    let cluster = TestCluster::start_converged(&launch).await.unwrap();
    Deployment::start(pool, cluster, Bootstrap::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, and about a minute"]
async fn the_recipe_asks_for_more_servers_and_the_alert_fires_only_under_overload() {
    let deployment = deploy().await;
    let prometheus = Prometheus::start(&deployment.cluster, deployment.pool.directory());
    let [by_demand, by_backlog] = <[String; 2]>::try_from(triggers()).unwrap();
    let (gateway, mut agents) = (deployment.gateway.address(), JoinSet::new());
    prometheus.wait_for("count(convoy_pool_demand_servers)", |replicas| replicas > 2.0).await;

    // Two agents fill 0.37 servers, which is 0.52 at the recipe's target.
    for agent in 0..2 {
        agents.spawn(run_agent(gateway, agent));
    }
    prometheus.wait_for(&by_demand, |servers| (0.4..0.7).contains(&servers)).await;
    prometheus.wait_for(&by_backlog, |servers| servers < 1.0).await;
    assert_eq!(prometheus.value(OVERLOAD_ALERT).await, None);

    // Twenty-four fill 4.4 servers, which is 6.3 at the target.
    for agent in 2..24 {
        agents.spawn(run_agent(gateway, agent));
    }
    prometheus.wait_for(&by_backlog, |servers| servers > 0.1).await;
    prometheus.wait_for("sum(convoy_held_requests)", |held| held > 0.0).await;
    prometheus.wait_for(&by_demand, |servers| (5.0..8.0).contains(&servers)).await;
    prometheus.wait_for(OVERLOAD_ALERT, |alerts| alerts > 0.0).await;
    prometheus.wait_for(r#"min(convoy_attention{kind="overloaded"})"#, |found| found > 0.0).await;
    let spread = "max(convoy_pool_demand_servers) / min(convoy_pool_demand_servers)";
    prometheus.wait_for(spread, |spread| spread < 1.05).await;
    let predictions = "sum(llm_d_epp_request_predicted_ttft_seconds_sum)";
    prometheus.wait_for(predictions, |seconds| seconds > 0.0).await;
    assert!(agents.try_join_next().is_none(), "an agent has failed");

    agents.shutdown().await;
    prometheus.wait_for(&by_demand, |servers| servers < 1.0).await;
    prometheus.wait_for(&format!("absent({OVERLOAD_ALERT})"), |absent| absent > 0.0).await;
}
