//! `cargo xtask nightly`: the search for new failures.
//!
//! It checks the container image, and then repeats the tests on real Kafka, in all variants and with new seeds,
//! until the time is up. The simulation then runs for half as long. The log in `target/reports/` records the
//! commit, the seeds, each test's duration and the output of failed tests.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::build::{Binaries, release_lockstep};
use crate::fresh_seed;
use crate::kafka_tests::KafkaTests;
use crate::reports::{self, utc};
use crate::{checkouts, deploy, exec, prerequisites, released, sim};

/// Makes a test run all of its variants instead of a random one.
const ALL_CELLS_VARIABLE: &str = "LOCKSTEP_TEST_ALL_CELLS";
/// Sets how often the kill test kills the node.
const KILLS_VARIABLE: &str = "LOCKSTEP_TEST_KILLS";
/// How many lines of a failed test's output the log keeps before and after the panic message.
const KEPT_BEFORE: usize = 100;
const KEPT_AFTER: usize = 150;

/// Runs `modules` on the test build, or everything on the release build if `modules` is empty.
pub fn run(minutes: u64, kills: u32, older: &[String], modules: &[String]) -> Result<()> {
    prerequisites::ensure_all()?;
    let commit = checkouts::describe_head()?;
    let is_whole = modules.is_empty();
    let binaries = Binaries::build()?;
    let lockstep = if is_whole { release_lockstep()? } else { binaries.lockstep };
    let upgrades = is_whole || modules.iter().any(|module| module == released::UPGRADE_MODULE);
    let older_binaries = upgrades.then(|| released::binaries(older)).transpose()?;
    let tests_with = |seed| -> Result<KafkaTests> {
        let tests = KafkaTests::new(binaries.kafka_tests.clone(), lockstep.clone(), seed)?;
        Ok(match older_binaries.clone() {
            Some(older) => tests.with_upgrade_from(older),
            None => tests,
        })
    };
    // Report an unknown name now, and not after hours.
    modules.iter().try_for_each(|module| tests_with(0)?.command(module).map(drop))?;
    let log = reports::folder()?.join(format!("nightly-{}.log", utc("%Y%m%dT%H%MZ")?));
    append(&log, &format!("commit {commit}, {minutes} minutes, all variants, {kills} kills"))?;
    if upgrades {
        append(&log, &format!("upgrades start from {}", older.join(" and ")))?;
    }
    let image = match is_whole {
        true => {
            let image = deploy::check_image(deploy::RELEASE);
            let outcome =
                image.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), ToString::to_string);
            append(&log, &format!("image {outcome}"))?;
            image.map(drop)
        }
        false => append(&log, &format!("only {}", modules.join(", "))),
    };

    let started = Instant::now();
    let limit = Duration::from_secs(minutes * 60);
    let (mut rounds, mut failed) = (0u32, 0u32);
    while started.elapsed() < limit {
        let seed = fresh_seed();
        let begun = Instant::now();
        let (passed, output) = round(&tests_with(seed)?, kills, modules)?;
        rounds += 1;
        let outcome = if passed { "passed" } else { "FAILED" };
        let seconds = begun.elapsed().as_secs();
        append(&log, &format!("{} seed {seed} {outcome} in {seconds} s", utc("%FT%TZ")?))?;
        append(&log, &passed_in(&output))?;
        if !passed {
            failed += 1;
            append(&log, &failures(&output))?;
        }
    }
    append(&log, &format!("{rounds} rounds, {failed} failed"))?;
    eprintln!("log: {}", log.display());
    let simulated = if is_whole { sim::run_nightly(minutes.div_ceil(2)) } else { Ok(()) };
    if failed > 0 {
        bail!("{failed} of {rounds} rounds failed");
    }
    image.and(simulated)
}

/// Returns whether all modules passed, and their output.
fn round(tests: &KafkaTests, kills: u32, modules: &[String]) -> Result<(bool, String)> {
    let (mut all_passed, mut output) = (true, String::new());
    let modules =
        if modules.is_empty() { tests.names() } else { modules.iter().map(String::as_str).collect() };
    for module in modules {
        let mut command = tests.command(module)?;
        let (passed, text) =
            exec::capture(command.env(ALL_CELLS_VARIABLE, "1").env(KILLS_VARIABLE, kills.to_string()))?;
        all_passed &= passed;
        output.push_str(&text);
    }
    Ok((all_passed, output))
}

fn append(log: &Path, line: &str) -> Result<()> {
    eprintln!("{line}");
    let mut file = OpenOptions::new().create(true).append(true).open(log).context("open the log")?;
    writeln!(file, "{line}").context("write the log")
}

/// Returns the lines in which passed tests report their duration and their counts.
fn passed_in(output: &str) -> String {
    let lines =
        output.lines().filter(|line| line.contains(": passed after ") || line.starts_with("counted: "));
    lines.map(|line| format!("    {line}")).collect::<Vec<_>>().join("\n")
}

/// Returns the output of the failed tests around their panic messages.
fn failures(output: &str) -> String {
    let mut kept = Vec::new();
    for section in output.split("\nfailures:\n").skip(1) {
        let section = section.split("test result:").next().unwrap_or_default();
        for test in section.split("\n---- ") {
            let lines: Vec<&str> = test.lines().collect();
            let reasons = lines.iter().position(|line| line.contains("panicked at")).unwrap_or_default();
            let first = reasons.saturating_sub(KEPT_BEFORE);
            let last = lines.len().min(reasons + KEPT_AFTER);
            kept.extend(lines.first().filter(|_| first > 0).map(|name| format!("    ---- {name}")));
            kept.extend(lines[first..last].iter().map(|line| format!("    {line}")));
        }
    }
    kept.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_the_durations_of_passed_tests_and_the_output_of_failed_ones() {
        let output = "test a ... ok\nsuccesses:\n\n---- a stdout ----\ncounted: 2\na: passed after 3.1 s\n\ntest result: ok.\n\
                      test b ... FAILED\n\nfailures:\n\n---- b stdout ----\nb failed: why\n\nfailures:\n    b\n\n\
                      test result: FAILED. 0 passed\nlater\n";
        assert_eq!(passed_in(output), "    counted: 2\n    a: passed after 3.1 s");
        let long = format!(
            "\nfailures:\n\n---- c stdout ----\n{}panicked at x\nwhy\n{}",
            "log\n".repeat(500),
            "quoted\n".repeat(500)
        );
        let kept = failures(&long);
        assert!(kept.contains("---- c stdout") && kept.contains("panicked at x\n    why"), "{kept}");
        assert!(kept.lines().count() < 300, "{}", kept.lines().count());
        let logged = failures(output);
        assert!(
            logged.contains("b failed: why") && !logged.contains("later") && !logged.contains("passed"),
            "{logged}"
        );
    }
}
