//! `cargo xtask bench region` protects, fails over and promotes a cluster of many topics with three nodes. Every
//! measurement starts with new clusters and a new fleet.

pub(crate) mod cluster;
mod read_only;
mod rescue;
mod round_trip;
mod skip_history;
mod testbed;
pub(crate) mod workload;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use self::cluster::RegionCluster;
use self::testbed::RegionTestbed;
use self::workload::{LARGE_TOPICS, Workload};
use crate::options::CommonOptions;
use crate::scale::build_serve;
use crate::scale::cluster::ClusterProcess;
use crate::{BenchDirectory, load_average, machine_line, save_and_print_report};

const STEP_LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(200);
/// Growth is measured against a run with this fraction of the topics.
const GROWTH: u32 = 10;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Measure only these rows
    #[arg(long, value_enum, value_delimiter = ',')]
    row: Vec<Row>,
    /// Number of topics on Apache Kafka
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(30..=10_000))]
    topics: u32,
    /// Number of topics on the embedded clusters
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(30..=100_000))]
    embedded_topics: u32,
    /// Number of topics in the larger of the two cut-overs
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    cut_over_topics: u32,
    /// Number of topics in the round trip. The partitions and groups follow in proportion
    #[arg(long, value_name = "N", default_value_t = LARGE_TOPICS, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    round_trip_topics: u32,
    /// Megabytes of the shorter history in the row skip-history. The longer one has ten times as many
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(4..=10_000))]
    history_megabytes: u32,
    /// Megabytes of the large topic in the row rescue
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rescue_megabytes: u32,
    /// Number of rounds in the row skip-history
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Seconds for which the idle processes are measured, with and without the fleet
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(5..=3_600))]
    rest: u64,
    /// Run the embedded clusters with this binary of the `serve` example instead of building one
    #[arg(long, value_name = "FILE")]
    serve: Option<PathBuf>,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// The time for which `link promote --block-writes` refuses producers
    CutOver,
    /// Auto-create, and a failover with the source frozen and the Raft leader killed
    Failover,
    /// A failover of read-only mirrors, with and without 20,000 unrelated ACLs at the destination
    ReadOnly,
    /// `link recover` and a failover on a new node, after the loss of the source and all nodes
    Recovery,
    /// `lockstep apply` with a list of mirrors, and a promotion
    Promotion,
    /// The CPU use of the brokers and nodes while no client writes
    Idle,
    /// Auto-create and a failover on embedded clusters
    Embedded,
    /// A failover, a failback and the return of the clients on twelve embedded brokers, with three and six nodes
    RoundTrip,
    /// `link failback --skip-history` with a short history, a long history and high offsets
    SkipHistory,
    /// `link rescue` of one large deleted topic, and of as many as the larger cut-over has
    Rescue,
    /// The requests of an idle link, with and without the deletion delay
    IdleDelay,
}

struct RegionBench<'a> {
    arguments: &'a Arguments,
    lockstep: PathBuf,
    serve: Option<PathBuf>,
    table: String,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let rows = if arguments.row.is_empty() { Row::value_variants() } else { &arguments.row };
    let serve =
        || arguments.serve.as_ref().map_or_else(build_serve, |path| path.canonicalize().context("--serve"));
    let serve = rows
        .iter()
        .any(|row| matches!(row, Row::Embedded | Row::RoundTrip | Row::IdleDelay))
        .then(serve)
        .transpose()?;
    let mut bench =
        RegionBench { arguments, lockstep: arguments.common.lockstep()?, serve, table: String::new() };
    let _machine = arguments.common.lock_machine()?;
    let started = utc("%FT%TZ")?;
    let outcome = rows.iter().try_for_each(|row| match row {
        Row::Failover => bench.failover(),
        Row::ReadOnly => bench.read_only(),
        Row::Recovery => bench.recovery(),
        Row::Promotion => bench.promotion(),
        Row::Idle => bench.idle(),
        Row::Embedded => bench.embedded(),
        Row::CutOver => bench.cut_over(),
        Row::RoundTrip => bench.round_trip(),
        Row::SkipHistory => bench.skip_history(),
        Row::Rescue => bench.rescue(),
        Row::IdleDelay => bench.idle_delay(),
    });
    let report = format!(
        "# A whole cluster\n\nCommit {}, started {started}. {}, load {load}. Apache Kafka {}.\n\n\
         | Measurement | Topics | Result | Goal |\n|---|---|---|---|\n{}",
        describe_head()?,
        machine_line()?,
        arguments.common.kafka,
        bench.table
    );
    save_and_print_report("region", &started, &report)?;
    outcome
}

impl RegionBench<'_> {
    fn add(&mut self, what: &str, topics: u32, value: f64, goal: Option<f64>) {
        let digits = if goal.is_some_and(|max| max.fract() > 0.0) { 2 } else { 1 };
        let goal = goal.map(|max| format!("≤ {max}, {}", if value <= max { "met" } else { "missed" }));
        let line = format!("| {what} | {topics} | {value:.digits$} | {} |\n", goal.unwrap_or_default());
        eprint!("{line}");
        self.table += &line;
    }

    fn on_testbed<T>(
        &mut self,
        workload: Workload,
        measure: impl FnOnce(&mut Self, &mut RegionTestbed) -> Result<T>,
    ) -> Result<T> {
        let directory = BenchDirectory::make()?;
        let start = |name| match workload.embedded_brokers {
            Some(brokers) => {
                let serve = self.serve.as_ref().context("the embedded brokers are not built")?;
                let has_acls = workload.acls_per_topic > 0;
                ClusterProcess::start_with(name, serve, &directory.path, brokers, has_acls)
                    .map(RegionCluster::Embedded)
            }
            None => RegionCluster::start_kafka(name, &self.arguments.common.kafka, &directory.path),
        };
        let mut testbed = RegionTestbed::start(
            &self.lockstep,
            [start("east")?, start("west")?],
            workload,
            &directory.path,
        )?;
        measure(self, &mut testbed)
            .with_context(|| format!("the nodes' logs end with\n{}", testbed.log_tails()))
    }

    fn protect(&mut self, testbed: &RegionTestbed, topics: u32, lists_mirrors: bool) -> Result<()> {
        let how = if lists_mirrors { "Listed mirrors" } else { "Auto-create" };
        let (created, [active, copied]) = (testbed.fill_source()?, testbed.protect(lists_mirrors)?);
        self.add("The source creates the topics (s)", topics, created, None);
        self.add(&format!("{how}: from link to all ACTIVE (s)"), topics, active, None);
        let goal = (topics == self.arguments.topics).then_some(2.0);
        self.add(&format!("{how}: as a multiple of the source's time"), topics, active / created, goal);
        self.add(&format!("{how}: from link to all records copied (s)"), topics, copied, None);
        Ok(())
    }

    fn failover(&mut self) -> Result<()> {
        let topics = self.arguments.topics;
        let mut measure = |topics| {
            self.on_testbed(Workload::on_kafka(topics), |bench, testbed| {
                bench.protect(testbed, topics, false)?;
                let seconds = testbed.fail_over()?;
                bench.add("Failover, source frozen and Raft leader killed (s)", topics, seconds, Some(8.0));
                Ok(seconds)
            })
        };
        let (few, many) = (measure(topics / GROWTH)?, measure(topics)?);
        self.add("Failover: as a multiple of the time for a tenth", topics, many / few, Some(3.0));
        Ok(())
    }

    fn recovery(&mut self) -> Result<()> {
        let topics = self.arguments.topics;
        self.on_testbed(Workload::on_kafka(topics), |bench, testbed| {
            testbed.fill_source()?;
            testbed.protect(false)?;
            let seconds = testbed.recover()?;
            bench.add(
                "Recovery: from the start of a new node to all topics writable (s)",
                topics,
                seconds,
                Some(60.0),
            );
            Ok(())
        })
    }

    fn promotion(&mut self) -> Result<()> {
        let topics = self.arguments.topics;
        self.on_testbed(Workload::on_kafka(topics), |bench, testbed| {
            bench.protect(testbed, topics, true)?;
            bench.add("Promotion, including its quiet time (s)", topics, testbed.operate("promote")?, None);
            Ok(())
        })
    }

    fn idle(&mut self) -> Result<()> {
        let (topics, rest) = (self.arguments.topics, Duration::from_secs(self.arguments.rest));
        self.on_testbed(Workload::on_kafka(topics), |bench, testbed| {
            bench.protect(testbed, topics, false)?;
            // The brokers first compile the code that serves the periodic requests.
            std::thread::sleep(rest);
            let with = testbed.idle_percent(rest)?;
            bench.add("Idle: all nodes (% of a core)", topics, with[2], Some(5.0));
            testbed.kill_fleet()?;
            let without = testbed.idle_percent(rest)?;
            for (of, side) in ["source", "destination"].into_iter().enumerate() {
                bench.add(&format!("Idle: the {side} alone (% of a core)"), topics, without[of], None);
                bench.add(
                    &format!("Idle: added to the {side} (% of a core)"),
                    topics,
                    with[of] - without[of],
                    Some(5.0),
                );
            }
            Ok(())
        })
    }

    fn embedded(&mut self) -> Result<()> {
        const FIGURES: [&str; 3] =
            ["from link to all records copied (s)", "failover (s)", "peak memory of a node (MB)"];
        let topics = self.arguments.embedded_topics;
        let mut measure = |topics| {
            self.on_testbed(Workload::embedded(topics), |bench, testbed| {
                testbed.fill_source()?;
                let term = testbed.raft_term()?;
                let copied = testbed.protect(false)?[1];
                bench.add(
                    "Embedded: Raft elections before the failover",
                    topics,
                    testbed.raft_term()? - term,
                    Some(0.0),
                );
                let figures = [copied, testbed.fail_over()?, testbed.peak_megabytes()?];
                for (what, value) in FIGURES.into_iter().zip(figures) {
                    bench.add(&format!("Embedded: {what}"), topics, value, None);
                }
                Ok(figures)
            })
        };
        let (few, many) = (measure(topics / GROWTH)?, measure(topics)?);
        for (of, what) in ["creation", "failover", "memory"].into_iter().enumerate() {
            self.add(
                &format!("Embedded: {what} as a multiple of that for a tenth"),
                topics,
                many[of] / few[of],
                Some(12.0),
            );
        }
        Ok(())
    }
}

pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !holds().with_context(|| format!("wait until {what}"))? {
        ensure!(begun.elapsed() < STEP_LIMIT, "not within {STEP_LIMIT:?}: {what}");
        // A poll of many topics costs the nodes time, so a long wait polls less often.
        std::thread::sleep(POLL.max(begun.elapsed() / 50));
    }
    Ok(())
}
