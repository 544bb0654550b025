//! `cargo xtask bench` compares the speed of Lockstep with the `raw-path` baseline ("floor") and MirrorMaker
//! 2, on the same brokers and topics. The report goes to `target/reports/`. A missed goal is reported and
//! does not fail the command. Only `--quick` fails when Lockstep is too slow.

mod backlog;
mod capped;
mod chart;
mod client;
mod clusters;
mod cuts;
mod fillers;
mod fills;
mod free_space;
mod goals;
mod impact;
mod interfaces;
mod measure;
mod mirror;
mod mirror_maker;
mod options;
mod outcome;
mod plan;
mod prepared;
mod proc;
mod profile;
mod proxy;
mod quick;
mod region;
mod relay;
mod report;
mod runner;
mod scale;
mod scale_out;
mod schemas;
mod stats;
mod timing_tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use harness::kafka::artifacts::{Artifacts, MIRROR_MAKER_DEFAULT, kafka_home};
use harness::workspace_root;
use xtask::checkouts::describe_head;
use xtask::exec;
use xtask::reports::utc;

use self::clusters::BenchClusters;
use self::mirror::Programs;
use self::options::CommonOptions;
use self::outcome::{BenchRun, RunOutcome};
use self::plan::{BenchScenario, MeasurementKind, NetworkPath, Row, Scale, Shape, System};
use self::report::BenchEnvironment;
use self::runner::BenchRunner;

/// The logs hold a backlog and its copy. The factor leaves a margin.
const LOGS_PER_BACKLOG: f64 = 2.5;

/// Measure Lockstep against a raw copy and MirrorMaker 2. The report goes to target/reports
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo xtask bench", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    other: Option<Benchmark>,
    /// Compare Lockstep with the baselines on the key backlogs for a few minutes, and fail on a regression
    #[arg(long, conflicts_with_all = ["system", "profile", "replicated"])]
    quick: bool,
    /// Measure only these rows
    #[arg(long, value_enum, value_delimiter = ',')]
    row: Vec<Row>,
    /// Give each mirror three replicas, all led by one broker. Without --row, measure one plain backlog and transactions
    #[arg(long)]
    replicated: bool,
    /// Run only these systems. `floor` also selects the joining floor and the gap probe
    #[arg(long, value_enum, value_delimiter = ',')]
    system: Vec<System>,
    /// Repeat each run of Lockstep with this binary of an older version
    #[arg(long, value_name = "FILE")]
    older: Option<PathBuf>,
    /// Add CPU profiles of Lockstep's copies to the report
    #[arg(long)]
    profile: bool,
    /// Directory for the brokers' logs. In memory, no disk disturbs the rates
    #[arg(long, value_name = "DIRECTORY", default_value = "/dev/shm")]
    logs: PathBuf,
    /// Number of rounds, each of which runs every system once. 3 by default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: Option<u32>,
    /// Size in MB of a copy of large batches, from which other loads are derived. 3000 by default, 1000 with
    /// --quick
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(50..=6_000))]
    megabytes: Option<u64>,
    /// Start no run after this many minutes, not counting builds
    #[arg(long, default_value_t = 60, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    #[command(flatten)]
    ground: CommonOptions,
}

impl Arguments {
    fn replicas(&self) -> u16 {
        if self.replicated { 3 } else { 1 }
    }

    fn scenarios(&self, scale: Scale) -> Vec<BenchScenario> {
        let mut scenarios = plan::scenarios(scale);
        let rows = if self.replicated && self.row.is_empty() { &Row::REPLICATED[..] } else { &self.row };
        if self.quick {
            plan::retain(&mut scenarios, |key| quick::needs(rows, key));
        } else if !rows.is_empty() {
            plan::retain(&mut scenarios, |key| rows.iter().any(|row| row.needs(key)));
        }
        // Only a single broker has a TLS listener.
        plan::retain(&mut scenarios, |key| !self.replicated || key.road != NetworkPath::Tls);
        plan::retain(&mut scenarios, |key| self.replicated || key.system != System::LockstepSingle);
        if !self.system.is_empty() {
            let with_baselines = self.system.contains(&System::Floor);
            plan::retain(&mut scenarios, |key| {
                self.system.contains(&key.system)
                    || with_baselines && key.shape.baseline() == Some(key.system)
            });
        }
        for scenario in &mut scenarios {
            if self.older.is_some() {
                let older =
                    |own: &plan::Contender| Some(plan::Contender { system: own.system.older()?, ..*own });
                let added: Vec<_> = scenario.contenders.iter().filter_map(older).collect();
                scenario.contenders.extend(added);
            }
            if self.profile && scenario.kind == MeasurementKind::Copy {
                scenario.kind = MeasurementKind::Profile;
            }
        }
        scenarios
    }
}

/// The benchmarks other than the comparison of mirrors.
#[derive(Clone, Debug, clap::Subcommand)]
enum Benchmark {
    /// Measure the age of a transactional link's cut, and the link's rate and memory
    Cuts(cuts::Arguments),
    /// Measure how long partitions stall when one of three nodes is killed or stopped
    Fleet(timing_tests::Arguments),
    /// Measure how fast each fill method fills offsets that have no record
    Fills(fills::Arguments),
    /// Measure how soon the committed offsets of a thousand groups are synced to the destination
    Groups(timing_tests::Arguments),
    /// Measure how a first copy affects a client that needs the same network, disk, quota or CPU
    Impact(Box<impact::Arguments>),
    /// Time the commands, the routes and the console's pages on a small and a large estate, beside a plain client
    Interfaces(interfaces::Arguments),
    /// Measure how much of a network of 1 or 10 Mbit/s to either cluster is used for mirrored records
    Networks(timing_tests::Arguments),
    /// Compare the start of prepared partitions at a high offset with the same topics at offset 0
    Prepared(prepared::Arguments),
    /// Measure how long a link of thousands of topics takes to start, fail over and promote, and its idle cost
    Region(region::Arguments),
    /// Compare a link through a relay with a direct link, at a round trip of 80 ms
    Relay(relay::Arguments),
    /// Measure the resource use of thousands of mirror partitions, and how soon they recover after node
    /// failures
    Scale(scale::Arguments),
    /// Measure how the rate grows with nodes whose networks are capped, and how soon work leaves a slow node. Needs root
    ScaleOut(scale_out::Arguments),
    /// Measure how a link copies a large schema registry, and how soon a new version arrives
    Schemas(schemas::Arguments),
    /// Measure how soon new topics and partitions are mirrored
    Topics(timing_tests::Arguments),
}

fn main() -> ExitCode {
    xtask::exit_code(run(&Arguments::parse()))
}

fn run(arguments: &Arguments) -> Result<()> {
    match &arguments.other {
        Some(Benchmark::Cuts(arguments)) => return cuts::run(arguments),
        Some(Benchmark::Fleet(arguments)) => return timing_tests::run(&timing_tests::FLEET, arguments),
        Some(Benchmark::Networks(arguments)) => return timing_tests::run(&timing_tests::NETWORKS, arguments),
        Some(Benchmark::Fills(arguments)) => return fills::run(arguments),
        Some(Benchmark::Groups(arguments)) => return timing_tests::run(&timing_tests::GROUPS, arguments),
        Some(Benchmark::Impact(arguments)) => return impact::run(arguments),
        Some(Benchmark::Interfaces(arguments)) => return interfaces::run(arguments),
        Some(Benchmark::Prepared(arguments)) => return prepared::run(arguments),
        Some(Benchmark::Region(arguments)) => return region::run(arguments),
        Some(Benchmark::Relay(arguments)) => return relay::run(arguments),
        Some(Benchmark::Scale(arguments)) => return scale::run(arguments),
        Some(Benchmark::ScaleOut(arguments)) => return scale_out::run(arguments),
        Some(Benchmark::Schemas(arguments)) => return schemas::run(arguments),
        Some(Benchmark::Topics(arguments)) => return timing_tests::run(&timing_tests::TOPICS, arguments),
        None => {}
    }
    // The load average is read before the benchmark's builds raise it.
    let load = load_average()?;
    let scale = Scale::new(arguments.quick, arguments.runs, arguments.megabytes);
    let scenarios = arguments.scenarios(scale);
    ensure!(!scenarios.is_empty(), "the selected systems do not run on the selected backlogs");
    let parts_with = |system| {
        scenarios
            .iter()
            .any(|scenario| scenario.contenders.iter().any(|contender| contender.system == system))
    };
    if let Some(hint) =
        profile::hint().filter(|_| scenarios.iter().any(|scene| scene.kind == MeasurementKind::Profile))
    {
        eprintln!("{hint}");
    }
    let programs = Programs {
        lockstep: arguments.ground.lockstep()?,
        older: arguments.older.as_ref().map(fs::canonicalize).transpose().context("--older")?,
        raw_path: arguments.ground.raw_path(&[])?,
        mirror_maker: if parts_with(System::MirrorMaker) {
            Artifacts::ensure_mirror_maker(MIRROR_MAKER_DEFAULT)
        } else {
            Err(anyhow!("not to be measured"))
        },
    };
    let _machine = arguments.ground.lock_machine()?;
    let started = Instant::now();
    let logs = BenchDirectory::make_in(&arguments.logs.join("lockstep"))?;
    // JSON is stored compressed, and then takes less space than the large batches beside it.
    let sizes =
        scenarios.iter().filter(|scenario| scenario.shape != Shape::Json).map(|scenario| scenario.bytes);
    free_space::ensure_free_space(
        &logs.path,
        sizes.max().unwrap_or(0) as f64 * (LOGS_PER_BACKLOG + f64::from(arguments.replicas() - 1)) / 1e9,
    )?;
    let directory = BenchDirectory::make()?;
    let setting = setting(arguments, scale, load)?;
    let mut bench = BenchRunner {
        worker: None,
        clusters: BenchClusters::start_for_comparison(
            &arguments.ground.kafka,
            &logs.path,
            arguments.replicas(),
        )?,
        programs,
        directory: directory.path.clone(),
        seed: setting.seed,
        logs: logs.path.clone(),
        awaits_cleaner: !arguments.quick,
        deadline: started + Duration::from_secs(arguments.minutes * 60),
        count: 0,
    };
    let path = report_path("bench", &setting.started)?;
    let mut runs = Vec::new();
    let mut outcome = Ok(());
    for scene in &scenarios {
        outcome = bench.run_scenario(scene, &mut |run: BenchRun| {
            eprintln!("{}", run.line());
            runs.push(run);
        });
        // The report is written after each scenario, so that a later failure loses no results.
        write_report(&path, &setting, &runs, started, "")?;
        if outcome.is_err() {
            break;
        }
    }
    let checks = if arguments.quick { quick::evaluate(&arguments.row, &runs) } else { Vec::new() };
    let appendix = quick::section(&checks);
    write_report(&path, &setting, &runs, started, &appendix)?;
    chart::write(&path.with_extension("svg"), &runs)?;
    println!("{}{appendix}", report::summary(&runs));
    println!("report: {}", path.strip_prefix(workspace_root()).unwrap_or(&path).display());
    outcome?;
    let failed = runs.iter().filter(|run| matches!(run.outcome, RunOutcome::Failed { .. })).count();
    ensure!(failed < runs.len(), "no run gave a figure");
    quick::ensure_passed(&checks, &runs)
}

/// A locked working directory. The next benchmark removes any files that an interrupted benchmark left in it.
struct BenchDirectory {
    path: PathBuf,
    _lock: fs::File,
}

impl BenchDirectory {
    fn make() -> Result<BenchDirectory> {
        BenchDirectory::make_in(&kafka_home())
    }

    fn make_in(home: &Path) -> Result<BenchDirectory> {
        fs::create_dir_all(home).with_context(|| format!("create {}", home.display()))?;
        let lock = fs::File::create(home.join("bench.lock")).context("create the bench's lock")?;
        lock.try_lock().with_context(|| format!("another bench runs in {}", home.display()))?;
        let path = home.join("bench");
        if path.exists() {
            fs::remove_dir_all(&path).with_context(|| format!("remove old {}", path.display()))?;
        }
        fs::create_dir_all(&path).with_context(|| format!("create {}", path.display()))?;
        Ok(BenchDirectory { path, _lock: lock })
    }
}

impl Drop for BenchDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            eprintln!("{} stays behind: {error}", self.path.display());
        }
    }
}

/// Returns the path of the report for a benchmark of this kind and start time.
fn report_path(kind: &str, started: &str) -> Result<PathBuf> {
    let folder = xtask::reports::folder()?;
    let stamp: String = started.chars().filter(|letter| !"-:".contains(*letter)).collect();
    Ok(folder.join(format!("{kind}-{stamp}.md")))
}

/// Writes a report to its file and prints it.
fn save_and_print_report(kind: &str, started: &str, report: &str) -> Result<()> {
    let path = report_path(kind, started)?;
    fs::write(&path, report).with_context(|| format!("write {}", path.display()))?;
    println!("{report}\nreport: {}", path.strip_prefix(workspace_root()).unwrap_or(&path).display());
    Ok(())
}

fn write_report(
    path: &Path,
    setting: &BenchEnvironment,
    runs: &[BenchRun],
    started: Instant,
    appendix: &str,
) -> Result<()> {
    let minutes = started.elapsed().as_secs_f64() / 60.0;
    let text = report::markdown(setting, runs, minutes) + appendix;
    fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

fn setting(arguments: &Arguments, scale: Scale, load: String) -> Result<BenchEnvironment> {
    let first_line = |command: &mut Command| -> Result<String> {
        let (_, text) = exec::capture(command)?;
        Ok(text.lines().next().unwrap_or_default().trim().to_owned())
    };
    Ok(BenchEnvironment {
        commit: describe_head()?,
        started: utc("%FT%TZ")?,
        command: arguments.ground.command_line(),
        machine: machine_line()?,
        load,
        kafka: format!(
            "Apache Kafka {}, 1 at the source and {} at the destination, logs in {}",
            arguments.ground.kafka,
            arguments.replicas(),
            arguments.logs.display()
        ),
        mirror_maker: MIRROR_MAKER_DEFAULT.to_owned(),
        java: first_line(Command::new("java").arg("-version"))?,
        rust: first_line(Command::new("rustc").arg("--version"))?,
        seed: arguments.ground.seed(),
        rounds: scale.rounds,
    })
}

/// Returns the one-minute load average.
fn load_average() -> Result<String> {
    let text = fs::read_to_string("/proc/loadavg").context("read /proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}

/// Describes the machine, for example as `2 cores, AMD EPYC, 23.4 GiB, Linux 6.1.0`.
fn machine_line() -> Result<String> {
    let read = |path: &str| fs::read_to_string(path).with_context(|| format!("read {path}"));
    let cores = std::thread::available_parallelism().context("count the cores")?;
    let (cpus, memory, kernel) =
        (read("/proc/cpuinfo")?, read("/proc/meminfo")?, read("/proc/sys/kernel/osrelease")?);
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    };
    let model = field(&cpus, "model name").unwrap_or_else(|| "unknown processor".to_owned());
    let kib = field(&memory, "MemTotal").and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    let gibibytes = kib.unwrap_or(f64::NAN) / (1024.0 * 1024.0);
    Ok(format!(
        "{cores} cores, {model}, {gibibytes:.1} GiB, Linux {}",
        kernel.split('-').next().unwrap_or_default().trim()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::RunKey;

    pub fn planned(flags: &str) -> Vec<RunKey> {
        let arguments = Arguments::parse_from(std::iter::once("bench").chain(flags.split(' ')));
        let scenarios = arguments.scenarios(Scale::new(arguments.quick, None, None));
        scenarios
            .iter()
            .flat_map(|scenario| scenario.contenders.iter().map(|contender| scenario.key(*contender)))
            .collect()
    }

    #[test]
    fn the_floor_selects_the_baseline_of_each_row() {
        let systems: Vec<_> = planned("--row large-16,small-1,exactly-once,compacted --system floor")
            .iter()
            .map(|key| key.system)
            .collect();
        assert_eq!(systems, [System::Floor, System::FloorJoining, System::GapProbe]);
    }

    #[test]
    fn an_older_binary_repeats_the_runs_of_lockstep() {
        let expected = [System::Lockstep, System::Older].map(|system| Row::Lz4.key(system));
        assert_eq!(planned("--row lz4 --system lockstep --older FILE"), expected);
    }

    #[test]
    fn old_batches_are_measured_beside_fresh_batches() {
        assert_eq!(
            planned("--row old --system lockstep"),
            [Row::Small16, Row::Old].map(|row| row.key(System::Lockstep))
        );
    }

    #[test]
    fn every_row_is_measured_by_default() {
        let keys = planned("--runs 1");
        for row in <Row as clap::ValueEnum>::value_variants() {
            assert!(keys.contains(&row.key(System::Lockstep)), "{row:?}");
            assert_eq!(keys.contains(&row.key(System::MirrorMaker)), *row != Row::ExactlyOnce1, "{row:?}");
        }
        assert_eq!(
            planned("--replicated --system lockstep"),
            Row::REPLICATED.map(|row| row.key(System::Lockstep))
        );
    }
}
