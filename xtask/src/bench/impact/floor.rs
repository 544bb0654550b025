//! How little any program can cost the client that writes beside it. A governor chooses two things, how much it sends and in
//! which pieces: here both are tried by a writer that does nothing else, and is never early or late.

use anyhow::{Result, ensure};

use super::super::report::{json, number, table};
use super::figures::{Kind, Measured, Run, middle, ratio, values};
use super::play::Bench;
use super::report::line;

/// Percent of what Lockstep writes with the governor off, and KiB of a request.
const WRITERS: [(u64, usize); 7] = [(50, 64), (50, 128), (50, 256), (50, 960), (25, 64), (10, 32), (2, 16)];

const EXPLANATION: &str = "\
The destination's broker and the client share one core. On another, a plain writer sends requests of one size at even times, at a \
part of the rate that Lockstep had beside the client with the governor off. A figure is the median of its rounds, a ratio the median \
of the ratios within a round. The best second is the lowest p99 of any second in any round.";

/// In each round the client alone, then beside each of [`WRITERS`] in their order.
pub fn all_rounds(bench: &mut Bench, rounds: u32) -> Result<Vec<Run>> {
    let ungoverned = bench.writer_pace * 2;
    ensure!(ungoverned > 0, "the warm-up told no rate without the governor");
    let mut runs = Vec::new();
    for round in 1..=rounds {
        runs.push(bench.run(Kind::Alone, round)?);
        for (percent, kib) in WRITERS {
            (bench.writer_pace, bench.writer_batch_bytes) = (ungoverned * percent / 100, kib * 1024);
            runs.push(bench.run(Kind::Writer, round)?);
        }
        runs.iter().filter(|run| run.round == round).for_each(|run| eprintln!("{}", line(run)));
    }
    Ok(runs)
}

pub fn markdown(setting: &str, runs: &[Run]) -> String {
    let head = [
        "beside the client",
        "MB/s",
        "destination CPU",
        "p99 ms",
        "to alone",
        "p99 of the median second, ms",
        "to alone",
        "of the best second, ms",
    ];
    let writers = WRITERS.iter().enumerate().map(|(index, (percent, kib))| {
        let pairs = runs.chunks_exact(1 + WRITERS.len()).flat_map(|round| [&round[0], &round[1 + index]]);
        row(
            format!("{percent} % in requests of {kib} KiB"),
            &pairs.cloned().collect::<Vec<_>>(),
            Kind::Writer,
        )
    });
    let table = table(&head, std::iter::once(row("nobody".to_owned(), runs, Kind::Alone)).chain(writers));
    let runs = runs.iter().map(json).collect::<Vec<_>>().join("\n");
    format!(
        "# What any writer costs a client\n\n{setting}\n{EXPLANATION}\n\n{table}\n\n```json\n{runs}\n```\n"
    )
}

fn row(label: String, runs: &[Run], kind: Kind) -> Vec<String> {
    let best = values(runs, kind, |m| m.p99_ms_by_second.iter().copied().reduce(f64::min));
    vec![
        label,
        number(middle(runs, kind, |m| m.mirror_rate), 0),
        number(middle(runs, kind, |m| Some(m.destination_cpu)), 2),
        number(middle(runs, kind, |m| Some(m.p99_ms)), 2),
        number(ratio(runs, kind, Kind::Alone, |m| Some(m.p99_ms)), 2),
        number(middle(runs, kind, Measured::usual_p99_ms), 2),
        number(ratio(runs, kind, Kind::Alone, Measured::usual_p99_ms), 2),
        number(best.into_iter().reduce(f64::min), 2),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::run;
    use super::*;

    #[test]
    fn each_writer_is_held_against_the_client_alone_in_its_round() {
        let round = |round: u32| {
            let alone = f64::from(round);
            let writers =
                (2..9).map(move |times| run(Kind::Writer, round, alone * f64::from(times), 9.0, &[]));
            std::iter::once(run(Kind::Alone, round, alone, 0.0, &[])).chain(writers)
        };
        let text = markdown("", &(1..=3).flat_map(round).collect::<Vec<_>>());
        let squeezed = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in
            ["50 % in requests of 64 KiB | 9 | 0.00 | 4.00 | 2.00 |", "16 KiB | 9 | 0.00 | 16.00 | 8.00 |"]
        {
            assert!(squeezed.contains(part), "{part} is not in {text}");
        }
    }
}
