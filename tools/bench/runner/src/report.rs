//! Formats the report as Markdown, with one line of JSON per run at the end. The terminal shows the same
//! tables.

use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;

use super::goals::{Goal, evaluate, ratio, reference};
use super::outcome::{BenchRun, CopyResult, ProbeResult, Profile, RunKey, RunOutcome, partitions};
use super::plan::{BenchPart, NetworkPath, ROUND_TRIP_MS, System};
use super::stats::median;

/// The environment in which the figures were measured.
#[derive(Clone, Debug, Serialize)]
pub struct BenchEnvironment {
    pub commit: String,
    pub started: String,
    pub command: String,
    pub machine: String,
    /// The load average before the start. More than a few tenths means that other processes were busy.
    pub load: String,
    pub kafka: String,
    pub mirror_maker: String,
    pub java: String,
    pub rust: String,
    pub seed: u64,
    pub rounds: u32,
}

/// Returns the whole report for the runs so far.
pub fn markdown(setting: &BenchEnvironment, runs: &[BenchRun], minutes: f64) -> String {
    let mut text = format!("# Bench of {}\n\n", setting.started);
    for (name, value) in [
        ("commit", &setting.commit),
        ("command", &setting.command),
        ("machine", &setting.machine),
        ("load average before", &setting.load),
        ("brokers", &setting.kafka),
        ("MirrorMaker 2", &setting.mirror_maker),
        ("Java", &setting.java),
        ("Rust", &setting.rust),
    ] {
        text += &format!("- {name}: {value}\n");
    }
    text += &format!("- seed {}, {} rounds, {minutes:.1} minutes\n\n", setting.seed, setting.rounds);
    text += EXPLANATION;
    text += &summary(runs);
    for (key, profile) in profiles(runs) {
        text += &profile_section(key, profile);
    }
    text += "\n## All runs\n\nThe setting, then a line a run.\n\n```json\n";
    for line in std::iter::once(json(setting)).chain(runs.iter().map(json)) {
        text += &format!("{line}\n");
    }
    text + "```\n"
}

const EXPLANATION: &str = "\
The brokers, the mirror and the bench share this machine; so compare within this
report, not with another machine's. The systems take turns on the same topic. A figure is the median
of its rounds, a ratio the median of the ratios within a round. MB and GB are 10⁶ and 10⁹ bytes of
batches before compression. MB/s and CPU time count from the first record seen at the destination to
the last; MirrorMaker 2 is a connector in one long-lived Connect worker, which copies each backlog
unmeasured first. Its peak memory is that of the worker so far. *First* is from the start of the
process or connector to the first record, set-up by the CLI included. *Floor* is the raw-path prototype: the least
work that mirrors at all, without any of the safety. A rate marked with * ended at its time limit
before the last record.
";

/// Returns the tables of medians and goals.
pub fn summary(runs: &[BenchRun]) -> String {
    let mut text = String::new();
    for (part, title) in [
        (BenchPart::Throughput, "Throughput"),
        (BenchPart::Small, "Small batches"),
        (BenchPart::Backlogs, "Other backlogs"),
        (BenchPart::Tls, "TLS to both clusters"),
        (BenchPart::Delay, "A long round trip to the source"),
    ] {
        let part_keys = keys(runs, part);
        if !part_keys.is_empty() {
            text += &format!("\n## {title}\n\n{}\n", copies_table(runs, &part_keys));
        }
        if part == BenchPart::Backlogs && !part_keys.is_empty() {
            text += &format!("\n{}\n\n{BACKLOGS_NOTE}", records_table(runs, &part_keys));
        }
        if part == BenchPart::Delay && !part_keys.is_empty() {
            text += &bandwidth_delay_note(runs, &part_keys);
        }
    }
    let probes = keys(runs, BenchPart::Latency);
    if !probes.is_empty() {
        text += &format!("\n## Latency at rest, 100 records/s\n\n{}\n", probes_table(runs, &probes));
    }
    let failed = failures(runs);
    if !failed.is_empty() {
        text += &format!("\n## Failed runs\n\n{failed}");
    }
    let goals = evaluate(runs);
    if !goals.is_empty() {
        text += &format!("\n## Goals\n\n{}\n", goals_table(&goals));
    }
    text
}

pub fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_else(|error| format!("{{\"unprintable\": \"{error}\"}}"))
}

/// Returns the sorted keys of the part's successful runs.
fn keys(runs: &[BenchRun], part: BenchPart) -> Vec<RunKey> {
    let mut keys = Vec::new();
    for run in runs.iter().filter(|run| run.key.part == part) {
        let failed = matches!(run.outcome, RunOutcome::Failed { .. });
        if !failed && !keys.contains(&run.key) {
            keys.push(run.key);
        }
    }
    keys.sort_by_key(|key| {
        let RunKey { shape, partitions, system, road, .. } = *key;
        (shape as u8, partitions, system as u8, road.label())
    });
    keys
}

pub fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    // A terminal's width must not break Markdown's lines.
    table.load_style(presets::ASCII_MARKDOWN).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(head.to_vec());
    for row in rows {
        table.add_row(row);
    }
    table.to_string()
}

pub fn number(value: Option<f64>, digits: usize) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{value:.digits$}"))
}

fn copies_table(runs: &[BenchRun], keys: &[RunKey]) -> String {
    let against = keys.iter().find_map(|key| baseline(*key)).map(|(_, name)| format!("to {name}"));
    let mut head = COPY_COLUMNS.to_vec();
    if let Some(against) = &against {
        head.insert(6, against);
        head.insert(5, against);
    }
    table(&head, keys.iter().map(|key| copies_row(runs, *key)))
}

const COPY_COLUMNS: [&str; 11] = [
    "load",
    "partitions",
    "road",
    "system",
    "MB/s",
    "CPU-s/GB",
    "kernel's",
    "source broker",
    "destination broker",
    "peak MiB",
    "first s",
];

/// Returns the key and the name of the baseline by which a row's figures are divided.
fn baseline(key: RunKey) -> Option<(RunKey, &'static str)> {
    let lockstep = |road| RunKey { system: System::Lockstep, road, ..key };
    match key.part {
        BenchPart::Throughput | BenchPart::Small | BenchPart::Backlogs => {
            Some((RunKey { system: reference(key.shape), ..key }, "floor"))
        }
        BenchPart::Tls => Some((lockstep(NetworkPath::Plain), "plain Lockstep")),
        BenchPart::Delay => Some((lockstep(NetworkPath::Proxied { round_trip_ms: 0 }), "Lockstep at 0 ms")),
        _ => None,
    }
}

fn copies_row(runs: &[BenchRun], key: RunKey) -> Vec<String> {
    let copied: Vec<&CopyResult> =
        runs.iter().filter(|run| run.key == key).filter_map(BenchRun::copied).collect();
    let of = |value: fn(&CopyResult) -> f64| {
        let values: Vec<f64> = copied.iter().map(|copied| value(copied)).collect();
        median(&values)
    };
    let cut = if copied.iter().any(|copied| copied.cut) { "*" } else { "" };
    let mut row = vec![
        key.shape.label().to_owned(),
        key.partitions.to_string(),
        key.road.label(),
        key.system.label().to_owned(),
        format!("{}{cut}", number(of(|c| c.megabytes_per_second), 0)),
        number(of(|c| c.mirror_cpu), 2),
        number(of(|c| c.mirror_system_share * 100.0), 0) + " %",
        number(of(|c| c.source_cpu), 2),
        number(of(|c| c.destination_cpu), 2),
        number(of(|c| c.memory_peak_bytes as f64 / (1024.0 * 1024.0)), 0),
        number(of(|c| c.first_record_seconds), 2),
    ];
    if let Some((other, _)) = baseline(key) {
        let against = |value: fn(&CopyResult) -> f64| match key == other {
            true => String::new(),
            false => number(ratio(runs, key, other, value), 2),
        };
        row.insert(6, against(|c| c.mirror_cpu));
        row.insert(5, against(|c| c.megabytes_per_second));
    }
    row
}

const BACKLOGS_NOTE: &str = "\
Rates count only the source's records, never fillers or markers. Both times count from the first record.
The floor of exactly-once output is the gap probe, which reads no source. The destination has the default
`log.cleaner.backoff.ms` of 15 s, so the time until the fillers are gone includes the cleaner's sleep.
";

fn records_table(runs: &[BenchRun], keys: &[RunKey]) -> String {
    let head =
        ["load", "system", "records/s", "to MirrorMaker 2", "gaps/s", "last record s", "fillers gone s"];
    let row = |key: &RunKey| {
        // A median of only the rounds that finished would hide the slowest rounds.
        let of = |value: fn(&CopyResult) -> Option<f64>| {
            let matching = runs.iter().filter(|run| run.key == *key).filter_map(BenchRun::copied);
            median(&matching.map(value).collect::<Option<Vec<_>>>()?)
        };
        let mirror_maker = RunKey { system: System::MirrorMaker, ..*key };
        vec![
            key.load_label(),
            key.system.label().to_owned(),
            number(of(|c| c.backlog.records_per_second), 0),
            number(ratio(runs, *key, mirror_maker, |c| c.megabytes_per_second), 2),
            number(of(|c| c.backlog.gaps_per_second), 0),
            number(of(|c| (!c.cut).then_some(c.seconds)), 1),
            number(of(|c| c.backlog.fillers_gone_seconds), 1),
        ]
    };
    table(&head, keys.iter().map(row))
}

/// Returns a note that compares the bandwidth-delay product with the bytes that the mirror had in flight.
fn bandwidth_delay_note(runs: &[BenchRun], keys: &[RunKey]) -> String {
    let mut text = String::new();
    let far = NetworkPath::Proxied { round_trip_ms: ROUND_TRIP_MS };
    for key in keys.iter().filter(|key| key.system == System::Lockstep && key.road == far) {
        let values = |key: RunKey, value: fn(&CopyResult) -> f64| {
            let matching = runs.iter().filter(|run| run.key == key).filter_map(BenchRun::copied);
            median(&matching.map(value).collect::<Vec<_>>())
        };
        let near = RunKey { road: NetworkPath::Proxied { round_trip_ms: 0 }, ..*key };
        let full = values(near, |c| c.megabytes_per_second).map(|rate| rate * ROUND_TRIP_MS as f64 / 1e3);
        let held = values(*key, |c| c.megabytes_per_second).map(|rate| rate * ROUND_TRIP_MS as f64 / 1e3);
        text += &format!(
            "\nThe memory bound, {}: at the undelayed rate a round trip of {ROUND_TRIP_MS} ms holds {} MB; \
             at the delayed rate {} MB were under way, of {} MiB resident at the peak.\n",
            partitions(key.partitions),
            number(full, 1),
            number(held, 1),
            number(values(*key, |c| c.memory_peak_bytes as f64 / (1024.0 * 1024.0)), 0)
        );
    }
    text
}

fn probes_table(runs: &[BenchRun], keys: &[RunKey]) -> String {
    let head = ["system", "road", "p50 ms", "p99 ms", "produce to ack p50 ms", "peak MiB"];
    let row = |key: &RunKey| {
        let of = |value: fn(&ProbeResult) -> f64| {
            let matching = runs.iter().filter(|run| run.key == *key).filter_map(BenchRun::probed);
            median(&matching.map(value).collect::<Vec<_>>())
        };
        vec![
            key.system.label().to_owned(),
            key.road.label(),
            number(of(|p| p.p50_ms), 2),
            number(of(|p| p.p99_ms), 2),
            number(of(|p| p.produce_p50_ms), 2),
            number(of(|p| p.memory_peak_bytes as f64 / (1024.0 * 1024.0)), 0),
        ]
    };
    table(&head, keys.iter().map(row))
}

pub fn goals_table(goals: &[Goal]) -> String {
    let row = |goal: &Goal| {
        let Goal { what, wanted, measured, verdict } = goal.clone();
        vec![what, wanted, measured, verdict.label().to_owned()]
    };
    table(&["goal", "wanted", "measured", ""], goals.iter().map(row))
}

fn failures(runs: &[BenchRun]) -> String {
    let line = |run: &BenchRun| match &run.outcome {
        RunOutcome::Failed { .. } => Some(format!("    {}\n", run.line().replace('\n', "\n    "))),
        _ => None,
    };
    runs.iter().filter_map(line).collect()
}

fn profiles(runs: &[BenchRun]) -> impl Iterator<Item = (RunKey, &Profile)> {
    runs.iter()
        .filter(|run| run.round == 1)
        .filter_map(|run| Some((run.key, run.copied()?.profile.as_ref()?)))
}

fn profile_section(key: RunKey, profile: &Profile) -> String {
    let (system, road) = (key.system.label(), key.road.label());
    format!("\n## CPU profile: {} ({system}, {road})\n\n{}", key.load_label(), profile_body(profile))
}

pub fn profile_body(profile: &Profile) -> String {
    let mut text = format!("Functions: {}.\n\n", profile.source);
    let places: Vec<String> =
        profile.places.iter().map(|(share, place)| format!("{place} {share:.0} %")).collect();
    if !places.is_empty() {
        text += &format!("By place: {}.\n\n", places.join(", "));
    }
    for (share, function) in &profile.functions {
        text += &format!("    {share:5.2} %  {function}\n");
    }
    text += "\nThreads, CPU seconds of the whole life of the process:\n\n";
    let row = |(name, user, system): &(String, f64, f64)| {
        vec![name.clone(), format!("{user:.2}"), format!("{system:.2}")]
    };
    text += &table(&["thread", "program's", "kernel's"], profile.threads.iter().map(row));
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::super::goals::tests::{copied, key};
    use super::*;

    fn setting() -> BenchEnvironment {
        BenchEnvironment {
            commit: "abc".into(),
            started: "2026-01-02T03:04:05Z".into(),
            command: "cargo xtask bench".into(),
            machine: "2 cores".into(),
            load: "0.12".into(),
            kafka: "4.4.0".into(),
            mirror_maker: "4.1.1".into(),
            java: "17".into(),
            rust: "1.95".into(),
            seed: 7,
            rounds: 1,
        }
    }

    fn runs() -> Vec<BenchRun> {
        let own = key(BenchPart::Throughput, System::Lockstep, NetworkPath::Plain);
        let floor = RunKey { system: System::Floor, ..own };
        let gone = RunKey { system: System::MirrorMaker, ..own };
        let failed =
            BenchRun { key: gone, round: 1, outcome: RunOutcome::Failed { reason: "gone\naway".into() } };
        vec![copied(floor, 1, 600.0, 1.0, 50), copied(own, 1, 570.0, 1.5, 64), failed]
    }

    #[test]
    fn a_report_has_medians_ratios_goals_and_every_run() {
        let text = markdown(&setting(), &runs(), 1.5);
        let row = "| 1 KiB records, 256 KiB batches | 16         | plain | Lockstep | 570  | 0.95     | 1.50     \
                   | 1.50     | 50 %     | 1.00          | 1.50               | 64       | 0.25    |";
        assert!(text.contains(row), "{text}");
        assert!(text.contains("| MISSED"), "{text}");
        assert!(text.contains("FAILED: gone\n    away"), "{text}");
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with('{')).collect();
        assert_eq!(lines.len(), 1 + runs().len());
        for line in lines {
            serde_json::from_str::<serde_json::Value>(line).unwrap();
        }
    }

    #[test]
    fn a_system_that_always_failed_has_no_row() {
        let text = summary(&runs());
        let rows = text.lines().filter(|line| line.starts_with('|') && line.contains("| plain |"));
        assert_eq!(rows.filter(|row| row.contains("MirrorMaker 2")).count(), 0, "{text}");
        assert!(text.contains("MirrorMaker 2  #1  FAILED"), "{text}");
    }

    #[test]
    fn a_line_of_json_is_flat() {
        let line = json(&runs()[1]);
        for part in ["\"part\":\"throughput\"", "\"system\":\"lockstep\"", "\"outcome\":\"copied\""] {
            assert!(line.contains(part), "{line}");
        }
    }
}
