//! `cargo xtask bench scale-out` mirrors one loaded topic with fleets of one, two and three nodes, between
//! two real brokers on the same machine. All nodes share the same processors, so any loss against one node is
//! the overhead of distributing the work.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use harness::lockstep::fleet::Fleet;
use harness::lockstep::node::Node;
use serde::Serialize;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use super::backlog::{self, LoadSummary};
use super::clusters::BenchClusters;
use super::goals::{Goal, at_least};
use super::measure::{self, ExpectedCopy, Pids};
use super::options::CommonOptions;
use super::outcome::CopyResult;
use super::plan::{NetworkPath, Shape};
use super::report::{goals_table, json, number, table};
use super::stats::median;
use super::{BenchDirectory, load_average, machine_line, save_and_print_report};

const FLEET_SIZES: [usize; 3] = [1, 2, 3];
/// The partition count, which every fleet size divides evenly.
const PARTITIONS: i32 = 12;
const TOPIC: &str = "load";
/// The minimum ratio of a larger fleet's rate to one node's rate.
const RATE_RATIO_MIN: f64 = 0.85;
const COPY_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of rounds. Each round runs every fleet size once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Size in MB of the topic, which holds large batches
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(50..=4_000))]
    megabytes: u64,
    #[command(flatten)]
    ground: CommonOptions,
}

#[derive(Serialize)]
struct ScaleOutRun {
    nodes: usize,
    round: u32,
    #[serde(flatten)]
    copied: CopyResult,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let lockstep = arguments.ground.lockstep()?;
    let raw_path = arguments.ground.raw_path(&[])?;
    let _machine = arguments.ground.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let directory = BenchDirectory::make()?;
    let seed = arguments.ground.seed();
    let clusters = BenchClusters::start(&arguments.ground.kafka, &directory.path)?;
    clusters.source.client()?.create_topic(TOPIC, PARTITIONS)?;
    let bytes = arguments.megabytes * 1_000_000;
    let loaded =
        backlog::load(&raw_path, clusters.source.plain(), TOPIC, PARTITIONS, Shape::Large, bytes, seed)?;
    let bench = ScaleOutBench { lockstep, clusters, directory: directory.path.clone(), loaded };
    // The brokers have to warm up, too.
    bench.copy(1, 0)?;
    let mut runs = Vec::new();
    for round in 1..=arguments.runs {
        let mut fleets = FLEET_SIZES;
        fleets.rotate_left(round as usize % FLEET_SIZES.len());
        for nodes in fleets {
            let copied = bench.copy(nodes, round)?;
            eprintln!(
                "#{round} {nodes} nodes {:.0} MB/s, {:.2} CPU-s/GB",
                copied.megabytes_per_second, copied.mirror_cpu
            );
            runs.push(ScaleOutRun { nodes, round, copied });
        }
    }
    let setting = format!(
        "Commit {}, started {started}, {:.0} minutes, seed {seed}.\n\n{}, load average before {load}. Apache \
         Kafka {}, one broker a cluster.\n",
        describe_head()?,
        begun.elapsed().as_secs_f64() / 60.0,
        machine_line()?,
        arguments.ground.kafka,
    );
    save_and_print_report("scale-out", &started, &report(&setting, &runs))
}

struct ScaleOutBench {
    lockstep: PathBuf,
    clusters: BenchClusters,
    directory: PathBuf,
    loaded: LoadSummary,
}

impl ScaleOutBench {
    /// Copies the backlog to a new topic with a new fleet.
    fn copy(&self, nodes: usize, round: u32) -> Result<CopyResult> {
        let directory = self.directory.join(format!("{round}-{nodes}"));
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let topic = format!("mirror-{round}-{nodes}");
        let copied = self.copy_to(&topic, nodes, &directory);
        self.clusters.destination.client()?.delete_topics(&[topic])?;
        fs::remove_dir_all(&directory).context("remove the run's directory")?;
        copied.with_context(|| format!("a copy by {nodes} nodes"))
    }

    fn copy_to(&self, topic: &str, nodes: usize, directory: &Path) -> Result<CopyResult> {
        let mut fleet = Fleet::bootstrap_binary(self.lockstep.clone(), directory, nodes, false)?;
        let any = fleet.any()?;
        let (source, destination) = self.clusters.select_network_path(NetworkPath::Plain);
        for (name, bootstrap) in [("source", &source), ("destination", &destination)] {
            any.cli(&["cluster", "create", name, "--bootstrap-server", bootstrap])?;
        }
        any.cli(&["link", "create", "link", "--source", "source", "--destination", "destination"])?;
        let pids = Pids {
            mirror: fleet.running().map(Node::pid).collect::<Result<_>>()?,
            source: self.clusters.source.pid()?,
            destination: self.clusters.destination.pid()?,
        };
        let record_bytes = self.loaded.raw_bytes / self.loaded.records as f64;
        let expected = ExpectedCopy { records: self.loaded.records, record_bytes, limit: COPY_LIMIT };
        let (watched, started) = (topic.to_owned(), Instant::now());
        let client = self.clusters.destination.client()?;
        let watcher =
            std::thread::spawn(move || measure::copy(client, &watched, PARTITIONS, pids, expected, started));
        any.cli(&["mirror", "create", topic, "--link", "link", "--source-topic", TOPIC])?;
        let copied = watcher.join().map_err(|_| anyhow!("the watching thread panicked"))?;
        fleet.kill_all()?;
        copied
    }
}

/// Divides the fleet's value by the single node's value in each round, and returns the median.
fn ratio(runs: &[ScaleOutRun], nodes: usize, value: fn(&CopyResult) -> f64) -> Option<f64> {
    let of = |nodes: usize, round: u32| {
        runs.iter().find(|run| run.nodes == nodes && run.round == round).map(|run| value(&run.copied))
    };
    let rounds = runs.iter().filter(|run| run.nodes == nodes).map(|run| run.round);
    let ratios = rounds.filter_map(|round| Some(of(nodes, round)? / of(1, round)?));
    median(&ratios.collect::<Vec<_>>())
}

fn goals(runs: &[ScaleOutRun]) -> Vec<Goal> {
    let goal = |nodes: &usize| {
        let what = format!("{nodes} nodes: MB/s over those of one node");
        at_least(what, RATE_RATIO_MIN, ratio(runs, *nodes, |copied| copied.megabytes_per_second))
    };
    FLEET_SIZES[1..].iter().map(goal).collect()
}

fn report(setting: &str, runs: &[ScaleOutRun]) -> String {
    let row = |nodes: &usize| {
        let of = |value: fn(&CopyResult) -> f64| {
            let all = runs.iter().filter(|run| run.nodes == *nodes).map(|run| value(&run.copied));
            median(&all.collect::<Vec<_>>())
        };
        vec![
            nodes.to_string(),
            number(of(|c| c.megabytes_per_second), 0),
            number(ratio(runs, *nodes, |c| c.megabytes_per_second), 2),
            number(of(|c| c.mirror_cpu), 2),
            number(ratio(runs, *nodes, |c| c.mirror_cpu), 2),
            number(of(|c| c.source_cpu), 2),
            number(of(|c| c.destination_cpu), 2),
            number(of(|c| c.memory_peak_bytes as f64 / (1024.0 * 1024.0)), 0),
        ]
    };
    let head = [
        "nodes",
        "MB/s",
        "to one node",
        "CPU-s/GB",
        "to one node",
        "source broker",
        "destination broker",
        "peak MiB of all",
    ];
    let mut text = format!(
        "# One copy shared by one, two and three nodes\n\n{setting}\n{PARTITIONS} partitions of 1 KiB records in \
         batches of 256 KiB. The brokers and all nodes share the machine. A figure is the median of its rounds, \
         a ratio the median of the ratios within a round; it counts from the first record seen at the \
         destination to the last.\n\n{}\n\n## Goals\n\n{}\n\n```json\n",
        table(&head, FLEET_SIZES.iter().map(row)),
        goals_table(&goals(runs)),
    );
    runs.iter().for_each(|run| text += &format!("{}\n", json(run)));
    text + "```\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::GoalStatus;
    use crate::goals::tests::copied;
    use crate::outcome::RunOutcome;
    use crate::plan::{BenchPart, System};

    fn run(nodes: usize, round: u32, rate: f64) -> ScaleOutRun {
        let key = crate::goals::tests::key(BenchPart::Throughput, System::Lockstep, NetworkPath::Plain);
        let RunOutcome::Copied(copied) = copied(key, round, rate, 1.0, 64).outcome else { unreachable!() };
        ScaleOutRun { nodes, round, copied }
    }

    #[test]
    fn fleets_are_compared_with_one_node_in_the_same_round() {
        let runs = [run(1, 1, 500.0), run(3, 1, 430.0), run(2, 2, 200.0), run(1, 2, 250.0)];
        let verdicts: Vec<_> = goals(&runs).into_iter().map(|goal| (goal.measured, goal.verdict)).collect();
        assert_eq!(verdicts, [("0.80".into(), GoalStatus::Missed), ("0.86".into(), GoalStatus::Met)]);
        assert!(report("", &runs).contains("| 3     | 430  | 0.86        |"), "{}", report("", &runs));
    }
}
