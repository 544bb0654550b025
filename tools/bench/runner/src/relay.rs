//! `cargo xtask bench relay` copies one backlog through a direct link and through a relay, both at the same round
//! trip. The direct link has the delay between the node and the source. The relayed link has it between the node
//! and the relay, which is beside the source.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use harness::lockstep::node::Node;
use harness::lockstep::relay::Relay;
use harness::support::ports::PortLease;
use harness::support::process::Process;
use serde::Serialize;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use super::backlog::{self, LoadSummary};
use super::clusters::BenchClusters;
use super::free_space::ensure_free_space;
use super::goals::{Goal, at_least, at_most};
use super::impact::cpu::reserve::MemoryReserve;
use super::measure::{self, Pids};
use super::options::CommonOptions;
use super::outcome::CopyResult;
use super::plan::{NetworkPath, ROUND_TRIP_MS, Shape, System};
use super::proxy::Proxy;
use super::report::{goals_table, json, number, table};
use super::stats::median;
use super::{BenchDirectory, LOGS_PER_BACKLOG, load_average, machine_line, proc, save_and_print_report};

const TOPIC: &str = "load";
const RELAY: &str = "relay";
const RATE_RATIO_MIN: f64 = 0.8;
const RELAY_MEMORY_MAX_MIB: f64 = 50.0;
const MIB: f64 = 1024.0 * 1024.0;
/// A copy is cut after this time, so that the eight copies of a default run end within three minutes.
const COPY_LIMIT: Duration = Duration::from_secs(12);
/// The round that warms the brokers up. Measured rounds count from 1.
const WARM_UP_ROUND: u32 = 0;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of rounds. Each round runs both links once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Size in MB of the topic, which holds large batches
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(50..=6_000))]
    megabytes: u64,
    /// Number of partitions of the topic
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(i32).range(1..=1_000))]
    partitions: i32,
    /// Directory for the brokers' logs. In memory, no disk disturbs the rates
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    logs: PathBuf,
    #[command(flatten)]
    ground: CommonOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Route {
    Direct,
    Relayed,
}

#[derive(Serialize)]
struct RelayRun {
    route: Route,
    round: u32,
    /// The CPU time and memory in these figures are the node's.
    #[serde(flatten)]
    copied: CopyResult,
    relay_cpu_seconds_per_gb: Option<f64>,
    relay_memory_peak_mib: Option<f64>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let lockstep = arguments.ground.lockstep()?;
    let raw_path = arguments.ground.raw_path(&[])?;
    let _machine = arguments.ground.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let (directory, logs) =
        (BenchDirectory::make()?, BenchDirectory::make_in(&arguments.logs.join("lockstep"))?);
    let (seed, partitions, bytes) =
        (arguments.ground.seed(), arguments.partitions, arguments.megabytes * 1_000_000);
    ensure_free_space(&logs.path, bytes as f64 * LOGS_PER_BACKLOG / 1e9)?;
    let clusters = BenchClusters::start_for_comparison(&arguments.ground.kafka, &logs.path, 1)?;
    clusters.source.client()?.create_topic(TOPIC, partitions)?;
    let loaded =
        backlog::load(&raw_path, clusters.source.plain(), TOPIC, partitions, Shape::Large, bytes, seed)?;

    let [listen, delayed] = PortLease::take_consecutive()?;
    let proxy = Proxy::start(delayed.address(), listen.address())?;
    proxy.set_round_trip(Duration::from_millis(ROUND_TRIP_MS));
    let bench = RelayBench { lockstep, clusters, partitions, loaded, listen, delayed };
    let mut runs = Vec::new();
    for round in WARM_UP_ROUND..=arguments.runs {
        let mut routes = [Route::Direct, Route::Relayed];
        routes.rotate_left(round as usize % 2);
        for route in routes {
            let run = MemoryReserve::new(logs.path.clone(), loaded.stored_bytes as u64, None)
                .release_during(|| bench.copy(route, round, &directory.path))
                .with_context(|| format!("round {round}, {route:?}"))?;
            eprintln!("#{round} {route:?} {:.0} MB/s", run.copied.megabytes_per_second);
            runs.extend((round != WARM_UP_ROUND).then_some(run));
        }
    }
    let setting = format!(
        "`{}`, commit {}, started {started}, {:.1} minutes, seed {seed}.\n\n{}, load average before {load}. Apache \
         Kafka {}, one broker a cluster. {partitions} partitions, {}.\n",
        arguments.ground.command_line(),
        describe_head()?,
        begun.elapsed().as_secs_f64() / 60.0,
        machine_line()?,
        arguments.ground.kafka,
        Shape::Large.label(),
    );
    save_and_print_report("relay", &started, &report(&setting, &runs))
}

struct RelayBench {
    lockstep: PathBuf,
    clusters: BenchClusters,
    partitions: i32,
    loaded: LoadSummary,
    /// The port on which each run's node listens for the relay.
    listen: PortLease,
    /// The port of the proxy that leads to `listen` with the delay.
    delayed: PortLease,
}

impl RelayBench {
    /// Copies the backlog to a new topic with a new node, and removes the topic.
    fn copy(&self, route: Route, round: u32, parent: &Path) -> Result<RelayRun> {
        let topic = format!("mirror-{round}-{}", route as u8);
        let directory = parent.join(&topic);
        let mut node = Node::prepare(self.lockstep.clone(), "node", &directory)?;
        node.start(&["--bootstrap", "--relay-listen", &self.listen.address().to_string()])?;
        let relay = self.register_source(&node, route, &directory)?;
        node.cli(&[
            "cluster",
            "create",
            "destination",
            "--bootstrap-server",
            self.clusters.destination.plain(),
        ])?;
        node.cli(&["link", "create", "link", "--source", "source", "--destination", "destination"])?;

        let pids = Pids {
            mirror: vec![node.pid()?],
            source: self.clusters.source.pid()?,
            destination: self.clusters.destination.pid()?,
        };
        let expected = self.loaded.expected(System::Lockstep, COPY_LIMIT);
        let client = self.clusters.destination.client()?;
        let (watched, partitions, started) = (topic.clone(), self.partitions, Instant::now());
        let watcher =
            std::thread::spawn(move || measure::copy(client, &watched, partitions, pids, expected, started));
        node.cli(&["mirror", "create", &topic, "--link", "link", "--source-topic", TOPIC])?;
        let copied = watcher.join().map_err(|_| anyhow!("the watching thread panicked"))??;

        let mut run =
            RelayRun { route, round, copied, relay_cpu_seconds_per_gb: None, relay_memory_peak_mib: None };
        if let Some(relay) = relay {
            let carried_gb = node.metric("lockstep_relay_bytes_total")? / 1e9;
            run.relay_cpu_seconds_per_gb = Some(proc::cpu(relay.pid())?.seconds() / carried_gb);
            run.relay_memory_peak_mib = Some(proc::memory_peak_bytes(relay.pid())? as f64 / MIB);
        }
        node.kill9()?;
        self.clusters.destination.remove_topic(&topic)?;
        fs::remove_dir_all(&directory).context("remove the run's directory")?;
        Ok(run)
    }

    /// Registers the source, and returns the relay's process if the route has one.
    fn register_source(&self, node: &Node, route: Route, directory: &Path) -> Result<Option<Process>> {
        let create = ["cluster", "create", "source", "--bootstrap-server"];
        if route == Route::Direct {
            let (source, _) =
                self.clusters.select_network_path(NetworkPath::Proxied { round_trip_ms: ROUND_TRIP_MS });
            return node.cli(&[&create[..], &[&source]].concat()).map(|_| None);
        }
        let (source, connect) = (self.clusters.source.plain(), self.delayed.address().to_string());
        let relay = Relay::create(node, RELAY, directory)?;
        // With discovery, the relay would learn the node's own address and bypass the delay.
        let process = relay.spawn(RELAY, &["--connect", &connect, "--discover=false", "--allow", source])?;
        relay.wait_connected(&[node], 1)?;
        node.cli(&[&create[..], &[source, "--relay", RELAY]].concat())?;
        Ok(Some(process))
    }
}

/// Returns the median over the rounds of the relayed rate divided by the direct rate of the same round.
fn rate_ratio(runs: &[RelayRun]) -> Option<f64> {
    let ratios = runs.iter().filter(|run| run.route == Route::Relayed).filter_map(|relayed| {
        let direct = runs.iter().find(|run| run.route == Route::Direct && run.round == relayed.round)?;
        Some(relayed.copied.megabytes_per_second / direct.copied.megabytes_per_second)
    });
    median(&ratios.collect::<Vec<_>>())
}

fn goals(runs: &[RelayRun]) -> [Goal; 2] {
    let memory = runs.iter().filter_map(|run| run.relay_memory_peak_mib).reduce(f64::max);
    [
        at_least("relayed MB/s over direct MB/s".to_owned(), RATE_RATIO_MIN, rate_ratio(runs)),
        at_most("the relay's peak MiB in any round".to_owned(), RELAY_MEMORY_MAX_MIB, memory),
    ]
}

fn report(setting: &str, runs: &[RelayRun]) -> String {
    let row = |(route, label): (Route, &str)| {
        let of = |value: fn(&RelayRun) -> Option<f64>| {
            median(&runs.iter().filter(|run| run.route == route).filter_map(value).collect::<Vec<_>>())
        };
        vec![
            label.to_owned(),
            number(of(|run| Some(run.copied.megabytes_per_second)), 0),
            number(of(|run| Some(run.copied.first_record_seconds)), 1),
            number(of(|run| Some(run.copied.mirror_cpu)), 2),
            number(of(|run| run.relay_cpu_seconds_per_gb), 2),
            number(of(|run| run.relay_memory_peak_mib), 0),
        ]
    };
    let head = ["link", "MB/s", "first record, s", "node CPU-s/GB", "relay CPU-s/GB", "relay peak MiB"];
    let mut text = format!(
        "# A relayed link and a direct link at a round trip of {ROUND_TRIP_MS} ms\n\n{setting}\nAll processes share the \
         machine. A proxy adds the delay, so no TCP window limits the rate. Kafka uses plaintext on both links, and the \
         relay adds its own TLS. A figure is the median of its rounds, and the ratio is the median of the ratios within \
         a round.\n\n{}\n\n## Goals\n\n{}\n\n```json\n",
        table(&head, [(Route::Direct, "direct"), (Route::Relayed, "relayed")].into_iter().map(row)),
        goals_table(&goals(runs)),
    );
    runs.iter().for_each(|run| text += &format!("{}\n", json(run)));
    text + "```\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::GoalStatus;
    use crate::goals::tests::{copied, key};
    use crate::outcome::RunOutcome;
    use crate::plan::BenchPart;

    fn run(round: u32, rate: f64, relay_memory_peak_mib: Option<f64>) -> RelayRun {
        let key = key(BenchPart::Delay, System::Lockstep, NetworkPath::Plain);
        let RunOutcome::Copied(copied) = copied(key, round, rate, 1.0, 64).outcome else { unreachable!() };
        let route = if relay_memory_peak_mib.is_some() { Route::Relayed } else { Route::Direct };
        RelayRun { route, round, copied, relay_cpu_seconds_per_gb: None, relay_memory_peak_mib }
    }

    #[test]
    fn rates_are_compared_within_a_round_and_the_largest_peak_counts() {
        let runs =
            [run(1, 400.0, None), run(1, 320.0, Some(20.0)), run(2, 180.0, Some(51.0)), run(2, 200.0, None)];
        let verdicts = goals(&runs).map(|goal| (goal.measured, goal.verdict));
        assert_eq!(verdicts, [("0.85".into(), GoalStatus::Met), ("51.00".into(), GoalStatus::Missed)]);
    }
}
