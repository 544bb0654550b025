//! Formats the results as Markdown.

use super::figures::{
    CLIENT_SHARE_MIN, ClientFigures, ClientTrace, FULL_GOALS_LOAD_PERCENT_MAX, Figures, MIRROR_SHARE_MIN,
    P99_FACTOR_MAX, P99_INCREASE_MS_MAX, Progress,
};
use super::matrix::{Cell, SetUp, name};
use crate::report::{number, table};

const COLUMNS: [&str; 14] = [
    "set-up",
    "MB/s",
    "carried",
    "load, %",
    "batches",
    "mirror",
    "nodes",
    "alone, ms",
    "beside, ms",
    "client's share",
    "mirror, MB/s",
    "mirror's share",
    "other brokers, MB/s",
    "goals",
];

#[derive(Default)]
pub struct Report {
    rows: Vec<Vec<String>>,
    /// What was left out or has failed, and why.
    omissions: String,
    each_second: String,
}

impl Report {
    pub fn add(&mut self, cell: Cell, figures: &Figures, each_second: &str) {
        let row = row(cell, figures);
        eprintln!("{each_second}\n\n{}\n", table(&COLUMNS, [row.clone()]));
        self.rows.push(row);
        self.each_second += &format!("\n## {}\n\n{each_second}\n", cell.name());
    }

    pub fn omit(&mut self, what: &str, reason: &str) {
        eprintln!("{what}: {reason}");
        self.omissions += &format!("- {what}: {reason}\n");
    }

    pub fn markdown(&self, setting: &str) -> String {
        format!(
            "# What a first copy costs a client\n{}\n## Summary\n\n{setting}\n\n\
             The load is a share of the payload that the resource has carried. Latencies are p50/p99. The client must \
             keep {CLIENT_SHARE_MIN} of its rate. Up to a load of {FULL_GOALS_LOAD_PERCENT_MAX} %, its p99 may be \
             {P99_FACTOR_MAX} times its own or {P99_INCREASE_MS_MAX} ms more, and the mirror must get \
             {MIRROR_SHARE_MIN} of the remaining capacity. Large batches and idle resources have no goals.\n\n{}\n\n{}",
            self.each_second,
            table(&COLUMNS, self.rows.clone()),
            self.omissions
        )
    }
}

fn row(cell: Cell, figures: &Figures) -> Vec<String> {
    let [alone, beside] = figures.client.map_or([None; 2], |both| both.map(Some));
    let goals = figures.goals(cell);
    let missed: Vec<_> = goals.iter().filter(|(_, is_met)| !is_met).map(|(goal, _)| *goal).collect();
    vec![
        name(cell.set_up),
        cell.megabytes_per_second.to_string(),
        megabytes(Some(figures.capacity)),
        cell.load_percent.to_string(),
        name(cell.batches),
        name(cell.contender),
        cell.nodes.to_string(),
        latencies(alone),
        latencies(beside),
        number(beside.map(|client| client.share), 3),
        megabytes(Some(figures.mirror_rate)),
        number(Some(figures.mirror_share(cell)), 2),
        megabytes((cell.set_up == SetUp::ThreeBrokers).then_some(figures.other_brokers_rate)),
        match (goals.is_empty(), missed.is_empty()) {
            (true, _) => "–".to_owned(),
            (false, true) => "met".to_owned(),
            (false, false) => format!("missed: {}", missed.join(", ")),
        },
    ]
}

/// Returns a table of the rates in each second. The client appears at second 0.
pub fn each_second(readings: &[Progress], client: Option<&ClientTrace>) -> String {
    let rows = readings.windows(2).map(|pair| {
        let second = pair[0].time.round();
        let [mirror_rate, other_rate] = pair[1].rates_since(pair[0]);
        let (client, window) = (client.filter(|_| second >= 0.0), second..second + 1.0);
        vec![
            second.to_string(),
            megabytes(Some(mirror_rate)),
            megabytes(client.map(|client| client.rate(&window))),
            latencies(client.map(|client| client.figures(&window))),
            megabytes((pair[1].other_bytes > 0.0).then_some(other_rate)),
        ]
    });
    table(&["second", "mirror, MB/s", "client, MB/s", "client, ms", "other brokers, MB/s"], rows)
}

fn megabytes(bytes: Option<f64>) -> String {
    number(bytes.map(|bytes| bytes / 1e6), 2)
}

fn latencies(client: Option<ClientFigures>) -> String {
    let Some(ClientFigures { p50_ms, p99_ms, is_lower_bound, .. }) = client else { return "–".to_owned() };
    format!("{}{p50_ms:.1}/{p99_ms:.1}", if is_lower_bound { "≥ " } else { "" })
}
