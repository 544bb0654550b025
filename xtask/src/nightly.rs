//! `cargo xtask nightly`: the image, then the tests on real Kafka, in all variants, with new seeds until
//! the time is up, each time with the upgrade of a fleet from an older commit; then half as long seeds of the
//! simulation. The log in `docs/evidence/` says which commit held under which seeds, and how long each test
//! took; of a failure it keeps what the test wrote.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::workspace_root;

use crate::build::{Tested, released_lockstep};
use crate::copies;
use crate::deploy;
use crate::exec;
use crate::older;
use crate::on_kafka::OnKafka;
use crate::prerequisites;
use crate::sim;
use crate::suite::fresh_seed;

/// Read by the tests crate: all variants where a normal run draws one.
const ALL_CELLS_VARIABLE: &str = "LOCKSTEP_TEST_ALL_CELLS";
/// Read by the tests crate: kills of the node in one test, where a normal run has 20.
const KILLS_VARIABLE: &str = "LOCKSTEP_TEST_KILLS";
/// Read by the tests crate: the binary that shares a fleet with the one under test.
const OLDER_VARIABLE: &str = "LOCKSTEP_OLDER_BIN";
/// The test that asks for it, and is left out without.
const UPGRADE: &str = "fleet_upgrade";
/// Of what a failed test wrote before and after its reasons begin: before them stand the ends of all
/// logs, and what they quote may be long.
const KEPT_BEFORE: usize = 100;
const KEPT_AFTER: usize = 150;

/// With `tests` only those, on the binary that a normal run has.
pub fn run(minutes: u64, kills: u32, older: Option<String>, tests: &[String]) -> Result<()> {
    prerequisites::ensure_all()?;
    let commit = commit()?;
    let is_whole = tests.is_empty();
    let older = older.map_or_else(older::of_a_lower_level, Ok)?;
    let older_commit = copies::git(&workspace_root(), &["rev-parse", "--verify", &older])?;
    let Tested { lockstep: asserting, on_kafka, .. } = Tested::build()?;
    let lockstep = if is_whole { released_lockstep()? } else { asserting };
    let on_kafka = |seed| OnKafka::new(on_kafka.clone(), lockstep.clone(), seed);
    // A name that isn't known is told before hours are spent.
    tests.iter().try_for_each(|test| on_kafka(0)?.command(test).map(drop))?;
    let upgrades = is_whole || tests.iter().any(|test| test == UPGRADE);
    let older = upgrades.then(|| older::build(&older_commit)).transpose()?;
    let folder = workspace_root().join("docs").join("evidence");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let log = folder.join(format!("nightly-{}.log", utc("%Y%m%dT%H%MZ")?));
    append(&log, &format!("commit {commit}, {minutes} minutes, all cells, {kills} kills"))?;
    if upgrades {
        append(&log, &format!("older commit {older_commit}"))?;
    }
    let image = match is_whole {
        true => {
            let image = deploy::check_image(deploy::RELEASE);
            let outcome =
                image.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), ToString::to_string);
            append(&log, &format!("image {outcome}"))?;
            image.map(drop)
        }
        false => append(&log, &format!("only {}", tests.join(", "))),
    };

    let started = Instant::now();
    let limit = Duration::from_secs(minutes * 60);
    let (mut rounds, mut failed) = (0u32, 0u32);
    while started.elapsed() < limit {
        let seed = fresh_seed();
        let begun = Instant::now();
        let (passed, output) = round(&on_kafka(seed)?, older.as_deref(), kills, tests)?;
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
    let simulated = if is_whole { sim::run_for(minutes.div_ceil(2)) } else { Ok(()) };
    if failed > 0 {
        bail!("{failed} of {rounds} rounds failed");
    }
    image.and(simulated)
}

fn round(on_kafka: &OnKafka, older: Option<&Path>, kills: u32, tests: &[String]) -> Result<(bool, String)> {
    let (mut all_passed, mut output) = (true, String::new());
    let mut run = |command: &mut Command| -> Result<()> {
        let (passed, text) = exec::capture(command)?;
        all_passed &= passed;
        output.push_str(&text);
        Ok(())
    };
    let named = tests.iter().map(String::as_str);
    let every = on_kafka.names().filter(|_| tests.is_empty());
    for test in named.chain(every) {
        run(on_kafka.command(test)?.env(ALL_CELLS_VARIABLE, "1").env(KILLS_VARIABLE, kills.to_string()))?;
    }
    if let Some(older) = older {
        run(on_kafka.command(UPGRADE)?.arg("--ignored").env(OLDER_VARIABLE, older))?;
    }
    Ok((all_passed, output))
}

/// The commit that is tested, and whether the files still are that commit's.
pub fn commit() -> Result<String> {
    let git =
        |arguments: &[&str]| exec::capture(Command::new("git").args(arguments).current_dir(workspace_root()));
    let (found, id) = git(&["rev-parse", "HEAD"])?;
    let (clean, _) = git(&["diff", "--quiet", "HEAD"])?;
    if !found {
        bail!("not a git checkout: {id}");
    }
    let suffix = if clean { "" } else { " with local changes" };
    Ok(format!("{}{suffix}", id.trim()))
}

pub fn utc(format: &str) -> Result<String> {
    let (_, text) = exec::capture(Command::new("date").arg("-u").arg(format!("+{format}")))?;
    Ok(text.trim().to_owned())
}

fn append(log: &Path, line: &str) -> Result<()> {
    eprintln!("{line}");
    let mut file = OpenOptions::new().create(true).append(true).open(log).context("open the log")?;
    writeln!(file, "{line}").context("write the log")
}

/// Each test against brokers says when it passes, and how long it took; some, what they have counted.
fn passed_in(output: &str) -> String {
    let lines =
        output.lines().filter(|line| line.contains(": passed after ") || line.starts_with("counted: "));
    lines.map(|line| format!("    {line}")).collect::<Vec<_>>().join("\n")
}

/// What failed tests wrote, and the reasons they gave: of each test binary, as it comes.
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
    fn the_log_has_times_of_what_passed_and_words_of_what_failed() {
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
        let told = failures(output);
        assert!(
            told.contains("b failed: why") && !told.contains("later") && !told.contains("passed"),
            "{told}"
        );
    }
}
