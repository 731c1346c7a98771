//! The report's HTML page: the table of invariants and the section on simulations. Ids such as C1
//! refer to `crate::invariants::ALL`.

use std::collections::BTreeMap;

use super::{AllResults, FaultsRun, Saved, escaped, faults};
use crate::{
    faults::FaultReport,
    invariants,
    simulation::{ROUTING_SEEDS, SeedReport, format_totals},
};

const STYLE: &str = "
:root{color-scheme:light dark;--line:#8884;--good:#1a7f37;--bad:#cf222e;--bar:#6e8bd8;--pale:#6e8bd855;--shade:#8883}
body{font:15px/1.5 system-ui,sans-serif;max-width:60rem;margin:0 auto;padding:1rem}
h1{font-size:1.5rem}h2{font-size:1.15rem;margin-top:2rem}
.table{overflow-x:auto}table{border-collapse:collapse;width:100%}
th,td{text-align:left;padding:.3rem .6rem .3rem 0;border-bottom:1px solid var(--line);vertical-align:top}
td.n,th.n{text-align:right;font-variant-numeric:tabular-nums;white-space:nowrap}
.good{color:var(--good)}.bad{color:var(--bad);font-weight:600}
.rows td:first-child{min-width:10rem}.broken td:first-child{color:var(--bad);font-weight:600}
code{font-size:.9em;overflow-wrap:anywhere}li{margin:.3rem 0}
figure{margin:.8rem 0}figcaption{font-size:.85rem}.chart{display:flex;height:5rem}
.chart svg{flex:1;min-width:0;height:100%;border-bottom:1px solid currentColor}
.scale{display:flex;flex-direction:column;justify-content:space-between;width:5.5rem;padding-left:.4rem}
.scale,.times{font-size:.75rem;line-height:1}.times{display:flex;justify-content:space-between;margin-right:5.9rem}
@media(max-width:40rem){
.rows thead{display:none}.rows tr{display:block;padding:.5rem 0;border-bottom:1px solid var(--line)}
.rows td{display:flex;justify-content:space-between;gap:1rem;padding:0;border:0}.rows td:first-child{display:block}
.rows td:empty{display:none}.rows td[data-of]::before{content:attr(data-of)}}";

pub(super) fn page(all_results: &AllResults) -> String {
    let AllResults { simulations, processes, cluster } = all_results;
    let mut parts = vec![invariants_section(all_results), simulations_section(simulations)];
    parts.extend(processes.as_ref().map(|run| faults::section("Real processes", run)));
    parts.extend(cluster.as_ref().map(|run| faults::section("Kubernetes", run)));
    let body = parts.concat();
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\
         <title>Convoy: fault injection results</title><style>{STYLE}</style></head>\
         <body><h1>Convoy: fault injection results</h1>{body}</body></html>\n"
    )
}

/// The table of all invariants, with their verdict in each environment.
fn invariants_section(all_results: &AllResults) -> String {
    let AllResults { simulations, processes, cluster } = all_results;
    let verdicts = [
        ("Simulated", simulations_verdicts(&simulations.results)),
        ("Processes", faults_verdicts(processes.as_ref(), &["P1", "S3"])),
        ("Kubernetes", faults_verdicts(cluster.as_ref(), &[])),
    ];
    let rows = invariants::ALL.iter().map(|&(id, text)| {
        let verdicts = verdicts.iter().map(|(environment, verdicts)| match verdicts.get(id) {
            None => "<td>".to_owned(),
            Some(0) => format!("<td data-of=\"{environment}\"><span class=\"good\">held</span>"),
            Some(times) => {
                format!(
                    "<td data-of=\"{environment}\"><span class=\"bad\">violated: {times}</span>"
                )
            }
        });
        let text = escaped(text).replace('`', "");
        format!("<tr><td><b>{id}</b> {text}{}</tr>", verdicts.collect::<String>())
    });
    let rows: String = rows.collect();
    format!(
        "<h2>Invariants</h2><div class=\"table rows\"><table><thead><tr><th>Invariant\
         <th>Simulated<th>Processes<th>Kubernetes</tr></thead>{rows}</table></div>\
         <p><small>An empty cell means that the invariant was not checked in that environment.</small></p>"
    )
}

/// The number of violations of each invariant that was checked.
type Verdicts = BTreeMap<&'static str, usize>;

fn verdicts(checked: impl Fn(&str) -> bool, violations: &[&str]) -> Verdicts {
    let checked = invariants::ALL.iter().map(|&(id, _)| id).filter(|id| checked(id));
    checked.map(|id| (id, violations.iter().filter(|violated| **violated == id).count())).collect()
}

fn simulations_verdicts(reports: &[SeedReport]) -> Verdicts {
    let violations = reports.iter().filter_map(|report| report.violation.as_ref());
    let violations: Vec<_> = violations.map(|(id, _)| &**id).collect();
    let checks = |report: &SeedReport, id: &str| {
        id == "S3" || ROUTING_SEEDS.contains(&report.seed) == invariants::ROUTING.contains(&id)
    };
    verdicts(|id| reports.iter().any(|report| checks(report, id)), &violations)
}

/// `also_checked` lists the invariants that only this environment can check, because it has access
/// to the processes and their logs.
fn faults_verdicts(run: Option<&Saved<FaultsRun>>, also_checked: &[&str]) -> Verdicts {
    let Some(Saved { results: FaultsRun { faults, .. }, .. }) = run else {
        return Verdicts::new();
    };
    let any = |is: fn(&FaultReport) -> bool| faults.iter().any(is);
    let checked = |id: &str| match id {
        "A2" | "A3" => any(|fault| fault.sent > 0),
        "C1" | "C6" => any(|fault| fault.converged_after_s.is_some()),
        "C7" => any(|fault| fault.keeps_cache),
        other => also_checked.contains(&other),
    };
    let violations: Vec<_> = faults.iter().flat_map(FaultReport::all_violations).collect();
    let violations: Vec<_> = violations.iter().filter_map(|text| text.split_once(':')).collect();
    verdicts(checked, &violations.into_iter().map(|(id, _)| id).collect::<Vec<_>>())
}

fn simulations_section(simulations: &Saved<Vec<SeedReport>>) -> String {
    let Saved { results: reports, provenance } = simulations;
    if reports.is_empty() {
        return String::new();
    }

    let violations = reports.iter().filter_map(|report| {
        let (id, detail) = report.violation.as_ref()?;
        let (seed, detail) = (report.seed, escaped(detail));
        Some(format!("<li><b>{id}</b> {detail}<br><code>cargo chaos replay {seed}</code></li>"))
    });
    let violations: String = violations.collect();
    format!(
        "<h2>Simulated time</h2><p>{}; {}.</p><ul>{violations}</ul>",
        format_totals(reports),
        escaped(provenance),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_violations_and_how_to_replay_them() {
        let violation = Some(("C1".to_owned(), "1 < 2 & 3".to_owned()));
        let simulations = vec![SeedReport { seed: 7, violation, ..SeedReport::default() }];
        let simulations = Saved { results: simulations, provenance: "today".into() };
        let fault = FaultReport { fault: "a fault".into(), sent: 9, ..FaultReport::default() };
        let run =
            FaultsRun { target: "3 replicas".into(), command: "x".into(), faults: vec![fault] };
        let processes = Some(Saved { results: run, provenance: "yesterday".into() });
        let page = page(&AllResults { simulations, processes, cluster: None });
        for part in
            ["violated: 1", "1 &lt; 2 &amp; 3", "replay 7", "a fault", "3 replicas", "today"]
        {
            assert!(page.contains(part), "{part}");
        }
        assert!(!page.contains("http"), "the page loads no external resource");
    }

    #[test]
    fn routing_runs_check_only_their_own_invariants() {
        let checked = |seed| simulations_verdicts(&[SeedReport { seed, ..SeedReport::default() }]);
        assert!(checked(ROUTING_SEEDS.start).into_keys().eq(["J1", "J2", "J4", "S3"]));
        assert!(checked(0).contains_key("C1") && !checked(0).contains_key("J1"));
    }

    #[test]
    fn an_invariant_holds_only_where_it_was_checked() {
        let faults = vec![
            FaultReport { sent: 9, no_response: 1, ..FaultReport::default() },
            FaultReport { converged_after_s: Some(1.0), ..FaultReport::default() },
        ];
        let results = FaultsRun { faults, ..FaultsRun::default() };
        let run = Saved { results, provenance: String::new() };
        let verdicts = |also_checked| Vec::from_iter(faults_verdicts(Some(&run), also_checked));
        // No request of the first fault was served either.
        let in_kubernetes = [("A2", 1), ("A3", 1), ("C1", 0), ("C6", 0)];
        assert_eq!(verdicts(&[]), in_kubernetes);
        assert_eq!(verdicts(&["S3"]), [&in_kubernetes[..], &[("S3", 0)]].concat());
    }
}
