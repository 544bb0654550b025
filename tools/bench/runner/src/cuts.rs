//! `cargo xtask bench cuts` measures what `failover.consistency=transactional` costs: the age of the cut under a Kafka
//! Streams load, and the rate and memory of a copy without transactions. `replicated` has the loads with three
//! replicas.

mod replicated;

use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use harness::kafka::ledger_process::spawn_ledgers;
use harness::lockstep::node::Node;
use harness::wait_until;
use test_client::batch::Record;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use super::clusters::BenchClusters;
use super::free_space::ensure_free_space;
use super::goals::{Goal, at_least, at_most};
use super::impact::cpu::reserve::MemoryReserve;
use super::options::CommonOptions;
use super::plan::Shape;
use super::report::{goals_table, number, table};
use super::stats::{median, percentile};
use super::{BenchDirectory, backlog, load_average, machine_line, proc, save_and_print_report};

const AGE_MAX_SECONDS: f64 = 2.0;
const RATE_RATIO_MIN: f64 = 0.97;
const MEMORY_MAX_MIB: f64 = 256.0;
const MIB: f64 = 1024.0 * 1024.0;
const TRANSACTIONAL: &str = "transactional";
const LIMIT: Duration = Duration::from_secs(180);

const LEDGER: &str = "ledger";
const LEDGER_PARTITIONS: i32 = 2;
/// The intervals are the defaults of an exactly-once application.
const LEDGER_SETTINGS: [&str; 3] =
    ["num.stream.threads=2", "commit.interval.ms=100", "repartition.purge.interval.ms=30000"];
const TRANSFERS_PER_TICK: u32 = 25;
const ACCOUNTS: u32 = 1_000;
const TICK: Duration = Duration::from_millis(50);
/// The application starts in this time, and its topics join the cut.
const WARM_UP_TICKS: u32 = 800;
/// These ticks include a purge of the repartition topic.
const MEASURED_TICKS: u32 = 600;

const BACKLOG_PARTITIONS: i32 = 16;
/// The logs hold a backlog and its mirror.
const LOGS_PER_BACKLOG: f64 = 2.5;
const COPY_POLL: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of rounds after the warm-up. Each round copies a backlog with both values
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Size in MB of a backlog
    #[arg(long, value_name = "N", default_value_t = 900, value_parser = clap::value_parser!(u64).range(50..=1_000))]
    megabytes: u64,
    /// Duration of the load on 500 partitions with three replicas. Each second takes 35 MB of disk
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(10..=3_600))]
    seconds: u32,
    /// Measure only the loads with three replicas
    #[arg(long)]
    replicated: bool,
    /// Measure only the wide load, on this many partitions with one replica
    #[arg(long, value_name = "N", conflicts_with = "replicated", value_parser = clap::value_parser!(u32).range(25..=9_000))]
    partitions: Option<u32>,
    /// Directory for the single brokers' logs. In memory, no disk disturbs the rates
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    logs: PathBuf,
    #[command(flatten)]
    ground: CommonOptions,
}

struct BacklogCopy {
    megabytes_per_second: f64,
    memory_peak_mib: f64,
}

struct Round {
    partition: BacklogCopy,
    transactional: BacklogCopy,
}

#[derive(Default)]
struct Report {
    text: String,
    goals: Vec<Goal>,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let (load, options) = (load_average()?, &arguments.ground);
    let (lockstep, raw_path) = (options.lockstep()?, options.raw_path(&[])?);
    let _machine = options.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let (directory, logs) =
        (BenchDirectory::make()?, BenchDirectory::make_in(&arguments.logs.join("lockstep"))?);
    let (seed, bytes) = (options.seed(), arguments.megabytes * 1_000_000);
    ensure_free_space(&directory.path, replicated::gigabytes(arguments.seconds))?;
    let on_disk = directory.path.clone();
    let start_replicated =
        || BenchClusters::start_for_comparison(&options.kafka, &on_disk, replicated::REPLICAS);
    let clusters = if arguments.replicated {
        start_replicated()?
    } else {
        ensure_free_space(&logs.path, bytes as f64 * LOGS_PER_BACKLOG / 1e9)?;
        BenchClusters::start_for_comparison(&options.kafka, &logs.path, 1)?
    };
    let mut bench = CutBench { lockstep, raw_path, clusters, directory, logs, bytes, seed };
    let mut report = Report::default();
    if let Some(partitions) = arguments.partitions {
        report.goals.push(bench.widest_goal(arguments.seconds, partitions)?);
    } else if !arguments.replicated {
        report = bench.measure_single_brokers(arguments)?;
        drop(bench.clusters);
        bench.clusters = start_replicated()?;
    }
    if arguments.partitions.is_none() {
        report.goals.extend(bench.replicated_goals(arguments.seconds).context("the loads with replicas")?);
    }
    let setting = format!(
        "`{}`, commit {}, started {started}, {:.1} minutes, seed {seed}.\n\n{}, load average before {load}. Apache \
         Kafka {}, one broker for each replica.",
        options.command_line(),
        describe_head()?,
        begun.elapsed().as_secs_f64() / 60.0,
        machine_line()?,
        options.kafka,
    );
    let text = format!(
        "# Consistent cuts\n\n{setting}\n\n{}## Goals\n\n{}\n",
        report.text,
        goals_table(&report.goals)
    );
    save_and_print_report("cuts", &started, &text)
}

struct CutBench {
    lockstep: PathBuf,
    raw_path: PathBuf,
    /// This field is declared before the directories, so that the brokers stop first.
    clusters: BenchClusters,
    directory: BenchDirectory,
    logs: BenchDirectory,
    bytes: u64,
    seed: u64,
}

impl CutBench {
    fn measure_single_brokers(&self, arguments: &Arguments) -> Result<Report> {
        let ages = self.sample_ages(&arguments.ground.kafka).context("the Streams load")?;
        let [middle, greatest] = [median(&ages), percentile(&ages, 100.0)].map(|age| number(age, 2));
        eprintln!("the cut's age has a median of {middle} s and a maximum of {greatest} s");
        let round = |round| {
            Ok(Round {
                partition: self.copy("partition", round)?,
                transactional: self.copy(TRANSACTIONAL, round)?,
            })
        };
        let rounds: Vec<Round> = (0..=arguments.runs).map(round).collect::<Result<_>>()?;
        // The first round warms the brokers up.
        Ok(report(&ages, &rounds[1..]))
    }

    /// Feeds a Streams application, and returns the cut's age in seconds at each tick.
    fn sample_ages(&self, version: &str) -> Result<Vec<f64>> {
        let mut source = self.clusters.source.client()?;
        let topics =
            ["in", "out", "book-repartition", "book-changelog"].map(|name| format!("{LEDGER}-{name}"));
        for (topic, policy) in topics.iter().zip(["delete", "delete", "delete", "compact"]) {
            // Streams gives its repartition topics no retention limit, which tells their purges from a loss.
            let configs = [("cleanup.policy", policy), ("retention.ms", "-1")];
            source.create_topic_with(topic, LEDGER_PARTITIONS, &configs)?;
        }
        let (bootstrap, directory) = (self.clusters.source.plain(), self.directory.path.join("streams"));
        let _streams = spawn_ledgers(&[LEDGER], version, &LEDGER_SETTINGS, bootstrap, &directory)?;
        let node = self.start_link(LEDGER, TRANSACTIONAL, &topics)?;
        let (started, mut ages) = (Instant::now(), Vec::new());
        let ticks = WARM_UP_TICKS + MEASURED_TICKS;
        for tick in 0..ticks {
            std::thread::sleep((TICK * tick).saturating_sub(started.elapsed()));
            let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as i64;
            let transfers =
                (tick * TRANSFERS_PER_TICK..(tick + 1) * TRANSFERS_PER_TICK).map(|number| Record {
                    key: Some((number % ACCOUNTS).to_string().into()),
                    ..Record::new(now_ms, number.to_string())
                });
            source.produce(&topics[0], tick as i32 % LEDGER_PARTITIONS, &Vec::from_iter(transfers))?;
            if tick >= WARM_UP_TICKS {
                ages.push(cut_age_seconds(&node)?);
            }
        }
        let booked = source.end_offset_sum(&topics[1], LEDGER_PARTITIONS)?;
        ensure!(
            booked > i64::from(MEASURED_TICKS * TRANSFERS_PER_TICK),
            "Streams wrote only {booked} results"
        );
        Ok(ages)
    }

    /// Copies a backlog that arises while the link is paused.
    fn copy(&self, consistency: &str, round: u32) -> Result<BacklogCopy> {
        let (BenchClusters { source, destination, .. }, topic) =
            (&self.clusters, format!("{consistency}-{round}"));
        source.client()?.create_topic(&topic, BACKLOG_PARTITIONS)?;
        let node = self.start_link(&topic, consistency, std::slice::from_ref(&topic))?;
        node.cli(&["link", "pause", "link"])?;
        let loaded = backlog::load(
            &self.raw_path,
            source.plain(),
            &topic,
            BACKLOG_PARTITIONS,
            Shape::Large,
            self.bytes,
            self.seed,
        )?;
        let mut mirror = destination.client()?;
        let seconds =
            MemoryReserve::new(self.logs.path.clone(), 2 * self.bytes, None).release_during(|| {
                node.cli(&["link", "resume", "link"])?;
                let resumed = Instant::now();
                while mirror.end_offset_sum(&topic, BACKLOG_PARTITIONS)? < loaded.records {
                    ensure!(resumed.elapsed() < LIMIT, "the copy of {topic} takes more than {LIMIT:?}");
                    std::thread::sleep(COPY_POLL);
                }
                Ok(resumed.elapsed().as_secs_f64())
            })?;
        let is_staged = mirror.topic_names()?.iter().any(|name| name.starts_with("__lockstep-staging-"));
        ensure!(!is_staged || consistency != TRANSACTIONAL, "a topic without transactions was staged");
        let memory_peak_mib = proc::memory_peak_bytes(node.pid()?)? as f64 / MIB;
        let megabytes_per_second = loaded.raw_bytes / 1e6 / seconds;
        eprintln!("#{round} {consistency} {megabytes_per_second:.0} MB/s, {memory_peak_mib:.0} MiB");
        drop(node);
        source.remove_topic(&topic)?;
        let copies = mirror.topic_names()?.into_iter();
        (copies.filter(|name| *name == topic || name.starts_with("__lockstep-staging-")))
            .try_for_each(|name| destination.remove_topic(&name))?;
        Ok(BacklogCopy { megabytes_per_second, memory_peak_mib })
    }

    /// Starts a node that mirrors these topics and syncs the group `name`.
    fn start_link(&self, name: &str, consistency: &str, topics: &[String]) -> Result<Node> {
        let mut node = Node::prepare(self.lockstep.clone(), name, &self.directory.path)?;
        node.start(&["--bootstrap", "--memory-max", &format!("{MEMORY_MAX_MIB}MiB")])?;
        for (name, cluster) in
            [("source", &self.clusters.source), ("destination", &self.clusters.destination)]
        {
            node.cli(&["cluster", "create", name, "--bootstrap-server", cluster.plain()])?;
        }
        let create = ["link", "create", "link", "--source", "source", "--destination", "destination"];
        let config = format!("failover.consistency={consistency}");
        let factor = format!("mirror.replication.factor={}", self.clusters.destination.replicas);
        node.cli(
            &[
                &create[..],
                &["--topics", &topics.join(","), "--groups", name, "--config", &config, "--config", &factor],
            ]
            .concat(),
        )?;
        for topic in topics {
            wait_until(&format!("{topic} is ACTIVE"), LIMIT, || {
                let mirror = node.mirror_json("destination", "link", topic)?;
                ensure!(mirror["mirror_status"] == "ACTIVE", "{mirror:#}");
                Ok(())
            })?;
        }
        Ok(node)
    }
}

fn cut_age_seconds(node: &Node) -> Result<f64> {
    let cut = node.get_json("/kafka/v3/clusters/destination/links/link")?["protection"]["cut"].take();
    let age_ms = cut["age_ms"].as_f64().filter(|_| cut["consistent"] == true);
    Ok(age_ms.with_context(|| format!("the link has no consistent cut: {cut}"))? / 1e3)
}

fn report(ages: &[f64], rounds: &[Round]) -> Report {
    let ratio =
        |round: &Round| round.transactional.megabytes_per_second / round.partition.megabytes_per_second;
    let ratios: Vec<f64> = rounds.iter().map(ratio).collect();
    let memory = rounds.iter().map(|round| round.transactional.memory_peak_mib).reduce(f64::max);
    let goals = vec![
        at_most("the cut's greatest age in seconds".to_owned(), AGE_MAX_SECONDS, percentile(ages, 100.0)),
        at_least(
            "transactional MB/s over partition MB/s, median".to_owned(),
            RATE_RATIO_MIN,
            median(&ratios),
        ),
        at_most("the node's peak MiB against --memory-max".to_owned(), MEMORY_MAX_MIB, memory),
    ];
    let rows = rounds.iter().map(|round| {
        let copies = [&round.partition, &round.transactional].into_iter();
        let figures = copies.flat_map(|copy| [copy.megabytes_per_second, copy.memory_peak_mib]);
        figures.map(|figure| number(Some(figure), 0)).collect::<Vec<_>>()
    });
    let text = format!(
        "A Streams application booked {:.0} transfers a second with {}. The cut's age \
         had a median of {} s and a 99th percentile of {} s.\n\nEach row is a round with {BACKLOG_PARTITIONS} partitions \
         of {}. A rate counts from `link resume` to the mirror's last record.\n\n{}\n\n",
        f64::from(TRANSFERS_PER_TICK) / TICK.as_secs_f64(),
        LEDGER_SETTINGS.join(", "),
        number(median(ages), 2),
        number(percentile(ages, 99.0), 2),
        Shape::Large.label(),
        table(&["partition MB/s", "peak MiB", "transactional MB/s", "peak MiB"], rows),
    );
    Report { text, goals }
}
