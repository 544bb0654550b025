//! Runs scenarios. It loads a topic, lets each system mirror the topic in turn, and cleans up after each run.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail};
use harness::workspace_root;
use serde::Deserialize;

use super::backlog::{self, LoadSummary, run_for_json};
use super::clusters::BenchClusters;
use super::fillers;
use super::impact::cpu::reserve::MemoryReserve;
use super::measure::{self, Pids};
use super::mirror::{MirrorTask, Programs, RunningMirror};
use super::mirror_maker::Worker;
use super::outcome::{BenchRun, CopyResult, ProbeResult, RunOutcome};
use super::plan::{BenchScenario, Contender, MeasurementKind, System};
use super::proc;
use super::profile::Profiler;
use super::stats::percentile;

/// Measured rounds count from 1.
const WARM_UP_ROUND: u32 = 0;
/// The length of a copy that warms the brokers up.
const WARM_UP_LIMIT: Duration = Duration::from_secs(5);
/// The copying time in which a new MirrorMaker 2 worker compiles its code and grows its heap.
const WORKER_WARM_UP: Duration = Duration::from_secs(30);
/// The copying time in which a warm worker adapts to another shape of batches.
const WORKER_SHAPE_WARM_UP: Duration = Duration::from_secs(8);
/// A tiny backlog would need too many copies to fill the warm-up time.
const WORKER_WARM_UP_COPIES_MAX: usize = 8;
/// The reserve beyond the size of the backlog, for fillers and the mirror's process.
const RESERVE_MARGIN_BYTES: u64 = 400_000_000;
/// Ten seconds of records, which gives the 99th percentile ten samples.
const PROBE_RECORDS: usize = 1_000;
/// The time limit from a system's start until it has caught up on an idle topic.
const IDLE_LIMIT: Duration = Duration::from_secs(60);
const IDLE_POLL: Duration = Duration::from_millis(50);
/// The pause that lets all processes become idle.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const PROBE_GAP_MS: &str = "10";

/// The state that all runs share.
pub struct BenchRunner {
    /// MirrorMaker 2, once a run has needed it.
    pub worker: Option<Worker>,
    pub clusters: BenchClusters,
    pub programs: Programs,
    pub directory: PathBuf,
    pub seed: u64,
    /// The parent of the brokers' logs.
    pub logs: PathBuf,
    /// Measured runs with cleaner fillers wait until their fillers are gone.
    pub awaits_cleaner: bool,
    /// The time after which no run starts.
    pub deadline: Instant,
    /// Runs begun so far.
    pub count: u32,
}

/// The latencies that `raw-path probe` prints.
#[derive(Debug, Deserialize)]
struct ProbeLatencies {
    produce_to_ack_ms: Vec<f64>,
    ack_to_visible_ms: Vec<f64>,
}

impl BenchRunner {
    /// Performs every run of a scenario, and passes each result to `done`. A failed run is reported as an outcome. An
    /// error means that the benchmark cannot continue.
    pub fn run_scenario(&mut self, scenario: &BenchScenario, done: &mut impl FnMut(BenchRun)) -> Result<()> {
        let are_brokers_cold = self.count == 0;
        self.count += 1;
        let topic = format!("load-{}", self.count);
        // After the deadline, the topic is not loaded, and each run reports that time ran out.
        let loaded = if self.is_time_up() {
            LoadSummary::default()
        } else {
            backlog::create(&self.programs.raw_path, &self.clusters.source, &topic, scenario, self.seed)?
        };
        self.warm_up(scenario, &topic, loaded, are_brokers_cold);
        for round in 1..=scenario.rounds {
            for contender in order_for_round(&scenario.contenders, round) {
                done(self.run(scenario, contender, round, &topic, loaded));
                for side in [&self.clusters.source, &self.clusters.destination] {
                    proc::cpu(side.pid()?).context("a broker is gone")?;
                }
            }
        }
        self.clusters.source.remove_topic(&topic)
    }

    fn is_time_up(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Makes the unmeasured runs of a scenario. A failure is only printed, because the measured runs will repeat it.
    fn warm_up(
        &mut self,
        scenario: &BenchScenario,
        topic: &str,
        loaded: LoadSummary,
        are_brokers_cold: bool,
    ) {
        let has_copied = self.worker.as_ref().is_some_and(|worker| worker.has_copied);
        let mut left = if has_copied { WORKER_SHAPE_WARM_UP } else { WORKER_WARM_UP };
        let kind =
            if scenario.kind == MeasurementKind::Profile { MeasurementKind::Copy } else { scenario.kind };
        let mut copy_for = |contender, limit| {
            let run = self.run(
                &BenchScenario { kind, limit, ..scenario.clone() },
                contender,
                WARM_UP_ROUND,
                topic,
                loaded,
            );
            eprintln!("warming up  {}", run.line());
            run.copied().map(|copied| Duration::from_secs_f64(copied.seconds))
        };
        for contender in scenario.warm_up(are_brokers_cold) {
            copy_for(contender, WARM_UP_LIMIT);
        }
        let Some(mirror_maker) =
            scenario.contenders.iter().find(|contender| contender.system == System::MirrorMaker)
        else {
            return;
        };
        for _ in 0..WORKER_WARM_UP_COPIES_MAX {
            match copy_for(*mirror_maker, left.max(WARM_UP_LIMIT)) {
                Some(copied) if copied < left => left -= copied,
                _ => break,
            }
        }
        if let Some(worker) = &mut self.worker {
            worker.has_copied |= kind == MeasurementKind::Copy;
        }
    }

    fn run(
        &mut self,
        scenario: &BenchScenario,
        contender: Contender,
        round: u32,
        topic: &str,
        loaded: LoadSummary,
    ) -> BenchRun {
        let outcome = self
            .try_run(scenario, contender, round, topic, loaded)
            .unwrap_or_else(|error| RunOutcome::Failed { reason: error_without_workspace_path(&error) });
        BenchRun { key: scenario.key(contender), round, outcome }
    }

    fn try_run(
        &mut self,
        scenario: &BenchScenario,
        contender: Contender,
        round: u32,
        topic: &str,
        loaded: LoadSummary,
    ) -> Result<RunOutcome> {
        if self.is_time_up() {
            bail!("not begun: the time was up");
        }
        self.count += 1;
        let directory = self.directory.join(format!("run-{}", self.count));
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let task = MirrorTask {
            number: self.count,
            system: contender.system,
            network_path: contender.network_path,
            kind: scenario.kind,
            shape: scenario.shape,
            topic,
            partitions: scenario.partitions,
            link_config: contender.system.link_config(),
            directory,
        };
        if task.system == System::MirrorMaker && self.worker.is_none() {
            self.worker = Some(Worker::start(&self.programs, &self.clusters, &self.directory)?);
        }
        let outcome = if round == WARM_UP_ROUND || task.kind == MeasurementKind::Probe {
            self.watch(&task, loaded, scenario.limit, false)
        } else {
            let awaits_cleaner = self.awaits_cleaner && task.system == System::LockstepAll;
            let limit = if awaits_cleaner { fillers::COPY_LIMIT } else { scenario.limit };
            MemoryReserve::new(
                self.logs.clone(),
                loaded.stored_bytes as u64 * u64::from(self.clusters.destination.replicas)
                    + RESERVE_MARGIN_BYTES,
                None,
            )
            .release_during(|| self.watch(&task, loaded, limit, awaits_cleaner))
        };
        // The cleanup also follows a failed run, so that every run starts from the same state.
        self.clusters.destination.remove_topic(&task.mirror_topic())?;
        fs::remove_dir_all(&task.directory).context("remove the run's directory")?;
        outcome
    }

    /// Starts the mirror, measures it and stops it.
    fn watch(
        &self,
        task: &MirrorTask,
        loaded: LoadSummary,
        limit: Duration,
        awaits_cleaner: bool,
    ) -> Result<RunOutcome> {
        let destination = &self.clusters.destination;
        let creates_its_topic = task.system.is_lockstep() || task.system == System::MirrorMaker;
        if !creates_its_topic || (destination.replicas > 1 && task.system != System::LockstepSingle) {
            let mut client = destination.client()?;
            client.create_topic_on(&task.mirror_topic(), task.partitions, destination.replicas)?;
            client.await_leaders(&task.mirror_topic(), task.partitions)?;
        }
        let started = Instant::now();
        let mirror = match (&self.worker, task.system) {
            (Some(worker), System::MirrorMaker) => RunningMirror::Connector(worker.connector(task)),
            _ => RunningMirror::start(task, &self.clusters, &self.programs)?,
        };
        let outcome = match task.kind {
            MeasurementKind::Probe => self.probe(task, &mirror, loaded).map(RunOutcome::Probed),
            MeasurementKind::Copy | MeasurementKind::Profile => {
                self.copy(task, &mirror, loaded, limit, started).map(|mut copied| {
                    if awaits_cleaner && !copied.cut {
                        let first_record = started + Duration::from_secs_f64(copied.first_record_seconds);
                        match fillers::await_cleaning(&mirror, task) {
                            Ok(()) => {
                                copied.backlog.fillers_gone_seconds =
                                    Some(first_record.elapsed().as_secs_f64())
                            }
                            Err(error) => {
                                eprintln!("the time until the fillers are gone is unknown: {error:#}")
                            }
                        }
                    }
                    RunOutcome::Copied(copied)
                })
            }
        };
        let outcome = outcome.with_context(|| mirror.diagnostics(task));
        let stopped = mirror.stop();
        outcome.and_then(|outcome| stopped.map(|()| outcome))
    }

    fn copy(
        &self,
        task: &MirrorTask,
        mirror: &RunningMirror,
        loaded: LoadSummary,
        limit: Duration,
        started: Instant,
    ) -> Result<CopyResult> {
        let pids = Pids {
            mirror: vec![mirror.pid()?],
            source: self.clusters.source.pid()?,
            destination: self.clusters.destination.pid()?,
        };
        let expected = loaded.expected(task.system, limit);
        if task.system == System::LockstepSingle {
            mirror.configure(task, &self.clusters)?;
            let copied = measure::until(&pids, expected, started, || mirror.await_replicas(task))?;
            return Ok(CopyResult { backlog: loaded.rates(copied.megabytes_per_second), ..copied });
        }
        let destination = self.clusters.destination.client()?;
        let (topic, partitions) = (task.mirror_topic(), task.partitions);
        let pid = mirror.pid()?;
        let profiler = (task.kind == MeasurementKind::Profile && task.system.is_lockstep())
            .then(|| Profiler::attach(pid, &task.directory));
        // The measurement starts before the mirror is configured, because the first records arrive at once.
        let watcher = std::thread::spawn(move || {
            measure::copy(destination, &topic, partitions, pids, expected, started)
        });
        mirror.configure(task, &self.clusters)?;
        let watched = watcher.join().map_err(|_| anyhow::anyhow!("the watching thread panicked"))?;
        let mut copied = watched?;
        copied.backlog = loaded.rates(copied.megabytes_per_second);
        copied.profile = profiler.map(Profiler::finish).transpose()?;
        Ok(copied)
    }

    fn probe(&self, task: &MirrorTask, mirror: &RunningMirror, loaded: LoadSummary) -> Result<ProbeResult> {
        mirror.configure(task, &self.clusters)?;
        let mut destination = self.clusters.destination.client()?;
        let mut source = self.clusters.source.client()?;
        // The source also holds the probe records of the systems that ran earlier.
        let wanted = source.end_offset_sum(task.topic, task.partitions)?.max(loaded.records);
        let deadline = Instant::now() + IDLE_LIMIT;
        while destination.end_offset_sum(&task.mirror_topic(), task.partitions)? < wanted {
            if Instant::now() >= deadline {
                bail!("an idle topic was not mirrored within {IDLE_LIMIT:?}");
            }
            std::thread::sleep(IDLE_POLL);
        }
        std::thread::sleep(SETTLE_TIME);
        self.probe_once(task, PROBE_RECORDS / 5)?;
        let latencies = self.probe_once(task, PROBE_RECORDS)?;
        let of = |values: &[f64], percent| percentile(values, percent).context("no record was probed");
        Ok(ProbeResult {
            records: latencies.ack_to_visible_ms.len(),
            p50_ms: of(&latencies.ack_to_visible_ms, 50.0)?,
            p99_ms: of(&latencies.ack_to_visible_ms, 99.0)?,
            produce_p50_ms: of(&latencies.produce_to_ack_ms, 50.0)?,
            memory_peak_bytes: proc::memory_peak_bytes(mirror.pid()?)?,
        })
    }

    fn probe_once(&self, task: &MirrorTask, records: usize) -> Result<ProbeLatencies> {
        let mut command = Command::new(&self.programs.raw_path);
        command
            .args(["probe", "--source", self.clusters.source.plain()])
            .args(["--destination", self.clusters.destination.plain()])
            .args(["--topic", task.topic, "--destination-topic", &task.mirror_topic()])
            .args(["--partitions", &task.partitions.to_string()])
            .args(["--records", &records.to_string(), "--gap-ms", PROBE_GAP_MS]);
        run_for_json(&mut command)
    }
}

/// Every round begins with another contender, so that none always follows the same one.
fn order_for_round(contenders: &[Contender], round: u32) -> Vec<Contender> {
    let mut contenders = contenders.to_vec();
    let first = round as usize % contenders.len().max(1);
    contenders.rotate_left(first);
    contenders
}

/// Formats an error without the workspace's path, which means nothing to other readers of the report.
pub fn error_without_workspace_path(error: &Error) -> String {
    format!("{error:#}").replace(&format!("{}/", workspace_root().display()), "")
}

#[cfg(test)]
mod tests {
    use super::super::plan::NetworkPath;
    use super::*;

    #[test]
    fn each_round_begins_with_another_contender() {
        let of = |system| Contender { system, network_path: NetworkPath::Plain };
        let all = [of(System::Floor), of(System::Lockstep), of(System::MirrorMaker)];
        let firsts: Vec<System> = (1..=3).map(|round| order_for_round(&all, round)[0].system).collect();
        assert_eq!(firsts, [System::Lockstep, System::MirrorMaker, System::Floor]);
    }
}
