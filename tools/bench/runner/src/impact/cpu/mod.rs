//! The set-up in which the destination's CPU core is the bottleneck.
//!
//! - `single_run`: performs one run and measures the client's capacity.
//! - `client`: runs the paced producer.
//! - `cores`: pins processes to cores.
//! - `reserve`: pre-faults memory for the destination's logs.
//! - `figures`, `report`: compute and format the results.

mod client;
mod cores;
mod figures;
mod pauses;
mod report;
pub mod reserve;
mod single_run;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use harness::kafka::artifacts::{Artifacts, MIRROR_MAKER_DEFAULT};
use xtask::checkouts::describe_head;
use xtask::reports::utc;

use self::client::ProducerKind;
use self::figures::{CompetingLoad, ImpactRun, KINDS};
use self::single_run::{
    BACKLOG, CLIENT_CORE, CLIENT_PARTITIONS, ImpactBench, OTHERS_CORE, PARTITIONS, SHAPE, WARM_UP_SECONDS,
};
use super::Arguments;
use crate::backlog;
use crate::clusters::BenchClusters;
use crate::free_space::ensure_free_space;
use crate::mirror::Programs;
use crate::{BenchDirectory, load_average, machine_line, save_and_print_report};

/// The garbage collector options of Kafka's start scripts. On one core, a JVM would choose another collector.
const COLLECTOR: [&str; 3] =
    ["-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"];
/// The destination's heap size, which follows Kafka's documentation for production (Operations, "Java Version").
const HEAP_GIB: u32 = 6;
/// The region size comes from the same page. Pre-touching imitates a broker that has run for days.
const HEAP: [&str; 2] = ["-XX:G1HeapRegionSize=16M", "-XX:+AlwaysPreTouch"];
/// The names of the JVM's compiler threads. A broker that has run for days has finished compiling. Here a change of
/// load causes occasional compilations of 0.3 s, which would delay clients on the broker's only core.
const COMPILERS: [&str; 2] = ["C1 Compiler", "C2 Compiler"];
/// The memory for the source broker, the mirror and the system, beyond both backlogs and the destination's heap.
const HEADROOM_GB: f64 = 4.0;
/// The size of the destination's logs as a percentage of the backlog. They also hold the client's records.
const LOGS_PERCENT: u64 = 125;
/// The round number of warm-up runs.
const WARM_UP_ROUND: u32 = 0;

const SECONDS_DEFAULT: u64 = 10;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "A limited CPU")]
#[group(conflicts_with = "Selection")]
pub struct CpuOptions {
    /// Measure the set-up in which the destination's CPU is the limit. Each flag of this section selects it too
    #[arg(long)]
    cpu: bool,
    /// Number of rounds. Each round runs every kind of workload once
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Measure only this kind of workload. May be repeated
    #[arg(long, value_enum, value_name = "KIND", value_delimiter = ',')]
    only: Vec<CompetingLoad>,
    /// The client whose latency is measured
    #[arg(long, value_enum, default_value = "librdkafka")]
    client: ProducerKind,
    /// Size of the backlog in MB. It must last for a whole run of the fastest mirror
    #[arg(long, value_name = "N", default_value_t = 5_500, value_parser = clap::value_parser!(u64).range(50..=100_000))]
    megabytes: u64,
    /// Java heap of the destination broker, in GiB
    #[arg(long, value_name = "N", default_value_t = HEAP_GIB, value_parser = clap::value_parser!(u32).range(1..=64))]
    heap: u32,
}

pub fn run(arguments: &Arguments, options: &CpuOptions) -> Result<()> {
    let (load, machine) = (load_average()?, machine_line()?);
    let cores = std::thread::available_parallelism().context("count the cores")?.get();
    ensure!(cores > OTHERS_CORE, "{cores} core: client and mirror need one each");
    let backlog_gb = options.megabytes as f64 / 1e3;
    let logs_gb = backlog_gb * LOGS_PERCENT as f64 / 100.0;
    let heap_gb = (u64::from(options.heap) << 30) as f64 / 1e9;
    ensure_free_space(&arguments.logs, backlog_gb + logs_gb + heap_gb + HEADROOM_GB)?;
    let programs = programs(arguments, options)?;
    let _machine = arguments.ground.lock_machine()?;
    let (begun, started) = (Instant::now(), utc("%FT%TZ")?);
    // Child processes inherit this core until they are pinned to another.
    cores::pin(std::process::id(), OTHERS_CORE)?;
    let directory = BenchDirectory::make()?;
    let logs = BenchDirectory::make_in(&arguments.logs.join("lockstep"))?;
    let mut bench = start(arguments, options, programs, &directory.path, &logs.path)?;
    let capacity = warm_up(&mut bench)?;
    eprintln!("the client alone: {:.1} MB/s; its pace: {:.1} MB/s", capacity / 1e6, bench.pace as f64 / 1e6);
    let kinds: Vec<CompetingLoad> =
        KINDS.into_iter().filter(|kind| options.only.is_empty() || options.only.contains(kind)).collect();
    let runs = all_rounds(&mut bench, &kinds, options.runs)?;
    let setting = format!(
        "Commit {}, `{}`, started {started}, {:.0} minutes, seed {}.\n\n{machine}, load average before {load}. Apache Kafka \
         {}, one broker a cluster, the destination with a heap of {} GiB, all logs in `{}`. MirrorMaker 2 {MIRROR_MAKER_DEFAULT}.\n\nBacklog: {:.1} GB on \
         {PARTITIONS} partitions, {}. Client: {}; {CLIENT_PARTITIONS} partitions; it alone, without a pace, {:.1} MB/s; \
         its pace {:.1} MB/s; {WARM_UP_SECONDS} s of warm-up, {} s measured.\n",
        describe_head()?,
        arguments.ground.command_line(),
        begun.elapsed().as_secs_f64() / 60.0,
        bench.seed,
        arguments.ground.kafka,
        options.heap,
        arguments.logs.display(),
        bench.backlog.raw_bytes / 1e9,
        SHAPE.label(),
        options.client.label(),
        capacity / 1e6,
        bench.pace as f64 / 1e6,
        bench.seconds,
    );
    save_and_print_report("impact", &started, &report::markdown(&setting, &runs))?;
    ensure!(runs.iter().any(|run| run.measured().is_some()), "no run gave a figure");
    Ok(())
}

fn programs(arguments: &Arguments, options: &CpuOptions) -> Result<Programs> {
    let lockstep = arguments.ground.lockstep()?;
    let is_wanted = options.only.is_empty() || options.only.contains(&CompetingLoad::MirrorMaker);
    let mirror_maker = if is_wanted {
        Artifacts::ensure_mirror_maker(MIRROR_MAKER_DEFAULT)
    } else {
        Err(anyhow!("not to be measured"))
    };
    Ok(Programs {
        lockstep,
        older: None,
        raw_path: arguments.ground.raw_path(&["librdkafka"])?,
        mirror_maker,
    })
}

/// Starts the brokers, pins them to their cores and loads the backlog.
fn start(
    arguments: &Arguments,
    options: &CpuOptions,
    programs: Programs,
    directory: &Path,
    logs: &Path,
) -> Result<ImpactBench> {
    let reserve = reserve::MemoryReserve::new(
        logs.to_owned(),
        options.megabytes * LOGS_PERCENT * 10_000,
        Some(CLIENT_CORE),
    );
    let pauses = pauses::jvm_option(directory);
    let [least, most] = ["-Xms", "-Xmx"].map(|option| format!("{option}{}g", options.heap));
    let java = [&COLLECTOR[..], &HEAP, &[least.as_str(), most.as_str(), pauses.as_str()]].concat();
    let version = &arguments.ground.kafka;
    let stage = BenchClusters::start_with_options(version, [logs, logs], [&COLLECTOR, &java])?;
    let destination = stage.destination.pid()?;
    cores::pin(destination, CLIENT_CORE)?;
    for compiler in COMPILERS {
        cores::pin_threads(destination, compiler, OTHERS_CORE)?;
    }
    stage.source.client()?.create_topic(BACKLOG, PARTITIONS)?;
    let seed = arguments.ground.seed();
    let bytes = options.megabytes * 1_000_000;
    let source = stage.source.plain();
    let backlog = backlog::load(&programs.raw_path, source, BACKLOG, PARTITIONS, SHAPE, bytes, seed)?;
    let (directory, seconds) = (directory.to_path_buf(), arguments.seconds.unwrap_or(SECONDS_DEFAULT));
    Ok(ImpactBench {
        clusters: stage,
        programs,
        reserve,
        directory,
        backlog,
        seed,
        seconds,
        producer: options.client,
        pace: 0,
        writer_pace: 0,
        count: 0,
    })
}

/// Warms the brokers up with the measured workloads. Returns the capacity from which the client's rate is derived.
fn warm_up(bench: &mut ImpactBench) -> Result<f64> {
    let cold = bench.capacity()?;
    bench.set_pace(cold);
    for kind in [CompetingLoad::Governed, CompetingLoad::Ungoverned] {
        eprintln!("warming up: {}", report::line(&bench.run(kind, WARM_UP_ROUND)?));
    }
    let capacity = bench.capacity()?;
    bench.set_pace(capacity);
    Ok(capacity)
}

/// Every round begins with another kind, so that none always follows the same one.
fn all_rounds(bench: &mut ImpactBench, kinds: &[CompetingLoad], rounds: u32) -> Result<Vec<ImpactRun>> {
    let mut runs = Vec::new();
    for round in 1..=rounds {
        let first = (round as usize - 1) % kinds.len();
        for kind in [&kinds[first..], &kinds[..first]].concat() {
            let run = bench.run(kind, round)?;
            eprintln!("{}", report::line(&run));
            runs.push(run);
        }
    }
    Ok(runs)
}
