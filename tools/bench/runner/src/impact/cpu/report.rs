//! Formats the results of the impact benchmark as Markdown.

use super::figures::{
    CompetingLoad, ImpactOutcome, ImpactRun, KINDS, Measured, goals, median_for, ratio, values,
};
use crate::report::{goals_table, json, number, table};
use crate::stats::median;

const EXPLANATION: &str = "\
The destination's broker and the client share one core; the source's broker, the mirror and the bench \
share another, and so do the compilers of the destination's Java: a broker in production was compiled long \
ago. The client sends batches of 16 KiB at even times, whether or not answers have come; its latency counts \
from when a batch was due to its acknowledgement by all replicas. A mirror catches up on the backlog before, \
throughout and after the client's time. MB/s of a mirror are from the destination's log ends. CPU is cores in use. While \
the destination's Java stands still, mostly to collect garbage, it answers nobody: where that takes more than a hundredth of \
the time, p99 is such a pause. The other client writes batches of 192 KiB, each when it is due, at half of the rate at which \
Lockstep wrote last with the governor off: what it costs, any program would. A figure is the median of its rounds, a ratio the median of the ratios within a round.";

pub fn markdown(setting: &str, runs: &[ImpactRun]) -> String {
    let mut text = format!("# What catching up costs a client\n\n{setting}\n{EXPLANATION}\n\n");
    text += &format!("{}\n\n{}{}\n", medians(runs), ratio_of_medians(runs), memory_pressure_note(runs));
    text += &format!("\n## Goals\n\n{}\n", goals_table(&goals(runs)));
    text += &format!("\n## Round by round\n\n{}\n", rounds(runs));
    text += &format!("\n## After the client stopped, MB/s second by second\n\n{}\n", recovery_table(runs));
    text += "\n```json\n";
    runs.iter().for_each(|run| text += &format!("{}\n", json(run)));
    text + "```\n"
}

/// Returns a note on memory reclaim. It can start long before memory runs out, and it uses the destination's core.
pub fn memory_pressure_note(runs: &[ImpactRun]) -> String {
    let short = runs.iter().filter_map(ImpactRun::measured).filter(|m| m.reclaimed_pages > 0).count();
    match short {
        0 => "The kernel reclaimed no memory while the client was measured.".to_owned(),
        _ => format!(
            "**In {short} of {} runs the kernel reclaimed memory while the client was measured**: give \
             `--megabytes` less.",
            runs.len()
        ),
    }
}

/// Returns the progress line that is printed after a run.
pub fn line(run: &ImpactRun) -> String {
    let name = format!("#{} {:<22}", run.round, run.kind.label());
    match &run.outcome {
        ImpactOutcome::Measured(m) => format!(
            "{name} p50 {:.2} p99 {:.2} (usually {}) max {:.1} ms, mirror {} MB/s, destination {:.2} cores",
            m.p50_ms,
            m.p99_ms,
            number(m.median_second_p99_ms(), 2),
            m.max_ms,
            number(m.mirror_rate, 0),
            m.destination_cpu
        ),
        ImpactOutcome::Void => {
            format!("{name} VOID: caught up before the client stopped; give --megabytes more")
        }
        ImpactOutcome::Failed { reason } => format!("{name} FAILED: {reason}"),
    }
}

fn medians(runs: &[ImpactRun]) -> String {
    let head = [
        "beside the client",
        "runs",
        "p50 ms",
        "p99 ms",
        "to alone",
        "p99.9 ms",
        "max ms",
        "mirror MB/s",
        "to governor off",
        "destination CPU",
        "its Java stood still, ms a run",
        "mirror CPU",
        "p99 of the median second, ms",
        "to alone",
    ];
    let row = |kind: CompetingLoad| {
        let of = |value: fn(&Measured) -> Option<f64>| median_for(runs, kind, value);
        vec![
            kind.label().to_owned(),
            values(runs, kind, |m| Some(m.p99_ms)).len().to_string(),
            number(of(|m| Some(m.p50_ms)), 2),
            number(of(|m| Some(m.p99_ms)), 2),
            number(ratio(runs, kind, CompetingLoad::Alone, |m| Some(m.p99_ms)), 2),
            number(of(|m| Some(m.p999_ms)), 2),
            number(of(|m| Some(m.max_ms)), 1),
            number(of(|m| m.mirror_rate), 0),
            number(ratio(runs, kind, CompetingLoad::Ungoverned, |m| m.mirror_rate), 2),
            number(of(|m| Some(m.destination_cpu)), 2),
            number(of(|m| Some(m.pauses_ms.iter().sum())), 0),
            number(of(|m| Some(m.mirror_cpu)), 2),
            number(of(Measured::median_second_p99_ms), 2),
            number(ratio(runs, kind, CompetingLoad::Alone, Measured::median_second_p99_ms), 2),
        ]
    };
    table(&head, KINDS.map(row))
}

fn ratio_of_medians(runs: &[ImpactRun]) -> String {
    let p99 = |kind| median_for(runs, kind, |m| Some(m.p99_ms));
    let over_alone = |kind| Some(p99(kind)? / p99(CompetingLoad::Alone)?);
    let summary = KINDS[1..].iter().map(|kind| format!("{} {}", kind.label(), number(over_alone(*kind), 2)));
    let told = summary.collect::<Vec<_>>().join("; ");
    let alone = values(runs, CompetingLoad::Alone, |m| Some(m.p99_ms));
    let spread = alone.iter().copied().reduce(f64::max).zip(alone.iter().copied().reduce(f64::min));
    let spread = spread.map(|(most, least)| most / least);
    format!(
        "Median p99 over the median one alone: {told}. Alone, the highest p99 of a round is {} times the \
         lowest.\n",
        number(spread, 2)
    )
}

/// Returns a table of the client's p99 and the mirror's rate in each round.
fn rounds(runs: &[ImpactRun]) -> String {
    let head: Vec<String> = std::iter::once("round".to_owned())
        .chain(KINDS.iter().flat_map(|kind| {
            let rate = (*kind != CompetingLoad::Alone).then(|| format!("{}: MB/s", kind.label()));
            std::iter::once(format!("{}: p99 ms", kind.label())).chain(rate)
        }))
        .collect();
    let head: Vec<&str> = head.iter().map(String::as_str).collect();
    let last = runs.iter().map(|run| run.round).max().unwrap_or(0);
    table(&head, (1..=last).map(|round| row_of_round(runs, round)))
}

fn row_of_round(runs: &[ImpactRun], round: u32) -> Vec<String> {
    let mut row = vec![round.to_string()];
    for kind in KINDS {
        let run = runs.iter().find(|run| run.kind == kind && run.round == round);
        let cell = |value: fn(&Measured) -> Option<f64>, digits| match run.map(|run| &run.outcome) {
            Some(ImpactOutcome::Measured(measured)) => number(value(measured), digits),
            Some(ImpactOutcome::Void) => "void".to_owned(),
            Some(ImpactOutcome::Failed { .. }) => "failed".to_owned(),
            None => "–".to_owned(),
        };
        row.push(cell(|m| Some(m.p99_ms), 2));
        if kind != CompetingLoad::Alone {
            row.push(cell(|m| m.mirror_rate, 0));
        }
    }
    row
}

fn recovery_table(runs: &[ImpactRun]) -> String {
    let rates = |run: &ImpactRun| run.measured().map_or(0, |measured| measured.mirror_rate_after.len());
    let seconds = runs.iter().map(rates).max().unwrap_or(0);
    let head: Vec<String> = (1..=seconds).map(|second| second.to_string()).collect();
    let head: Vec<&str> = std::iter::once("").chain(head.iter().map(String::as_str)).collect();
    let row = |kind: &CompetingLoad| {
        let of = |second: usize| median(&values(runs, *kind, |m| m.mirror_rate_after.get(second).copied()));
        let rates = (0..seconds).map(|second| number(of(second), 0));
        std::iter::once(kind.label().to_owned()).chain(rates).collect()
    };
    table(&head, KINDS[1..].iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::run;
    use super::*;

    #[test]
    fn a_report_has_medians_goals_rounds_and_every_run() {
        let runs = [
            run(CompetingLoad::Alone, 1, 2.0, 0.0, &[]),
            run(CompetingLoad::Governed, 1, 2.4, 80.0, &[100.0, 150.0]),
            run(CompetingLoad::Ungoverned, 1, 30.0, 100.0, &[140.0, 150.0]),
            ImpactRun { kind: CompetingLoad::MirrorMaker, round: 1, outcome: ImpactOutcome::Void },
            run(CompetingLoad::Alone, 2, 3.0, 0.0, &[]),
        ];
        let text = markdown("", &runs);
        let squeezed = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "| Lockstep | 1 | 0.00 | 2.40 | 1.20 | 0.00 | 0.0 | 80 | 0.80 |",
            "Lockstep 0.96; Lockstep, governor off 12.00; another client, half of that –; MirrorMaker 2 –. \
             Alone, the highest p99 of a round is 1.50",
            "| governor: client's p99 over the one alone | ≤ 1.25 | 1.20 | met |",
            "| 1 | 2.00 | 2.40 | 80 | 30.00 | 100 | – | – | void | void |",
            "| 2 | 3.00 | – | – |",
            "| Lockstep | 100 | 150 |",
        ] {
            assert!(squeezed.contains(part), "{part} is not in {text}");
        }
        let lines = text.lines().filter(|line| line.starts_with("{\"kind\":"));
        assert_eq!(lines.count(), runs.len());
    }
}
