//! The table of the benchmark, with the largest gap first.

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::GROWTH;
use super::cases::{Job, Results};
use super::meter::Cost;

/// A cost may exceed the growth of its job by this factor before it is marked.
const GROWTH_MARGIN: f64 = 1.5;
/// Less CPU time than this is within the noise of the node's own work.
const CPU_SECONDS_MIN: f64 = 0.02;

fn row(name: &str, small: Cost, large: Cost, gap: &str) -> String {
    let both = |figure: fn(Cost) -> f64| format!("{:.0} → {:.0}", figure(small), figure(large));
    let [time, cpu] = [both(|cost| cost.seconds * 1e3), both(|cost| cost.cpu_seconds * 1e3)];
    let [memory, output] = [both(|cost| cost.memory_bytes / 1e6), both(|cost| cost.output_bytes / 1e3)];
    format!("| {name} | {time} | {cpu} | {memory} | {output} | {gap} |\n")
}

pub fn table(small: &Results, large: &Results) -> Result<String> {
    let mut rows = Vec::new();
    for (name, job, cost) in &large.cases {
        let (.., less) = small
            .cases
            .iter()
            .find(|case| case.0 == *name)
            .with_context(|| format!("{name} ran only once"))?;
        let gap = cost.seconds / large.plain[job].seconds;
        let allowed = GROWTH_MARGIN * if *job == Job::One { 1.0 } else { f64::from(GROWTH) };
        let outgrows = cost.cpu_seconds > allowed * less.cpu_seconds.max(CPU_SECONDS_MIN);
        let mut text = format!("{gap:.1} × {job:?}");
        if outgrows {
            write!(text, ", **grows faster than its job**")?;
        }
        rows.push((gap, row(name, *less, *cost, &text)));
    }
    rows.sort_by(|one, other| other.0.total_cmp(&one.0));
    let plain =
        large.plain.iter().map(|(job, cost)| row(&format!("kcat: {job:?}"), small.plain[job], *cost, ""));
    let head = "| Work | Time, ms | CPU, ms | Memory, MB | Output, kB | Time beside kcat |\n|---|---|---|---|---|---|\n";
    Ok(String::from_iter(
        [head.to_owned()].into_iter().chain(plain).chain(rows.into_iter().map(|(_, row)| row)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(costs: [f64; 3]) -> Results {
        let cost = |seconds| Cost { seconds, cpu_seconds: seconds, ..Cost::default() };
        let cases = [("a", Job::One), ("b", Job::List), ("c", Job::List)].into_iter().zip(costs);
        Results {
            cases: cases.map(|((name, job), seconds)| (name.to_owned(), job, cost(seconds))).collect(),
            plain: [(Job::One, cost(1.0)), (Job::List, cost(10.0))].into(),
        }
    }

    #[test]
    fn the_largest_gap_comes_first_and_a_cost_that_outgrows_its_job_is_marked() {
        let table = table(&results([1.0, 1.0, 1.0]), &results([3.0, 10.0, 47.0])).unwrap();
        let rows =
            Vec::from_iter(table.lines().skip(4).map(|row| (&row[2..3], row.contains("grows faster"))));
        assert_eq!(rows, [("c", true), ("a", true), ("b", false)]);
    }
}
