//! Runs many seeds, each in its own process. Libraries keep process-wide state, so a second simulation in the
//! same process would not be reproducible.

use std::collections::BTreeMap;
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::trace::coverage::Coverage;

/// The number of trace lines shown for a failed seed.
const LINES_SHOWN: usize = 60;

/// The traces that `meta` compares must contain these texts, because empty traces would be equal too.
const REQUIRED_TRACE_TEXTS: [&str; 19] = [
    "node: joined the fleet",
    "cut: node-",
    "an idempotent producer of ",
    "a plain producer of ",
    "prefix-trimmed",
    "disk: sync",
    "disk: a commit waits for",
    "fault: clock set: ",
    "catalog: index",
    "operator: 201 to ",
    "fault: ",
    "dial: ",
    "status: link ",
    "CHECKING",
    "placement: ",
    " RUNNING at ",
    "interceptor: ",
    "fault ended: ",
    "verifier: compares",
];

/// The regression seeds, each with a description of the failure that it exposed.
const REGRESSIONS: &str = include_str!("../../regressions.txt");

/// Runs this program in a child process and waits for it.
///
/// # Errors
/// Returns an error if the process cannot be started.
pub fn run_self<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Result<Output> {
    let own = std::env::current_exe().context("find this program")?;
    Command::new(own).args(arguments).output().context("start a process for a seed")
}

/// Runs `worker` on `count` threads and waits for all of them.
///
/// # Errors
/// Returns the error of the first failed worker.
pub fn run_workers(count: usize, worker: impl Fn() -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..count.max(1)).map(|_| scope.spawn(&worker)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker never panics"))
    })
}

pub fn run_seed(seed: u64) -> Result<Output> {
    run_self(["one", "--seed", &seed.to_string()])
}

pub fn replay_command(seed: u64) -> String {
    format!("to repeat: cargo xtask sim --seed {seed}")
}

/// Prints the last line of a seed's output and, if the seed failed, its error. Returns true if the seed passed.
pub fn report(name: &str, seed: u64, output: &Output) -> bool {
    println!("{name}: {}", String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default());
    if !output.status.success() {
        eprintln!("{}{}", String::from_utf8_lossy(&output.stderr), replay_command(seed));
    }
    output.status.success()
}

/// The totals over all seeds.
#[derive(Default)]
struct SwarmTotals {
    count: u64,
    simulated: Duration,
    failed: Vec<u64>,
    coverage: Coverage,
    /// The number of faults of each kind.
    faults: BTreeMap<String, u64>,
}

/// The limit on how many seeds are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedLimit {
    Count(u64),
    /// No seed starts after this much real time.
    Elapsed(Duration),
}

/// Runs seeds from `first` on, a few at a time, and returns their coverage. A single seed prints its trace.
///
/// # Errors
/// Returns an error if a seed fails.
pub fn run_seeds(first: u64, until: SeedLimit, at_once: usize) -> Result<Coverage> {
    let begun = Instant::now();
    let next = AtomicU64::new(0);
    let total = Mutex::new(SwarmTotals::default());
    let is_single = until == SeedLimit::Count(1);
    let worker = || -> Result<()> {
        loop {
            let place = next.fetch_add(1, Ordering::Relaxed);
            let is_over = match until {
                SeedLimit::Count(count) => place >= count,
                SeedLimit::Elapsed(time) => begun.elapsed() >= time,
            };
            if is_over {
                return Ok(());
            }
            let seed = first.wrapping_add(place);
            let output = run_seed(seed)?;
            let text = String::from_utf8_lossy(&output.stdout);
            let last = text.lines().last().unwrap_or_default();
            let mut total = total.lock().expect("no worker panics while it holds the lock");
            total.count += 1;
            if is_single {
                print!("{text}");
            } else {
                println!("{last}");
            }
            total.simulated += simulated_time(last).unwrap_or_default();
            total.coverage.add(&text);
            for kind in text.lines().filter_map(fault_kind) {
                *total.faults.entry(kind.to_owned()).or_default() += 1;
            }
            if !output.status.success() {
                if !is_single {
                    let lines: Vec<&str> = text.lines().collect();
                    lines[lines.len().saturating_sub(LINES_SHOWN)..]
                        .iter()
                        .for_each(|line| println!("{line}"));
                }
                eprint!("{}", String::from_utf8_lossy(&output.stderr));
                eprintln!("{}", replay_command(seed));
                total.failed.push(seed);
            }
        }
    };
    self::run_workers(at_once, worker)?;
    let SwarmTotals { count, simulated, failed, coverage, faults } =
        total.into_inner().expect("no worker panics while it holds the lock");
    let wall = begun.elapsed().as_secs_f64();
    if !is_single {
        print!("{coverage}");
        let faults: Vec<String> = faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        println!("faults: {}", faults.join(", "));
    }
    println!(
        "{count} seeds from {first} on, {} failed, in {wall:.1} s: {:.0} seeds a minute, {:.0} simulated \
         hours an hour",
        failed.len(),
        count as f64 * 60.0 / wall,
        simulated.as_secs_f64() / wall
    );
    ensure!(failed.is_empty(), "failed: seeds {failed:?}");
    Ok(coverage)
}

/// Runs the `chosen` seeds, or all regression seeds if `chosen` is empty.
///
/// # Errors
/// Returns an error if a seed fails.
pub fn replay(chosen: &[u64]) -> Result<()> {
    let known = regression_seeds()?;
    let all: Vec<u64> = if chosen.is_empty() { known.keys().copied().collect() } else { chosen.to_vec() };
    let mut failed = Vec::new();
    for seed in all {
        let what = known.get(&seed).map(|what| format!(" (former failure: {what})")).unwrap_or_default();
        let output = run_seed(seed)?;
        if output.status.success() {
            println!("seed {seed} passed{what}");
        } else {
            println!("seed {seed} FAILS{what}");
            eprintln!("{}{}", String::from_utf8_lossy(&output.stderr), replay_command(seed));
            failed.push(seed);
        }
    }
    ensure!(failed.is_empty(), "failed: seeds {failed:?}");
    Ok(())
}

/// Returns each regression seed with the description of its failure.
fn regression_seeds() -> Result<BTreeMap<u64, &'static str>> {
    let lines = REGRESSIONS.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.map(|line| {
        let (seed, what) =
            line.split_once(' ').context("a line of regressions.txt must have a seed and a description")?;
        Ok((seed.parse().context("a seed in regressions.txt")?, what))
    });
    pairs.collect()
}

/// Parses the kind of an injected fault from its trace line.
fn fault_kind(line: &str) -> Option<&str> {
    let (_, fault) = line.split_once("sim: fault: ")?;
    Some(fault.split_once(": at ")?.0)
}

/// Parses the simulated time from the last line of a seed's output.
fn simulated_time(line: &str) -> Option<Duration> {
    let (before, _) = line.split_once(" s simulated")?;
    before.rsplit(' ').next()?.parse().ok().map(Duration::from_secs)
}

/// Runs each of `count` seeds twice and compares what the two processes print, byte by byte.
///
/// # Errors
/// Returns an error if two runs differ, a seed fails, or the traces lack a kind of event.
pub fn check_determinism(first: u64, count: u64) -> Result<()> {
    let mut all = String::new();
    for seed in (0..count).map(|place| first.wrapping_add(place)) {
        let a = run_seed(seed)?;
        check_repeats(seed, &a)?;
        let text = String::from_utf8_lossy(&a.stdout);
        ensure!(a.status.success(), "{}{}", String::from_utf8_lossy(&a.stderr), replay_command(seed));
        ensure!(!all.contains(&*text), "seed {seed} has the same trace as an earlier seed");
        println!("repeatable: {}", text.lines().last().unwrap_or_default());
        all.push_str(&text);
    }
    let missing: Vec<&str> = REQUIRED_TRACE_TEXTS.into_iter().filter(|what| !all.contains(what)).collect();
    ensure!(missing.is_empty(), "none of {count} seeds from {first} on traced {missing:?}");
    Ok(())
}

/// Runs a seed again and compares its output with that of the `first` run.
///
/// # Errors
/// Returns the first difference.
pub fn check_repeats(seed: u64, first: &Output) -> Result<()> {
    let second = run_seed(seed)?;
    let (text, again) = (String::from_utf8_lossy(&first.stdout), String::from_utf8_lossy(&second.stdout));
    if let Some((number, left, right)) = first_difference(&text, &again) {
        bail!(
            "seed {seed} is not repeatable: line {number} was\n  {left}\nand then\n  {right}\n{}",
            replay_command(seed)
        );
    }
    Ok(())
}

fn first_difference<'a>(a: &'a str, b: &'a str) -> Option<(usize, &'a str, &'a str)> {
    const END: &str = "(the end)";
    let (mut left, mut right) = (a.split_inclusive('\n'), b.split_inclusive('\n'));
    for number in 1.. {
        match (left.next(), right.next()) {
            (None, None) => return None,
            (l, r) if l == r => {}
            (l, r) => return Some((number, l.unwrap_or(END).trim_end(), r.unwrap_or(END).trim_end())),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_is_found_also_at_the_end() {
        assert_eq!(first_difference("a\nb\n", "a\nb\n"), None);
        assert_eq!(first_difference("a\nb\n", "a\nc\n"), Some((2, "b", "c")));
        assert_eq!(first_difference("a\n", "a\nb\n"), Some((2, "(the end)", "b")));
        assert_eq!(first_difference("a", "a\n"), Some((1, "a", "a")));
    }

    #[test]
    fn each_regression_line_has_a_seed_and_a_description() {
        let known = regression_seeds().expect("regressions.txt is well formed");
        assert!(!known.is_empty() && known.values().all(|what| what.contains(' ')), "{known:?}");
    }

    #[test]
    fn the_kind_of_a_fault_is_parsed_from_its_line() {
        let line = "    2.128000 -        sim: fault: node leaves: at 2.128s a node leaves, back 3s later";
        assert_eq!(fault_kind(line), Some("node leaves"));
        assert_eq!(fault_kind("  at 2.128s a node leaves, back 3s later"), None);
    }

    #[test]
    fn simulated_time_is_read_from_a_seeds_last_line() {
        assert_eq!(
            simulated_time("seed 7 passed: 95 s simulated, 12 lines, 00"),
            Some(Duration::from_secs(95))
        );
        assert_eq!(simulated_time("seed 7"), None);
    }
}
