//! The set-ups in which a client and a first copy share a limited network, disk or quota.
//!
//! - `matrix`: selects the cells.
//! - `source`, `testbed`, `disk`: start the clusters and limit the resource.
//! - `paced`, `contender`: run the client and the mirror.
//! - `measure`, `figures`, `report`: take, compute and format the results.

mod contender;
mod disk;
mod figures;
pub mod matrix;
mod measure;
mod paced;
mod report;
mod source;
mod testbed;

use std::collections::BTreeMap;
use std::fs;
use std::path::{self, Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use harness::kafka::artifacts::{Artifacts, MIRROR_MAKER_DEFAULT};
use harness::kafka::cluster::KafkaConfig;
use harness::support::namespace::Namespace;
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use self::disk::DiskLimit;
use self::matrix::{Batches, Cell, Contender, SetUp, name};
use self::report::Report;
use self::source::{Backlog, Source};
use self::testbed::Testbed;
use super::Arguments;
use crate::capped::network::{Line, Network};
use crate::free_space::ensure_free_space;
use crate::runner::error_without_workspace_path;
use crate::{BenchDirectory, load_average, machine_line, save_and_print_report};

const SECONDS_DEFAULT: u64 = 15;
/// The logs hold the backlogs, a copy and the client's records.
const LOGS_PER_BACKLOG: f64 = 3.0;

/// What all cells of a run share. The directories come last, so that the source ends before they are removed.
struct Bench {
    seconds: u64,
    version: String,
    binaries: BTreeMap<Contender, PathBuf>,
    mirror_maker: Option<Artifacts>,
    network: Network,
    client_namespace: Namespace,
    client_line: Line,
    source: Source,
    backlogs: BTreeMap<Batches, Backlog>,
    /// The parent of each mirror's directory.
    mirror_logs: PathBuf,
    keeps_logs: bool,
    in_memory: BenchDirectory,
    on_disk: BenchDirectory,
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let load = load_average()?;
    let cells = arguments.selection.cells();
    let binaries = binaries(arguments, &cells)?;
    let _machine = arguments.ground.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    let bench = Bench::start(arguments, &cells, binaries, &started)?;
    let mut report = Report::default();
    let mut failures = 0;
    for cells in cells.chunk_by(|one, other| one.set_up == other.set_up) {
        failures += bench.run_set_up(cells, &mut report).unwrap_or_else(|error| {
            report
                .omit(&format!("`{}` failed", name(cells[0].set_up)), &error_without_workspace_path(&error));
            1
        });
    }
    let setting = format!(
        "Commit {}, `{}`, started {started}, {:.0} minutes. {}, load {load}. Apache Kafka {}, MirrorMaker 2 \
         {MIRROR_MAKER_DEFAULT}. Each cell was measured for {} s.",
        describe_head()?,
        arguments.ground.command_line(),
        begun.elapsed().as_secs_f64() / 60.0,
        machine_line()?,
        bench.version,
        bench.seconds,
    );
    save_and_print_report("impact", &started, &report.markdown(&setting))?;
    ensure!(failures == 0, "{failures} of the measurements failed");
    Ok(())
}

fn binaries(arguments: &Arguments, cells: &[Cell]) -> Result<BTreeMap<Contender, PathBuf>> {
    let mut binaries = BTreeMap::new();
    if let Some(older) = &arguments.selection.older {
        binaries.insert(Contender::Older, fs::canonicalize(older).context("--older")?);
    }
    if cells.iter().any(|cell| cell.contender == Contender::Lockstep) {
        binaries.insert(Contender::Lockstep, arguments.ground.lockstep()?);
    }
    Ok(binaries)
}

/// Every topic has one replica, and a deleted topic frees its space before the next cell.
fn broker_config(name: &str, version: &str, parent: &Path) -> KafkaConfig {
    KafkaConfig::single(name, parent)
        .version(version)
        .property("default.replication.factor", "1")
        .property("log.segment.delete.delay.ms", "500")
        .property("log.initial.task.delay.ms", "500")
}

impl Bench {
    fn start(
        arguments: &Arguments,
        cells: &[Cell],
        binaries: BTreeMap<Contender, PathBuf>,
        started: &str,
    ) -> Result<Self> {
        let (seconds, version) =
            (arguments.seconds.unwrap_or(SECONDS_DEFAULT), arguments.ground.kafka.clone());
        let network = Network::create(cells.iter().map(|cell| cell.nodes as usize).max().unwrap_or(1))?;
        // Nothing can be downloaded inside the private network.
        Artifacts::ensure(&version)?;
        let has_mirror_maker = cells.iter().any(|cell| cell.contender == Contender::MirrorMaker);
        let mirror_maker =
            has_mirror_maker.then(|| Artifacts::ensure_mirror_maker(MIRROR_MAKER_DEFAULT)).transpose()?;
        let mut backlog_bytes = BTreeMap::new();
        for cell in cells {
            let bytes = backlog_bytes.entry(cell.batches).or_insert(0);
            *bytes = measure::backlog_bytes(*cell, seconds).max(*bytes);
        }
        let on_disk = BenchDirectory::make()?;
        let in_memory = BenchDirectory::make_in(&path::absolute(&arguments.logs)?.join("lockstep"))?;
        ensure_free_space(
            &in_memory.path,
            backlog_bytes.values().sum::<u64>() as f64 * LOGS_PER_BACKLOG / 1e9,
        )?;
        let kept_logs = arguments.selection.keep_logs.as_ref().map(path::absolute).transpose()?;
        let keeps_logs = kept_logs.is_some();
        let mirror_logs =
            kept_logs.unwrap_or_else(|| in_memory.path.clone()).join(started.replace(['-', ':'], ""));
        let client_namespace = Namespace::create()?;
        let client_line = network.attach(&client_namespace)?;
        let source = Source::start(&network, broker_config("source", &version, &in_memory.path))?;
        let backlogs = backlog_bytes
            .into_iter()
            .map(|(batches, bytes)| Ok((batches, source.load(batches, bytes)?)))
            .collect::<Result<_>>()?;
        Ok(Self {
            seconds,
            version,
            binaries,
            mirror_maker,
            network,
            client_namespace,
            client_line,
            source,
            backlogs,
            mirror_logs,
            keeps_logs,
            in_memory,
            on_disk,
        })
    }

    /// Measures the cells of one set-up, and returns how many of them failed.
    fn run_set_up(&self, cells: &[Cell], report: &mut Report) -> Result<usize> {
        let set_up = cells[0].set_up;
        let disk = (set_up == SetUp::Disk)
            .then(|| DiskLimit::create(&self.on_disk.path, cells[0].bytes_per_second()));
        if let Some(Err(error)) = &disk {
            report.omit(
                "`disk` was left out, because no cgroup can limit it",
                &error_without_workspace_path(error),
            );
            return Ok(0);
        }
        let testbed = Testbed::start(self, set_up, disk.transpose()?)?;
        let mut failures = 0;
        for cells in cells.chunk_by(|one, other| one.megabytes_per_second == other.megabytes_per_second) {
            testbed.limit(cells[0].bytes_per_second())?;
            let capacity = measure::capacity(&testbed, cells[0])?;
            for cells in cells.chunk_by(|one, other| one.load_percent == other.load_percent) {
                let alone = measure::alone(&testbed, cells[0], capacity)?;
                for &cell in cells {
                    eprintln!("measuring {}", cell.name());
                    match measure::beside(&testbed, cell, capacity, alone) {
                        Ok((figures, each_second)) => report.add(cell, &figures, &each_second),
                        Err(error) => {
                            report.omit(
                                &format!("`{}` failed", cell.name()),
                                &error_without_workspace_path(&error),
                            );
                            failures += 1;
                        }
                    }
                }
            }
        }
        Ok(failures)
    }
}
