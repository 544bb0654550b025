//! `cargo xtask bench fills` measures how fast each fill method fills offsets that have no record. It runs on 1 and
//! on 16 partitions, between two real brokers on the same machine.
//!
//! A mirror that starts at the end of a long topic must fill all earlier offsets. If the topic allows
//! deleting records, the mirror writes filler records and then deletes them. Otherwise it uses the method
//! that `gap.fill` selects.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use harness::lockstep::node::Node;
use serde::Serialize;
use xtask::checkouts::describe_head;
use xtask::exec;
use xtask::reports::utc;

use super::clusters::BenchClusters;
use super::goals::at_least;
use super::measure::{self, ExpectedCopy, Pids};
use super::options::CommonOptions;
use super::outcome::CopyResult;
use super::plan::NetworkPath;
use super::report::{goals_table, json, number, table};
use super::stats::median;
use super::{BenchDirectory, load_average, machine_line, save_and_print_report};

const PARTITIONS: [i32; 2] = [1, 16];
const LIMIT: Duration = Duration::from_secs(30);
/// The least rate of prefix fillers, relative to an older version.
const OLDER_RATIO_MIN: f64 = 0.9;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// Number of rounds. Each round runs every case once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Measure only these cases
    #[arg(long, value_enum, value_delimiter = ',')]
    row: Vec<FillCase>,
    /// Also fill each prefix with this binary of an older version
    #[arg(long, value_name = "FILE")]
    older: Option<PathBuf>,
    #[command(flatten)]
    ground: CommonOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum FillCase {
    Prefix,
    /// The same fill by the binary of `--older`.
    #[value(skip)]
    OlderPrefix,
    /// A prefix fill in a topic whose cleanup policy is only `compact`.
    Compacted,
    Control,
    Record,
}

const ALL: [FillCase; 5] =
    [FillCase::Prefix, FillCase::OlderPrefix, FillCase::Compacted, FillCase::Control, FillCase::Record];

impl FillCase {
    fn label(self) -> &'static str {
        match self {
            Self::Prefix => "filler records below the first offset",
            Self::Compacted => "the same, the topic is only compacted",
            Self::Control => "control batches",
            Self::Record => "filler records in a gap",
            Self::OlderPrefix => "the same, by the older version",
        }
    }

    /// Returns the offsets per partition, chosen so that a run takes a few seconds.
    fn count(self, partitions: i32) -> i32 {
        match (self, partitions) {
            (Self::Prefix | Self::OlderPrefix, 1) => 40_000_000,
            (Self::Prefix | Self::OlderPrefix, _) => 6_000_000,
            (Self::Compacted | Self::Record, 1) => 10_000_000,
            (Self::Compacted | Self::Record, _) => 1_500_000,
            (Self::Control, 1) => 200_000,
            (Self::Control, _) => 30_000,
        }
    }

    fn policy(self) -> &'static str {
        match self {
            Self::Prefix | Self::OlderPrefix => "delete",
            Self::Compacted | Self::Control | Self::Record => "compact",
        }
    }

    fn link_config(self) -> &'static str {
        match self {
            Self::Prefix | Self::OlderPrefix | Self::Compacted => "mirror.start.offset.spec=latest",
            Self::Control => "mirror.start.offset.spec=latest,gap.fill.markers.max=1000000000",
            Self::Record => "mirror.start.offset.spec=latest,gap.fill=record,gap.fill.markers.max=1000000000",
        }
    }
}

#[derive(Serialize)]
struct FillRun {
    what: FillCase,
    partitions: i32,
    round: u32,
    #[serde(flatten)]
    copied: CopyResult,
}

impl FillRun {
    /// Returns the offsets per second on all partitions. [`CopyResult`] counts an offset as a byte.
    fn per_second(&self) -> f64 {
        self.copied.megabytes_per_second * 1e6
    }

    /// Converts a process's CPU seconds per billion offsets to the number of cores that it kept busy.
    fn cores(&self, cpu: f64) -> f64 {
        cpu * self.copied.megabytes_per_second / 1e3
    }
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let lockstep = arguments.ground.lockstep()?;
    let older = arguments.older.as_ref().map(fs::canonicalize).transpose().context("--older")?;
    let raw_path = arguments.ground.raw_path(&[])?;
    let _machine = arguments.ground.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let directory = BenchDirectory::make()?;
    let clusters = BenchClusters::start(&arguments.ground.kafka, &directory.path)?;
    let mut bench =
        FillBench { lockstep, older, raw_path, clusters, directory: directory.path.clone(), count: 0 };
    let is_wanted = |what: &FillCase| match what {
        FillCase::OlderPrefix => arguments.older.is_some(),
        _ => arguments.row.is_empty() || arguments.row.contains(what),
    };
    let cases = |partitions| ALL.into_iter().filter(is_wanted).map(move |what| (what, partitions));
    let mut runs = Vec::new();
    // Round 0 warms the brokers up.
    for round in 0..=arguments.runs {
        for (what, partitions) in PARTITIONS.into_iter().flat_map(cases) {
            let run = FillRun { what, partitions, round, copied: bench.measure(what, partitions)? };
            eprintln!("#{round} {}, {partitions} partitions: {:.0}/s", what.label(), run.per_second());
            runs.extend((round > 0).then_some(run));
        }
    }
    let setting = format!(
        "Commit {}, started {started}, {:.0} minutes.\n\n{}, load average before {load}. Apache Kafka {}, one broker a \
         cluster.\n",
        describe_head()?,
        begun.elapsed().as_secs_f64() / 60.0,
        machine_line()?,
        arguments.ground.kafka,
    );
    save_and_print_report("fills", &started, &report(&setting, &runs))
}

struct FillBench {
    lockstep: PathBuf,
    older: Option<PathBuf>,
    raw_path: PathBuf,
    clusters: BenchClusters,
    directory: PathBuf,
    count: u32,
}

impl FillBench {
    /// Measures one case with a new node and a new topic.
    fn measure(&mut self, what: FillCase, partitions: i32) -> Result<CopyResult> {
        let count = what.count(partitions);
        self.count += 1;
        let (topic, directory) =
            (format!("past-{}", self.count), self.directory.join(self.count.to_string()));
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let mut source = self.clusters.source.client()?;
        source.create_topic_with(&topic, partitions, &[("cleanup.policy", what.policy())])?;
        let mut command = Command::new(&self.raw_path);
        command.args(["offsets", "--broker", self.clusters.source.plain(), "--topic", &topic]).args([
            "--partitions",
            &partitions.to_string(),
            "--count",
            &count.to_string(),
        ]);
        let (written, output) = exec::capture(&mut command)?;
        ensure!(written, "no load: {output}");
        let records = i64::from(count) * i64::from(partitions);
        let expected = ExpectedCopy { records, record_bytes: 1.0, limit: LIMIT };
        let copied = self.mirror(&topic, what, partitions, expected, &directory);
        source.delete_topics(std::slice::from_ref(&topic))?;
        self.clusters.destination.client()?.delete_topics(&[topic])?;
        fs::remove_dir_all(&directory).context("remove the run's directory")?;
        copied.with_context(|| format!("{}, {partitions} partitions", what.label()))
    }

    fn mirror(
        &self,
        topic: &str,
        what: FillCase,
        partitions: i32,
        expected: ExpectedCopy,
        directory: &Path,
    ) -> Result<CopyResult> {
        let binary = self.older.as_ref().filter(|_| what == FillCase::OlderPrefix).unwrap_or(&self.lockstep);
        let mut node = Node::bootstrap_binary(binary.clone(), "node", directory)?;
        let (source, destination) = self.clusters.select_network_path(NetworkPath::Plain);
        for (name, bootstrap) in [("source", &source), ("destination", &destination)] {
            node.cli(&["cluster", "create", name, "--bootstrap-server", bootstrap])?;
        }
        let link = ["link", "create", "link", "--source", "source", "--destination", "destination"];
        node.cli(&[&link[..], &["--config", what.link_config()]].concat())?;
        let pids = Pids {
            mirror: vec![node.pid()?],
            source: self.clusters.source.pid()?,
            destination: self.clusters.destination.pid()?,
        };
        let (watched, started) = (topic.to_owned(), Instant::now());
        let client = self.clusters.destination.client()?;
        let watcher =
            std::thread::spawn(move || measure::copy(client, &watched, partitions, pids, expected, started));
        node.cli(&["mirror", "create", topic, "--link", "link"])?;
        let copied = watcher.join().map_err(|_| anyhow!("the watching thread panicked"))?;
        node.kill9()?;
        copied
    }
}

fn report(setting: &str, runs: &[FillRun]) -> String {
    let row = |(what, partitions): (FillCase, i32)| {
        let ran: Vec<&FillRun> =
            runs.iter().filter(|run| run.what == what && run.partitions == partitions).collect();
        let of =
            |value: &dyn Fn(&FillRun) -> f64| median(&ran.iter().map(|run| value(run)).collect::<Vec<_>>());
        (!ran.is_empty()).then(|| {
            vec![
                what.label().to_owned(),
                partitions.to_string(),
                number(of(&|run| run.copied.bytes / 1e6), 1),
                number(of(&|run| run.copied.seconds), 1),
                number(of(&|run| run.per_second() / f64::from(partitions)), 0),
                number(of(&FillRun::per_second), 0),
                number(of(&|run| run.cores(run.copied.mirror_cpu)), 2),
                number(of(&|run| run.cores(run.copied.destination_cpu)), 2),
            ]
        })
    };
    let head = [
        "what",
        "partitions",
        "million offsets",
        "seconds",
        "a second and partition",
        "a second in all",
        "cores of the mirror",
        "cores of the destination broker",
    ];
    let rows = ALL.into_iter().flat_map(|what| PARTITIONS.map(|partitions| (what, partitions)));
    let rates =
        |what| runs.iter().filter(move |run| run.what == what && run.partitions > 1).map(FillRun::per_second);
    let ratios = Vec::from_iter(
        rates(FillCase::Prefix).zip(rates(FillCase::OlderPrefix)).map(|(own, older)| own / older),
    );
    let mut text = format!(
        "# How fast offsets without a record are filled\n\n{setting}\nBoth brokers and the node share the machine. A \
         figure is the median of its rounds, from the first offset seen at the destination to the last.\n\n{}\n\n{}\n\n```json\n",
        table(&head, rows.filter_map(row)),
        goals_table(&[at_least(
            "a prefix on 16 partitions: rate over the older version's".into(),
            OLDER_RATIO_MIN,
            median(&ratios)
        )]),
    );
    runs.iter().for_each(|run| text += &format!("{}\n", json(run)));
    text + "```\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::tests::{copied, key};
    use crate::outcome::RunOutcome;
    use crate::plan::{BenchPart, System};

    #[test]
    fn a_prefix_is_compared_with_the_older_version() {
        let run = |what, rate| {
            let key = key(BenchPart::Throughput, System::Lockstep, NetworkPath::Plain);
            let RunOutcome::Copied(copied) = copied(key, 1, rate, 1.0, 64).outcome else { unreachable!() };
            FillRun { what, partitions: 16, round: 1, copied }
        };
        let text = report("", &[run(FillCase::Prefix, 0.004), run(FillCase::OlderPrefix, 0.005)]);
        assert!(["| 4000 ", "| 250 ", "| 0.80 "].iter().all(|cell| text.contains(cell)), "{text}");
    }
}
