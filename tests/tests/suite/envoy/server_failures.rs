//! Tests of the circuit breaker with three replicas, under load through a gateway that never
//! retries.

use std::{net::SocketAddr, process::Command, time::Duration};

use convoy_engine::{ControlCommand, control::MetricsMode};
use convoy_harness::{
    client::{self, HttpConnection, Protocol},
    cluster::{ClusterLaunch, Peering, TestCluster, free_address},
    envoy::{AccessLogEntry, Bootstrap, Envoy, Retry, binary},
    epp::{self, Epp, EppLaunch},
    load::RunningLoad,
    model_servers::{ModelServer, ModelServers},
    processes::{ChildProcess, eventually},
    scratch::ScratchDirectory,
};
use tokio::{task::JoinSet, time::sleep};

use super::{WAIT_TIMEOUT, upstream::Upstream};

const REPLICAS: usize = 3;

const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

/// How long picks are watched after a failure: two probe intervals of ten seconds, and a margin.
const WATCH_TIME: Duration = Duration::from_secs(21);

/// The fields are in the order in which they have to be dropped.
struct Fixture {
    envoy: Envoy,
    cluster: TestCluster,
    /// The failing server runs in its own process, so that it can be killed.
    failing: ModelServers,
    _others: ModelServers,
    _scratch: ScratchDirectory,
}

impl Fixture {
    /// Starts four servers, and waits until all replicas know their loads.
    async fn start() -> Self {
        let scratch = ScratchDirectory::new("failures").unwrap();
        let mut processes = Vec::new();
        for (name, count) in [("failing", 1), ("others", 3)] {
            let logs = scratch.path().join(name);
            std::fs::create_dir(&logs).unwrap();
            processes.push(ModelServers::on_free_ports(count, &[], &logs).await.unwrap());
        }
        let addresses: Vec<_> = processes.iter().flat_map(ModelServers::addresses).collect();
        epp::list_endpoints(scratch.path(), &addresses).unwrap();
        let launch = ClusterLaunch::new(REPLICAS, Peering::Clustered, scratch.path(), &[]);
        let cluster = TestCluster::start(&launch).await.unwrap();
        cluster.wait_for_loads(4).await.unwrap();
        let bootstrap = Bootstrap { retry: Retry::Never, ..Bootstrap::default() };
        let envoy = Envoy::in_front_of(&addresses, bootstrap).await.unwrap();
        envoy.set_pickers(&cluster.pickers()).await.unwrap();
        let others = processes.pop().unwrap();
        let failing = processes.pop().unwrap();
        Self { envoy, cluster, failing, _others: others, _scratch: scratch }
    }

    fn failing(&self) -> ModelServer {
        self.failing.servers()[0]
    }

    fn load(&self, concurrency: usize) -> RunningLoad {
        let gateway = self.envoy.address();
        RunningLoad::start_every(REQUEST_INTERVAL, concurrency, move |number| async move {
            let status = send(gateway, number).await;
            if status == 200 { Ok(()) } else { Err(status.to_string()) }
        })
    }

    /// Returns the failed requests for which the failing server was picked.
    fn lost(&self) -> Vec<AccessLogEntry> {
        let picked = self.failing().address.to_string();
        let mut entries = self.envoy.access_log().unwrap();
        entries.retain(|entry| entry.code != 200 && entry.picked.as_deref() == Some(&picked));
        entries
    }
}

/// Sends a unique prompt and returns the status, or 0 if there is no response.
async fn send(gateway: SocketAddr, number: usize) -> u16 {
    let prompt = format!("{number} ").repeat(200);
    let body = serde_json::json!({"model": "sim/llama", "prompt": prompt, "max_tokens": 2});
    let request = client::post_json("/v1/completions", &body);
    client::send(gateway, request).await.map_or(0, |response| response.status.as_u16())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_server_costs_what_was_in_flight_and_a_few_picks() {
    let mut fixture = Fixture::start().await;
    // Send one request at a time. Otherwise requests that pile up during a stall of the machine
    // would all be picked before the first one fails.
    let load = fixture.load(1);
    sleep(Duration::from_secs(2)).await;
    fixture.failing.process().kill().unwrap();
    sleep(WATCH_TIME).await;
    let sent = load.stop().await;
    fixture.envoy.logged(sent.len()).await.unwrap();
    let lost = fixture.lost();
    // UF is Envoy's flag for a refused connection. Requests that were in flight get a different
    // one.
    let refused = lost.iter().filter(|entry| entry.flags.as_deref() == Some("UF")).count();
    // Two failures divert new requests, and each replica may send one more before it hears of them.
    assert!(refused <= REPLICAS + 1, "{refused} of {}: {lost:#?}", sent.len());
    assert!(lost.len() - refused <= 50, "{lost:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_server_gets_one_probe_in_ten_seconds_until_it_recovers() {
    let fixture = Fixture::start().await;
    let error = ControlCommand::Error { status: 500, times: None };
    fixture.failing().command(&error).await.unwrap();
    let gateway = fixture.envoy.address();
    let mut burst: JoinSet<_> = (0..80).map(|number| send(gateway, 1_000_000 + number)).collect();
    while burst.join_next().await.is_some() {}
    fixture.envoy.logged(80).await.unwrap();
    let first = fixture.lost().len();
    assert!(first <= 80 / 4 + 5, "more than its share: {first} of 80");
    let load = fixture.load(50);
    // If the burst was slow, some of the first ten failures come one by one.
    let ten = eventually("ten failures", Duration::from_mins(3), async || {
        (fixture.lost().len() >= 10).then_some(())
    });
    ten.await.unwrap();
    let before = fixture.lost().len();
    sleep(WATCH_TIME).await;
    let probes = fixture.lost().len() - before;
    assert!((1..=3).contains(&probes), "{probes} in {WATCH_TIME:?}");

    fixture.failing().command(&ControlCommand::Heal {}).await.unwrap();
    let picked = fixture.failing().address.to_string();
    let share = eventually("its share", WAIT_TIMEOUT, async || {
        let entries = fixture.envoy.access_log().ok()?;
        let last = entries.iter().rev().take(100);
        let share = last.filter(|entry| entry.served.as_deref() == Some(&picked)).count();
        (share >= 15).then_some(())
    });
    share.await.unwrap();
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sleeping_server_gets_no_request() {
    let fixture = Fixture::start().await;
    let sleep_mode = ControlCommand::Metrics { mode: MetricsMode::Asleep };
    fixture.failing().command(&sleep_mode).await.unwrap();
    for (_, replica) in fixture.cluster.running() {
        let known = eventually("a sleeping endpoint", WAIT_TIMEOUT, async || {
            let asleep = "convoy_endpoints_set_aside{reason=\"asleep\"} 1";
            replica.scrape_metrics().await?.contains(asleep).then_some(())
        });
        known.await.unwrap();
    }
    for number in 0..40 {
        assert_eq!(send(fixture.envoy.address(), number).await, 200);
    }
    let picked = Some(fixture.failing().address.to_string());
    let entries = fixture.envoy.logged(40).await.unwrap();
    assert!(entries.iter().all(|entry| entry.picked != picked), "{entries:#?}");
}

/// Uses the shipped `envoy.yaml`. The only endpoint that the picker knows refuses connections.
#[tokio::test]
async fn envoy_retries_a_refused_connection_on_another_server() {
    let scratch = ScratchDirectory::new("retry").unwrap();
    let server = Upstream::start().await;
    let (gateway, refusing) = (free_address().unwrap(), free_address().unwrap());
    epp::list_endpoints(scratch.path(), &[refusing]).unwrap();
    let epp = Epp::start(&EppLaunch::new("epp", scratch.path(), &[])).await.unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/envoy/envoy.yaml");
    let mut shipped = std::fs::read_to_string(file).unwrap();
    let ports = [
        (8080, gateway),
        (9002, epp.ports().extproc),
        (9003, epp.ports().health),
        (8000, refusing),
        (8001, server.address()),
    ];
    for (port, address) in ports {
        let (port, other) =
            (format!("port_value: {port}}}"), format!("port_value: {}}}", address.port()));
        assert!(shipped.contains(&port), "{port}");
        shipped = shipped.replace(&port, &other);
    }
    let path = scratch.path().join("envoy.yaml");
    std::fs::write(&path, shipped).unwrap();
    let mut envoy = Command::new(binary().unwrap());
    envoy.arg("-c").arg(&path).args(["--disable-hot-restart", "--concurrency", "1"]);
    let _envoy = ChildProcess::start("envoy", envoy, scratch.path()).unwrap();
    let listens = async || HttpConnection::open(gateway, Protocol::Http1).await.ok().map(drop);
    eventually("Envoy's listener", WAIT_TIMEOUT, listens).await.unwrap();
    for number in 0..4 {
        assert_eq!(send(gateway, number).await, 200);
    }
}
