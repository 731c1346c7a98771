//! Plots throughput and hit rate against the number of agents, as SVG. The background is
//! transparent, and the colours are readable on light and dark pages.

use convoy_measure::ratio;

use super::Row;
use crate::routing_benchmark::agents::Report;

const GREY: &str = "#7a828c";
const COLOURS: [&str; 6] = ["#2f81f7", "#e0701a", "#1a9e6f", "#c95fa4", "#b08f00", "#8b72e0"];

/// Lines also differ in their dashes, for readers who cannot tell the colours apart.
const DASHES: [&str; 5] = ["none", "7 4", "2 4", "10 4 2 4", "14 5"];

/// The size of each panel's plotting area, and the margins around it.
const WIDTH: f64 = 340.0;
const HEIGHT: f64 = 230.0;
const LEFT: f64 = 50.0;
const RIGHT: f64 = 25.0;
const TOP: f64 = 35.0;
const BOTTOM: f64 = 65.0;

const LEGEND_LINE_HEIGHT: f64 = 20.0;

/// An axis has at most this many intervals between its labels.
const INTERVALS_MAX: u8 = 7;

/// An axis from zero to a round number.
struct Axis {
    step: f64,
    intervals: u8,
}

impl Axis {
    fn up_to(largest: f64) -> Self {
        let steps = (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|it| it * 10_f64.powi(power)));
        let mut axes = steps
            .flat_map(|step| (1..=INTERVALS_MAX).map(move |intervals| Self { step, intervals }));
        axes.find(|axis| axis.fraction(largest) <= 1.0).unwrap_or(Self { step: 1.0, intervals: 1 })
    }

    fn fraction(&self, value: f64) -> f64 {
        value / (self.step * f64::from(self.intervals))
    }

    fn labels(&self) -> impl Iterator<Item = f64> {
        (0..=self.intervals).map(|number| self.step * f64::from(number))
    }
}

/// `rows` must be grouped by configuration.
pub(super) fn svg(rows: &[Row<'_>]) -> String {
    let lines: Vec<_> = rows.chunk_by(|a, b| a.configuration == b.configuration).collect();
    let mut parts = vec![
        panel(&lines, LEFT, "Output tokens per second per server", |it| {
            it.output_tokens_per_server_s
        }),
        panel(&lines, 2.0 * LEFT + WIDTH + RIGHT, "Cache hit rate, %", |it| 100.0 * it.hit_rate),
    ];
    let mut y = TOP + HEIGHT + BOTTOM;
    for (line, (colour, dashes)) in lines.iter().zip(styles()) {
        let name = line.first().map_or("", |row| row.configuration);
        let name = name.replace('&', "&amp;").replace('<', "&lt;");
        parts.push(format!(
            r#"<path d="M{LEFT} {y}h36" stroke="{colour}" stroke-width="2.5" stroke-dasharray="{dashes}"/><text x="{}" y="{y}" dy="4">{name}</text>"#,
            LEFT + 44.0
        ));
        y += LEGEND_LINE_HEIGHT;
    }
    let width = 2.0 * (LEFT + WIDTH + RIGHT);
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{y}" viewBox="0 0 {width} {y}" font-family="sans-serif" font-size="13" fill="{GREY}" role="img">
<title>Throughput and cache hit rate by number of agents</title>
{}
</svg>
"#,
        parts.join("\n")
    )
}

/// Each line's colour and dashes.
fn styles() -> impl Iterator<Item = (&'static str, &'static str)> {
    COLOURS.into_iter().cycle().zip(DASHES.into_iter().cycle())
}

fn panel(lines: &[&[Row<'_>]], left: f64, title: &str, value: fn(&Report) -> f64) -> String {
    let point = |row: &Row<'_>| (ratio(row.agents as u64, 1), row.mean(value));
    let all = || lines.iter().flat_map(|line| line.iter().map(point));
    let x_axis = Axis::up_to(all().map(|(x, _)| x).fold(0.0, f64::max));
    let y_axis = Axis::up_to(all().map(|(_, y)| y).fold(0.0, f64::max));
    let (x_of, y_of) = (|x| WIDTH * x_axis.fraction(x), |y| HEIGHT * (1.0 - y_axis.fraction(y)));
    let mut parts = vec![
        format!(r#"<g transform="translate({left} {TOP})">"#),
        format!(r#"<text y="-16" font-weight="bold">{title}</text>"#),
        format!(
            r#"<text x="{}" y="{HEIGHT}" dy="38" text-anchor="middle">Agents</text>"#,
            WIDTH / 2.0
        ),
    ];
    for label in y_axis.labels() {
        let y = y_of(label);
        parts.push(format!(
            r#"<path d="M0 {y:.1}h{WIDTH}" stroke="{GREY}" stroke-opacity="0.3"/><text x="-8" y="{y:.1}" dy="4" text-anchor="end">{label}</text>"#
        ));
    }
    for label in x_axis.labels() {
        let x = x_of(label);
        parts.push(format!(
            r#"<text x="{x:.1}" y="{HEIGHT}" dy="19" text-anchor="middle">{label}</text>"#
        ));
    }
    for (line, (colour, dashes)) in lines.iter().zip(styles()) {
        let mut points: Vec<_> = line.iter().map(point).map(|(x, y)| (x_of(x), y_of(y))).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        let path: Vec<_> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        parts.push(format!(
            r#"<polyline points="{}" fill="none" stroke="{colour}" stroke-width="2.5" stroke-dasharray="{dashes}"/>"#,
            path.join(" ")
        ));
        let dot = |(x, y)| format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3.5" fill="{colour}"/>"#);
        parts.extend(points.into_iter().map(dot));
    }
    parts.join("\n") + "\n</g>"
}
