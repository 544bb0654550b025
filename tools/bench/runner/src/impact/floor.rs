//! Measures the least latency that any concurrent writer adds for the client. A governor chooses a send rate
//! and a request size. This benchmark tries several combinations with a writer that does nothing else and
//! sends exactly on schedule.

use anyhow::{Context, Result};

use super::super::report::{goals_table, json, number, table};
use super::figures::{CompetingLoad, ImpactRun, Measured, P99_RATIO_MAX, goals, median_for, ratio, ratios};
use super::report::{line, memory_pressure_note};
use super::single_run::ImpactBench;

/// The workloads with which each round begins.
const REFERENCE_LOADS: [CompetingLoad; 3] =
    [CompetingLoad::Alone, CompetingLoad::Ungoverned, CompetingLoad::Governed];
/// Each writer's rate as a percentage of Lockstep's rate with the governor off, and its request size in KiB.
const WRITERS: [(u64, usize); 7] = [(50, 64), (50, 128), (50, 256), (50, 960), (25, 64), (10, 32), (2, 16)];

const EXPLANATION: &str = "\
The destination's broker and the client share one core. On another, Lockstep catches up, or a plain writer sends requests of one \
size at even times, at a part of the rate that Lockstep had beside the client in that round with the governor off. A figure is the \
median of its rounds, a ratio the median of the ratios within a round.";

/// Runs all rounds. A round runs [`REFERENCE_LOADS`] and then [`WRITERS`], in order.
pub fn all_rounds(bench: &mut ImpactBench, rounds: u32) -> Result<Vec<ImpactRun>> {
    let mut runs = Vec::new();
    let run_and_print = |bench: &mut ImpactBench, kind, round| {
        bench.run(kind, round).inspect(|run| eprintln!("{}", line(run)))
    };
    for round in 1..=rounds {
        let begun = runs.len();
        for kind in REFERENCE_LOADS {
            runs.push(run_and_print(bench, kind, round)?);
        }
        let megabytes = median_for(&runs[begun..], CompetingLoad::Ungoverned, |m| m.mirror_rate)
            .with_context(|| format!("round {round} has no rate without the governor"))?;
        for (percent, kib) in WRITERS {
            bench.writer_pace = (megabytes * 1e6) as u64 * percent / 100;
            bench.writer_batch_bytes = kib * 1024;
            runs.push(run_and_print(bench, CompetingLoad::Writer, round)?);
        }
    }
    Ok(runs)
}

pub fn markdown(setting: &str, runs: &[ImpactRun]) -> String {
    let within = format!("rounds within {P99_RATIO_MAX}");
    let head = [
        "beside the client",
        "MB/s",
        "to governor off",
        "destination CPU",
        "p99 ms",
        "to alone",
        &within,
        "p99 of the median second, ms",
        "to alone",
    ];
    let first = REFERENCE_LOADS.map(|kind| row(kind.label().to_owned(), runs, kind));
    let writers = WRITERS.iter().enumerate().map(|(index, (percent, kib))| {
        let rounds = runs.chunks_exact(REFERENCE_LOADS.len() + WRITERS.len());
        let own = rounds.flat_map(|round| {
            round[..REFERENCE_LOADS.len()].iter().chain([&round[REFERENCE_LOADS.len() + index]])
        });
        row(
            format!("{percent} % in requests of {kib} KiB"),
            &own.cloned().collect::<Vec<_>>(),
            CompetingLoad::Writer,
        )
    });
    let table = table(&head, first.into_iter().chain(writers));
    let (memory, goals) = (memory_pressure_note(runs), goals_table(&goals(runs)));
    let runs = runs.iter().map(json).collect::<Vec<_>>().join("\n");
    format!(
        "# What any writer costs a client\n\n{setting}\n{EXPLANATION}\n\n{table}\n\n{memory}\n\n## Goals\n\n{goals}\n\n\
         ```json\n{runs}\n```\n"
    )
}

fn row(label: String, runs: &[ImpactRun], kind: CompetingLoad) -> Vec<String> {
    let p99 = |m: &Measured| Some(m.p99_ms);
    let rounds = ratios(runs, kind, CompetingLoad::Alone, p99);
    let within = rounds.iter().filter(|ratio| **ratio <= P99_RATIO_MAX).count();
    vec![
        label,
        number(median_for(runs, kind, |m| m.mirror_rate), 0),
        number(ratio(runs, kind, CompetingLoad::Ungoverned, |m| m.mirror_rate), 2),
        number(median_for(runs, kind, |m| Some(m.destination_cpu)), 2),
        number(median_for(runs, kind, p99), 2),
        number(ratio(runs, kind, CompetingLoad::Alone, p99), 2),
        format!("{within} of {}", rounds.len()),
        number(median_for(runs, kind, Measured::median_second_p99_ms), 2),
        number(ratio(runs, kind, CompetingLoad::Alone, Measured::median_second_p99_ms), 2),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::run;
    use super::*;

    #[test]
    fn each_writer_is_compared_with_the_client_alone_in_the_same_round() {
        let round = |round: u32| {
            let alone = f64::from(round);
            let first = [
                run(CompetingLoad::Alone, round, alone, 0.0, &[]),
                run(CompetingLoad::Ungoverned, round, alone * 9.0, 18.0, &[]),
                run(CompetingLoad::Governed, round, alone + 0.6, 12.0, &[]),
            ];
            let writers = (2..9)
                .map(move |times| run(CompetingLoad::Writer, round, alone * f64::from(times), 9.0, &[]));
            first.into_iter().chain(writers)
        };
        let text = markdown("", &(1..=3).flat_map(round).collect::<Vec<_>>());
        let squeezed = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "| Lockstep | 12 | 0.67 | 0.00 | 2.60 | 1.30 | 1 of 3 |",
            "50 % in requests of 64 KiB | 9 | 0.50 | 0.00 | 4.00 | 2.00 | 0 of 3 |",
            "16 KiB | 9 | 0.50 | 0.00 | 16.00 | 8.00 |",
        ] {
            assert!(squeezed.contains(part), "{part} is not in {text}");
        }
    }
}
