//! The lines about a pool's working sets and held requests, for `eppctl status` and `eppctl queue`.

use convoy_proto::admin::{HeldStatus, WorkingSetStatus};

use super::table::{duration, line, percent};

pub(super) fn write_summary(status: &WorkingSetStatus, text: &mut String) {
    let fill = status.fill.map(|fill| format!("{} of capacity", percent(fill)));
    let fill = fill.as_deref().unwrap_or("capacity unknown");
    let thrashing = if status.thrashing { ", thrashing" } else { "" };
    let admission = match (status.limiting, status.has_admission) {
        (true, _) => "holding what does not fit",
        (false, true) => "admission ready",
        (false, false) => "admission off",
    };
    let (demand, backlog_s) = (percent(status.demand_ratio), status.prefill_backlog_s);
    let load = format!("demand {demand}; prefill backlog {backlog_s:.1}s");
    line(text, &format!("working set: {fill}{thrashing}; {admission}; {load}"));
    write_held(&status.held, text);
}

/// Writes nothing unless requests are held.
pub(super) fn write_held(
    &HeldStatus { requests, here, oldest_ms, .. }: &HeldStatus,
    text: &mut String,
) {
    if requests > 0 {
        let oldest =
            oldest_ms.map(|ms| format!(", the oldest for {}", duration(ms))).unwrap_or_default();
        line(
            text,
            &format!(
                "held for KV cache capacity: {requests} requests, {here} of them here{oldest}"
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(status: &WorkingSetStatus) -> String {
        let mut text = String::new();
        write_summary(status, &mut text);
        text
    }

    #[test]
    fn an_overloaded_pool_shows_its_fill_demand_and_held_requests() {
        let status = WorkingSetStatus {
            fill: Some(0.93),
            demand_ratio: 1.5,
            prefill_backlog_s: 12.0,
            limiting: true,
            held: HeldStatus { requests: 9, here: 4, tokens: 1, oldest_ms: Some(42_000) },
            ..WorkingSetStatus::default()
        };
        let expected = "working set: 93% of capacity; holding what does not fit; demand 150%; prefill backlog 12.0s\n\
                        held for KV cache capacity: 9 requests, 4 of them here, the oldest for 42s\n";
        assert_eq!(text_of(&status), expected);
    }

    #[test]
    fn an_unknown_capacity_is_not_shown_as_an_empty_cache() {
        let expected =
            "working set: capacity unknown; admission off; demand 0%; prefill backlog 0.0s\n";
        assert_eq!(text_of(&WorkingSetStatus::default()), expected);
    }
}
