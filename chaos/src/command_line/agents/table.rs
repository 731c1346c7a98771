//! Formats the results of `agents` as text.

use convoy_measure::ratio;

use super::Row;
use crate::routing_benchmark::agents::{ChatReport, Minute, Report};

/// A column's title, its digits after the point, and its value in one run.
type Column<R> = (&'static str, usize, fn(&R) -> f64);

const COLUMNS: [Column<Report>; 19] = [
    ("turns/s", 2, |it| it.turns_per_s),
    ("hit%", 1, |it| 100.0 * it.hit_rate),
    ("TTFT50", 2, |it| it.ttft_s[0]),
    ("TTFT90", 1, |it| it.ttft_s[1]),
    ("TTFT99", 0, |it| it.ttft_s[2]),
    ("TPOT50", 0, |it| 1e3 * it.tpot_s[0]),
    ("TPOT90", 0, |it| 1e3 * it.tpot_s[1]),
    ("in5s%", 0, |it| 100.0 * it.within_5s),
    ("Jain", 2, |it| it.fairness),
    ("maxwait", 0, |it| it.longest_wait_s),
    ("queued", 0, |it| ratio(it.queued_turns, 1)),
    ("429", 0, |it| ratio(it.rejected_429, 1)),
    ("errors", 0, |it| ratio(it.rejected_other, 1)),
    ("timeouts", 0, |it| ratio(it.timeouts, 1)),
    ("gaveup", 0, |it| ratio(it.abandoned, 1)),
    ("preempt", 0, |it| ratio(it.preemptions, 1)),
    ("load%", 0, |it| 100.0 * it.load),
    ("prefill%", 0, |it| 100.0 * it.prefill_utilization),
    ("servers", 1, |it| it.servers),
];

const CHAT_COLUMNS: [Column<ChatReport>; 4] = [
    ("chat:TTFT50", 2, |it| it.ttft_s[0]),
    ("TTFT90", 2, |it| it.ttft_s[1]),
    ("queued", 0, |it| ratio(it.queued, 1)),
    ("rejected", 0, |it| ratio(it.rejected, 1)),
];

const COLUMN_WIDTH_MIN: usize = 4;

pub(super) struct Table {
    name_width: usize,
    chat_columns: &'static [Column<ChatReport>],
}

impl Table {
    pub(super) fn new<'a>(names: impl Iterator<Item = &'a str>, has_chats: bool) -> Self {
        Self {
            name_width: names.map(str::len).fold("configuration".len(), usize::max),
            chat_columns: if has_chats { &CHAT_COLUMNS } else { &[] },
        }
    }

    pub(super) fn header(&self) -> String {
        let titles = COLUMNS.iter().map(|it| it.0).chain(self.chat_columns.iter().map(|it| it.0));
        let titles: Vec<_> = titles.map(|title| format!("{title:>COLUMN_WIDTH_MIN$}")).collect();
        format!(
            "{:1$} agents tokens/s    ± {2}\n",
            "configuration",
            self.name_width,
            titles.join(" ")
        )
    }

    pub(super) fn row(&self, row: &Row<'_>) -> String {
        let throughput = row.mean(|it| it.output_tokens_per_server_s);
        let variance = row.mean(|it| (it.output_tokens_per_server_s - throughput).powi(2));
        let (name, width, deviation) = (row.configuration, self.name_width, variance.sqrt());
        let mut cells =
            vec![format!("{name:width$} {:6} {throughput:8.1} {deviation:4.1}", row.agents)];
        for (title, digits, value) in COLUMNS {
            cells.push(cell(title, digits, Some(row.mean(value))));
        }
        for &(title, digits, value) in self.chat_columns {
            cells.push(cell(
                title,
                digits,
                Some(row.mean(|it| it.chats.as_ref().map_or(0.0, value))),
            ));
        }
        cells.join(" ") + "\n"
    }
}

pub(super) fn timeline(minutes: &[Minute]) -> String {
    let mut titles = vec!["minute agents servers tokens/s  hit% TTFT50 queued"];
    titles.extend(minutes.iter().take(1).flat_map(|it| it.metrics.keys()).map(String::as_str));
    let mut lines = vec![titles.join(" ")];
    for it in minutes {
        let Minute { minute, agents, servers, output_tokens_per_s, queued, .. } = it;
        let mut cells = vec![
            format!("{minute:6} {agents:6} {servers:7} {output_tokens_per_s:8.0}"),
            cell(" hit%", 1, it.hit_rate.map(|rate| 100.0 * rate)),
            cell("TTFT50", 2, it.ttft_p50_s),
            format!("{queued:6}"),
        ];
        cells.extend(it.metrics.iter().map(|(name, value)| cell(name, 3, *value)));
        lines.push(cells.join(" "));
    }
    lines.join("\n") + "\n"
}

fn cell(title: &str, digits: usize, value: Option<f64>) -> String {
    let width = title.len().max(COLUMN_WIDTH_MIN);
    value.map_or_else(|| format!("{:>width$}", "-"), |value| format!("{value:width$.digits$}"))
}
