//! The text of `eppctl queue`: the requests that wait for capacity in the pool, by priority and
//! tenant. `here` counts those on the queried replica, `all` those on all replicas, and `released`
//! those recently dispatched. Saturation is the pool's load as a fraction of its capacity.

use convoy_proto::admin::QueueReport;

use super::{
    table::{TextTable, duration, line, or_dash, percent, size},
    working_sets,
};

pub(super) fn to_text(report: &QueueReport, width: Option<usize>) -> String {
    let mut text = String::new();
    working_sets::write_held(&report.held, &mut text);
    if !report.enabled {
        if text.is_empty() {
            line(&mut text, "no requests are held for KV cache capacity");
        }
        line(&mut text, "other requests are not queued: the feature gate flowControl is off");
        return text;
    }
    let waiting: u64 = report.tenants.iter().map(|tenant| tenant.all.requests).sum();
    let saturation = percent(report.saturation);
    line(&mut text, &format!("{waiting} requests queued; pool saturation {saturation}"));
    if report.tenants.is_empty() {
        return text;
    }
    text.push('\n');
    let heading = ["PRIORITY", "TENANT", "WAITING", "HERE", "OLDEST", "SIZE", "RECENTLY SENT"];
    let mut table = TextTable::new(&heading);
    for tenant in &report.tenants {
        table.row([
            tenant.priority.to_string(),
            tenant.tenant.clone(),
            tenant.all.requests.to_string(),
            tenant.here.requests.to_string(),
            or_dash(tenant.all.oldest_ms.map(duration)),
            size(tenant.all.bytes),
            tenant.all.released.to_string(),
        ]);
    }
    table.write(&mut text, width);
    if report.more_tenants > 0 {
        line(&mut text, &format!("and {} more tenants", report.more_tenants));
    }
    text
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{HeldStatus, TenantReport, WaitingReport};

    use super::*;

    #[test]
    fn held_requests_come_first_with_or_without_flow_control() {
        let held = HeldStatus { requests: 3, here: 1, ..HeldStatus::default() };
        for enabled in [false, true] {
            let text = to_text(&QueueReport { enabled, held, ..QueueReport::default() }, None);
            assert!(text.starts_with("held for KV cache capacity: 3 requests"), "{text}");
        }
    }

    #[test]
    fn each_tenant_has_a_line_with_its_oldest_wait() {
        let waiting = |requests, oldest_ms| WaitingReport {
            requests,
            bytes: requests * 1024,
            oldest_ms,
            released: 7,
        };
        let tenants = vec![TenantReport {
            priority: 10,
            tenant: "team-a".to_owned(),
            here: waiting(1, Some(5)),
            all: waiting(3, Some(2500)),
        }];
        let mut report =
            QueueReport { enabled: true, saturation: 1.02, tenants, ..QueueReport::default() };
        let expected = "3 requests queued; pool saturation 102%\n\n\
                        PRIORITY  TENANT  WAITING  HERE  OLDEST     SIZE  RECENTLY SENT\n\
                        10        team-a        3     1      2s  3.0 KiB              7\n";
        assert_eq!(to_text(&report, None), expected);
        report.enabled = false;
        assert!(to_text(&report, None).contains("flowControl is off"));
    }
}
