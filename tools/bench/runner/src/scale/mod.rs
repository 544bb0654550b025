//! `cargo xtask bench scale` runs many mirror partitions on a fleet of three nodes. It measures resource use,
//! the recovery time after all nodes or one node are killed, and the longest delay while a node stops. The
//! nodes and the embedded clusters are separate processes.
//!
//! - `cluster`: runs the clusters and writes a record to every partition.
//! - `testbed`: runs the fleet and reads its metrics.
//! - `stop`: stops a node under load.
//! - `report`: formats the figures, goals and profiles.

pub mod cluster;
mod report;
mod stop;
mod testbed;

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::support::machine;
use xtask::build::{release_lockstep, released};
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use self::report::{ScaleEnvironment, ScaleResults};
use self::testbed::ScaleTestbed;
use super::profile::Profiler;
use super::{BenchDirectory, load_average, machine_line, save_and_print_report};

/// The pause after which startup work has ended and freed memory has returned to the system.
const SETTLE: Duration = Duration::from_secs(15);
/// This age exceeds the one day for which brokers keep producer state.
const OLD_RECORD_AGE: Duration = Duration::from_secs(2 * 24 * 3600);
/// Partitions of one topic.
const TOPIC_PARTITIONS: u32 = 500;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of mirror partitions, in topics of 500
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(3..=100_000))]
    partitions: u32,
    /// Seconds for which the idle fleet is measured
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(5..=3_600))]
    rest: u64,
    /// Measure this binary instead of building one from this checkout
    #[arg(long, value_name = "FILE")]
    lockstep: Option<PathBuf>,
    /// Run the embedded clusters with this binary of the `serve` example instead of building one
    #[arg(long, value_name = "FILE")]
    serve: Option<PathBuf>,
    /// Write records that are two days old. Brokers keep no producer state for them, so the mirrors rely on
    /// leases and the ambiguity wait
    #[arg(long)]
    old: bool,
    /// Profile the busiest node with perf while partitions start, idle and move
    #[arg(long)]
    profile: bool,
    /// Do not take the machine lock that keeps tests from running at the same time. For trial runs only
    #[arg(long)]
    beside_others: bool,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let given = |path: &PathBuf| fs::canonicalize(path).with_context(|| path.display().to_string());
    let lockstep = arguments.lockstep.as_ref().map_or_else(release_lockstep, given)?;
    let serve = arguments.serve.as_ref().map_or_else(build_serve, given)?;
    let _machine = if arguments.beside_others { None } else { Some(machine::lock_exclusive()?) };
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let directory = BenchDirectory::make()?;
    let topics = topics(arguments.partitions)?;
    let mut testbed = ScaleTestbed::start(lockstep, &serve, &directory.path, topics)?;
    let figures = measure(&mut testbed, arguments)
        .map_err(|error| error.context(format!("the nodes' logs end with\n{}", testbed.log_tails())))?;
    let setting = ScaleEnvironment {
        commit: describe_head()?,
        started: started.clone(),
        minutes: begun.elapsed().as_secs_f64() / 60.0,
        machine: machine_line()?,
        load,
        partitions: arguments.partitions,
        old: arguments.old,
        rest_seconds: arguments.rest,
    };
    save_and_print_report("scale", &started, &report::markdown(&setting, &figures))
}

/// Builds the program that serves the in-memory brokers.
pub fn build_serve() -> Result<PathBuf> {
    released(&["-p", "broker", "--example", "serve"], "examples/serve")
}

/// Returns the name and partition count of each topic.
fn topics(partitions: u32) -> Result<Vec<(String, i32)>> {
    let mut topics = Vec::new();
    let mut left = partitions;
    while left > 0 {
        let count = left.min(TOPIC_PARTITIONS);
        topics.push((format!("topic-{:03}", topics.len()), i32::try_from(count)?));
        left -= count;
    }
    Ok(topics)
}

fn measure(testbed: &mut ScaleTestbed, arguments: &Arguments) -> Result<ScaleResults> {
    let partitions = f64::from(arguments.partitions);
    let age = if arguments.old { OLD_RECORD_AGE } else { Duration::ZERO };
    let mut figures = ScaleResults::default();
    // Each partition gets a record first, so that every mirror has something to copy.
    testbed.source.append_everywhere(1, age)?;
    std::thread::sleep(SETTLE);
    let bare = testbed.memory_bytes()?;
    let per_partition = |bytes: u64| bytes.saturating_sub(bare) as f64 / partitions;

    let step = testbed.begin("mirrors made")?;
    let made = profiler(testbed, arguments, "make")?;
    testbed.create_mirrors()?;
    figures.steps.push(testbed.wait_flowing(step)?);
    figures.profiles.extend(finish(made, "Making mirrors, one after the other")?);
    std::thread::sleep(SETTLE);
    figures.bare_bytes = bare;
    figures.bytes_per_partition = Some(per_partition(testbed.memory_bytes()?));

    figures.answers = testbed.time_api_requests()?;
    let profiler = profiler(testbed, arguments, "rest")?;
    figures.rest = Some(testbed.measure_idle(Duration::from_secs(arguments.rest))?);
    figures.profiles.extend(finish(profiler, "At rest")?);

    testbed.fleet.kill_all()?;
    testbed.source.append_everywhere(2, age)?;
    let step = testbed.begin("all nodes started")?;
    testbed.fleet.restart_all()?;
    let profiler = self::profiler(testbed, arguments, "start")?;
    let recovery = testbed.wait_flowing(step)?;
    figures.profiles.extend(finish(profiler, "Starting: all partitions of a node begin at once")?);
    figures.start_seconds = Some(recovery.flowing_seconds);
    figures.steps.push(recovery);
    std::thread::sleep(SETTLE);
    figures.bytes_per_partition_restarted = Some(per_partition(testbed.memory_bytes()?));

    testbed.fleet.wait_settled(testbed::NODES).context("before a node is killed")?;
    let lost = testbed.fleet.raft_leader()?;
    let owned = testbed.fleet.member(&lost)?.owned;
    let step = testbed.begin(&format!("{lost}, the Raft leader, killed with {owned} partitions"))?;
    testbed.fleet.kill(&lost)?;
    let profiler = self::profiler(testbed, arguments, "move")?;
    testbed.source.append_everywhere(3, age)?;
    let flowed = testbed.wait_flowing(step)?;
    figures.profiles.extend(finish(profiler, "Moving: a third of all partitions changes its node")?);
    figures.move_seconds = Some(flowed.flowing_seconds);
    figures.steps.push(flowed);

    testbed.fleet.restart(&lost)?;
    stop::wait_until_balanced(testbed)?;
    let next = testbed.fleet.busiest_follower()?;
    figures.stopped = Some(stop::stop(testbed, &next, age)?);
    figures.compared = testbed.compare()?;
    ensure!(figures.compared >= partitions as usize, "only {} partitions compared", figures.compared);
    Ok(figures)
}

fn profiler(testbed: &ScaleTestbed, arguments: &Arguments, name: &str) -> Result<Option<Profiler>> {
    if !arguments.profile {
        return Ok(None);
    }
    let directory = testbed.directory.join(name);
    fs::create_dir_all(&directory).context("create the profile's directory")?;
    Ok(Some(Profiler::attach(testbed.busiest_pid()?, &directory)))
}

fn finish(profiler: Option<Profiler>, title: &str) -> Result<Option<report::TitledProfile>> {
    let profile = profiler.map(Profiler::finish).transpose()?;
    Ok(profile.map(|profile| (title.to_owned(), profile)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_spread_over_topics_of_five_hundred() {
        let counts = |partitions| topics(partitions).unwrap().into_iter().map(|t| t.1).collect::<Vec<_>>();
        assert_eq!(counts(1_200), [500, 500, 200]);
        assert_eq!(counts(3), [3]);
    }
}
