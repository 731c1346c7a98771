//! The dashboard in a real browser, after a minute of traffic. It is ignored by default; run:
//!
//! ```console
//! $ cargo test -p convoy-node --test suite -- --ignored the_dashboard
//! ```
//!
//! It runs `chromium`, or the browser that `CONVOY_BROWSER` names. With `CONVOY_WRITE=1` it
//! replaces the screenshot in the documentation.

use std::{
    env, fs,
    net::SocketAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use convoy_engine::{BoundModelServer, ModelServerSettings};
use convoy_harness::{model_servers::ModelServer, scratch::ScratchDirectory};
use convoy_proto::admin::PicksReport;
use http::Method;
use serde_json::json;
use tokio::{task::JoinSet, time::timeout};

use super::*;

const SERVERS: usize = 6;
const USERS: usize = 40;

/// How long traffic runs before the screenshot is taken.
const TRAFFIC_TIME: Duration = Duration::from_secs(75);

/// Starts model servers, each of which can cache only some of the conversations.
async fn servers(tasks: &mut JoinSet<()>) -> Vec<String> {
    let mut addresses = Vec::new();
    for _ in 0..SERVERS {
        let mut settings = ModelServerSettings::default();
        settings.engine.blocks = 2001;
        settings.engine.sequence_tokens_max = 16_000;
        settings.engine.timing.inter_token_latency = Duration::from_millis(12);
        let server =
            BoundModelServer::bind("127.0.0.1:0".parse().unwrap(), settings).await.unwrap();
        addresses.push(server.address().to_string());
        tasks.spawn(server.run());
    }
    addresses
}

/// Runs one user's conversations in sequence. Each turn repeats the text of the previous ones.
async fn run_user(picker: SocketAddr, user: usize) {
    let gateway = FakeEnvoy::connect(picker).await.unwrap();
    let mut random = fastrand::Rng::with_seed(user as u64);
    for conversation in 0.. {
        let mut prompt = format!("You are assistant {}. ", user % 5).repeat(150);
        for turn in 0..6 {
            prompt.push_str(&format!("{user} asks {conversation} {turn}. ").repeat(20));
            let body = json!({ "model": "sim/llama", "prompt": prompt, "max_tokens": 80 });
            let body = body.to_string();
            let bits = random.u128(..);
            let id =
                format!("{:08x}-{:04x}-4{:03x}", bits >> 96, bits & 0xffff, bits >> 20 & 0xfff);
            let mut stream = gateway
                .request(&[(":path", "/v1/completions"), ("x-request-id", &id)], body.clone());
            let address = replies::destination(&stream.reply().await).unwrap().parse().unwrap();
            let response =
                ModelServer { address }.request(Method::POST, "/v1/completions", body).await;
            prompt.push_str(&String::from_utf8_lossy(&response.unwrap().body));
        }
    }
}

/// Runs the browser on the page at `url`.
fn browse(url: &str, profile: &Path, arguments: &[&str]) -> String {
    let browser = env::var_os("CONVOY_BROWSER").map_or_else(|| "chromium".into(), PathBuf::from);
    let mut command = Command::new(browser);
    command
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .args(["--hide-scrollbars", "--virtual-time-budget=3000"])
        .arg(format!("--user-data-dir={}", profile.display()));
    if fs::metadata("/proc/self").unwrap().uid() == 0 {
        // Chromium does not start as root with its sandbox. It opens only this page.
        command.arg("--no-sandbox");
    }
    let output = command.args(arguments).arg(url).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a browser, and more than a minute"]
async fn the_dashboard_shows_endpoints_picks_and_statistics() {
    let mut tasks = JoinSet::new();
    let endpoints = servers(&mut tasks).await;
    let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();
    let pickers =
        start_cluster::<3>(Setup { endpoints: &endpoints, metrics_host: "", ..Setup::default() })
            .await;
    for (user, picker) in (0..USERS).zip(pickers.iter().cycle()) {
        tasks.spawn(run_user(picker.ports().extproc, user));
    }
    let ended = timeout(TRAFFIC_TIME, tasks.join_next()).await;
    assert!(ended.is_err(), "a task ended early: {ended:?}");

    let picker = &pickers[0];
    let latest: PicksReport = picker.admin("/v1/picks?limit=1").await;
    let address = picker.ports().admin.unwrap();
    let url = format!("http://{address}/");
    let files = ScratchDirectory::new("browser").unwrap();
    let profile = files.path().join("profile");
    let page = browse(&format!("{url}#{}", latest.picks[0].request_id), &profile, &["--dump-dom"]);
    for shown in [
        "epp-2",
        "pod-5",
        "6 of 6 take requests",
        "queue ×",
        "cached blocks",
        "held requests",
        "class=\"curve",
    ] {
        assert!(page.contains(shown), "{shown} is missing: {page}");
    }
    let picture = files.path().join("dashboard.png");
    let screenshot_flag = format!("--screenshot={}", picture.display());
    browse(&url, &profile, &["--window-size=1000,1040", &screenshot_flag]);
    assert!(picture.exists());
    if env::var_os("CONVOY_WRITE").is_some() {
        let checked_in = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/dashboard.png");
        fs::copy(picture, checked_in).unwrap();
    }
}
