//! Generates the tables of `docs/metrics.md` from a running picker's `/metrics`, and checks that
//! they are current.

use std::collections::{BTreeMap, BTreeSet};

use convoy_engine::stub::{Gauges, StubServer};

use super::*;

/// Where the tables begin in the document.
const MARK: &str = "<!-- The tables below are written by a test: \
     CONVOY_WRITE=1 cargo test -p convoy-node --test suite every_metric -->\n";

/// The environment variable that makes the test rewrite the document.
const WRITE: &str = "CONVOY_WRITE";

#[derive(Debug, Default)]
struct Family {
    kind: String,
    help: String,
    /// In order of appearance.
    labels: Vec<String>,
}

/// Parses the metric families of a scrape, keyed by sample name.
fn families(metrics: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    for line in metrics.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|it| it.split_once(' ')) {
            families.entry(name.to_owned()).or_default().help = help.into();
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' '))
        {
            families.entry(name.to_owned()).or_default().kind = kind.into();
        } else if let Some((sample, rest)) = line.split_once('{') {
            let ends = ["_total", "_bucket", "_sum", "_count", ""];
            let mut names = ends.iter().filter_map(|end| sample.strip_suffix(end));
            let name = names.find(|name| families.contains_key(*name)).unwrap();
            let labels = &mut families.get_mut(name).unwrap().labels;
            for label in rest.split("\",").filter_map(|label| label.split_once("=\"")) {
                if label.0 != "le" && !labels.iter().any(|known| known == label.0) {
                    labels.push(label.0.to_owned());
                }
            }
        }
    }
    let sampled = |(name, family): (String, Family)| {
        let end = if family.kind == "counter" { "_total" } else { "" };
        (format!("{name}{end}"), family)
    };
    families.into_iter().map(sampled).collect()
}

/// The tables of the document.
fn tables(families: &BTreeMap<String, Family>) -> String {
    let mut deprecated: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, family) in families {
        let successor = family.help.split_once("[Deprecated: Use ");
        if let Some((successor, _)) = successor.and_then(|(_, rest)| rest.split_once(']')) {
            deprecated.entry(successor).or_default().push(name);
        }
    }
    let is_deprecated = |name: &str| deprecated.values().flatten().any(|known| *known == name);
    let row = |name: &str, family: &Family, before: Option<&str>| {
        let labels: Vec<_> = family.labels.iter().map(|label| format!("`{label}`")).collect();
        let labels = if labels.is_empty() { "-".to_owned() } else { labels.join(", ") };
        let help = family.help.trim_start_matches("[ALPHA] ").trim_end_matches('.');
        let before = before.map(|before| format!("{before} | ")).unwrap_or_default();
        format!("| `{name}` | {before}{} | {labels} | {help} |\n", family.kind)
    };
    let (mut shared, mut own) = (String::new(), String::new());
    for (name, family) in families.iter().filter(|(name, _)| !is_deprecated(name)) {
        if name.starts_with("convoy_") {
            own += &row(name, family, None);
        } else {
            let before = deprecated.get(&**name).map_or("-".to_owned(), |deprecated| {
                deprecated
                    .iter()
                    .map(|deprecated| format!("`{deprecated}`"))
                    .collect::<Vec<_>>()
                    .join(", ")
            });
            shared += &row(name, family, Some(&before));
        }
    }
    format!(
        "\n## llm-d-router's names\n\n\
         | name | also under older names | type | labels | meaning |\n\
         |---|---|---|---|---|\n{shared}\n\
         ## Convoy's own\n\n\
         | name | type | labels | meaning |\n|---|---|---|---|\n{own}"
    )
}

/// Scrapes a picker after exercising everything that has a metric.
async fn scrape_busy_picker() -> String {
    let gauges = Gauges {
        running: 1,
        waiting: 1,
        kv_usage: 0.5,
        cache: Some((16, 1000)),
        ..Gauges::default()
    };
    let server =
        StubServer::start(([127, 0, 0, 1], 0).into(), move || gauges.to_string()).await.unwrap();
    let (handler, plugins) = ("disagg-profile-handler", Setup::default().plugins);
    let setup = Setup {
        metrics_host: &server.address.to_string(),
        rewrites: r#"[{"model": "m", "targets": [{"model": "m-v2"}]}]"#,
        plugins: &[plugins, &[handler]].concat(),
        parameters: &[(handler, r#"{"profiles": {"decode": "default"}}"#)],
        ..Setup::default()
    };
    // A picker without a peer has no metrics of the connections between replicas.
    let [picker, _peer] = start_cluster(setup).await;
    let gateway = picker.gateway().await;
    let usage = r#"{"usage":{"prompt_tokens":7,"completion_tokens":5,"prompt_tokens_details":{"cached_tokens":3}}}"#;
    for kind in ["application/json", "text/event-stream"] {
        let prompt = "words ".repeat(100);
        let body = format!(r#"{{"model":"m","prompt":"{prompt}"}}"#);
        let mut stream = gateway.request(&[], body);
        stream.reply().await;
        stream.send(response_headers(&[("content-type", kind)], MORE));
        stream.send(response_body(format!("data: {usage}\n\n"), MORE));
        stream.send(response_body("data: [DONE]\n\n", END));
        stream.drain().await;
    }
    gateway.request(&[], "{").drain().await;
    let sampled = async || {
        let metrics = picker.metrics().await;
        let sampled = [
            "llm_d_epp_per_endpoint_queue_size{",
            "convoy_endpoint_capacity_tokens{",
            "convoy_pool_working_set_ratio ",
        ];
        sampled.iter().all(|name| metrics.contains(name)).then_some(metrics)
    };
    wait_for("a sample of the model server", sampled).await
}

#[tokio::test]
async fn every_metric_is_documented_as_exported() {
    let metrics = scrape_busy_picker().await;
    let families = families(&metrics);
    let dotted = |family: &Family| family.help.ends_with('.') && !family.help.ends_with("..");
    let odd: Vec<_> = families.iter().filter(|(_, family)| !dotted(family)).collect();
    assert!(odd.is_empty(), "help that does not end in one dot: {odd:#?}");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md");
    let document = std::fs::read_to_string(path).unwrap();
    let (above, found) = document.split_once(MARK).expect("the mark before the tables");
    let expected = tables(&families);
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(path, format!("{above}{MARK}{expected}")).unwrap();
    } else {
        let (found, expected): (BTreeSet<_>, BTreeSet<_>) =
            (found.lines().collect(), expected.lines().collect());
        let (obsolete, missing): (Vec<_>, Vec<_>) =
            (found.difference(&expected).collect(), expected.difference(&found).collect());
        assert!(
            obsolete.is_empty() && missing.is_empty(),
            "{path} is out of date; run this test with {WRITE}=1.\n\
             Obsolete: {obsolete:#?}\nMissing: {missing:#?}"
        );
    }
}

#[test]
fn families_are_read_with_type_help_and_labels() {
    let metrics = "# HELP a Some words.\n# TYPE a counter\na_total{b=\"c\",d=\"e\"} 1\n";
    let found = families(metrics);
    let family = &found["a_total"];
    assert_eq!((&*family.kind, &*family.help), ("counter", "Some words."));
    assert_eq!(family.labels, ["b", "d"]);
}
