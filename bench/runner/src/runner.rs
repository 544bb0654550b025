//! Runs scenarios. It loads a topic, lets each system mirror the topic in turn, and cleans up after each run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail};
use harness::workspace_root;
use serde::Deserialize;
use xtask::exec;

use super::clusters::BenchClusters;
use super::measure::{self, ExpectedCopy, Pids};
use super::mirror::{MirrorTask, Programs, RunningMirror};
use super::outcome::{BenchRun, CopyResult, ProbeResult, RunKey, RunOutcome};
use super::plan::{BenchScenario, Contender, MeasurementKind, Shape, System};
use super::proc;
use super::profile::Profiler;
use super::stats::percentile;

/// Enough to tell MirrorMaker's rate, most of whose runs are its start.
const MIRROR_MAKER_LIMIT: Duration = Duration::from_secs(6);
/// From a system's start until an empty topic is mirrored.
const IDLE_LIMIT: Duration = Duration::from_secs(60);
const IDLE_POLL: Duration = Duration::from_millis(50);
/// After that, everything has come to rest.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const PROBE_GAP_MS: &str = "10";

/// What all runs share.
pub struct BenchRunner {
    pub clusters: BenchClusters,
    pub programs: Programs,
    pub directory: PathBuf,
    pub seed: u64,
    pub probe_records: usize,
    /// No run begins after it.
    pub deadline: Instant,
    /// Runs begun so far.
    pub count: u32,
}

/// What `raw-path load` says it wrote.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct LoadSummary {
    pub records: i64,
    pub raw_bytes: f64,
    stored_bytes: f64,
}

/// What `raw-path probe` says it saw.
#[derive(Debug, Deserialize)]
struct ProbeLatencies {
    produce_to_ack_ms: Vec<f64>,
    ack_to_visible_ms: Vec<f64>,
}

impl BenchRunner {
    /// Lets the brokers do what they will be measured at; a failure here shows in the runs as well.
    pub fn warm_up(&mut self, scenario: &BenchScenario) -> Result<()> {
        self.run_scenario(scenario, &mut |run| eprintln!("warming up  {}", run.line()))
    }

    /// Every run of a scene, told to `done` as it ends. A run that fails is an outcome; an error is
    /// a stage that can't go on.
    pub fn run_scenario(&mut self, scenario: &BenchScenario, done: &mut impl FnMut(BenchRun)) -> Result<()> {
        if scenario.contenders.is_empty() {
            return Ok(());
        }
        self.count += 1;
        let topic = format!("load-{}", self.count);
        self.clusters.source.client()?.create_topic(&topic, scenario.partitions)?;
        // Without time for a run there is none for its load; each run then says so.
        let loaded = if self.is_time_up() { LoadSummary::default() } else { self.load(scenario, &topic)? };
        for round in 1..=scenario.rounds {
            for contender in order_for_round(&scenario.contenders, round) {
                let Contender { system, network_path: road } = contender;
                let BenchScenario { part, shape, partitions, .. } = *scenario;
                let key = RunKey { part, shape, partitions, system, road };
                let outcome = self.run(scenario, contender, &topic, loaded);
                let outcome = outcome.unwrap_or_else(|error| RunOutcome::Failed {
                    reason: error_without_workspace_path(&error),
                });
                done(BenchRun { key, round, outcome });
                for side in [&self.clusters.source, &self.clusters.destination] {
                    proc::cpu(side.pid()?).context("a broker is gone")?;
                }
            }
        }
        self.clusters.source.client()?.delete_topics(&[topic])
    }

    fn is_time_up(&self) -> bool {
        Instant::now() >= self.deadline
    }

    fn load(&self, scenario: &BenchScenario, topic: &str) -> Result<LoadSummary> {
        let BenchScenario { shape, partitions, bytes, .. } = *scenario;
        load(
            &self.programs.raw_path,
            self.clusters.source.plain(),
            topic,
            partitions,
            shape,
            bytes,
            self.seed,
        )
    }

    fn run(
        &mut self,
        scenario: &BenchScenario,
        contender: Contender,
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
        let outcome = self.watch(&task, loaded, scenario.limit);
        // Whatever became of the run, the next one finds the stage as this one did.
        let (at_source, at_destination) = task.topics_to_delete();
        self.clusters.source.client()?.delete_topics(&at_source)?;
        self.clusters.destination.client()?.delete_topics(&at_destination)?;
        fs::remove_dir_all(&task.directory).context("remove the run's directory")?;
        outcome
    }

    /// From the mirror's start to its end.
    fn watch(&self, task: &MirrorTask, loaded: LoadSummary, limit: Duration) -> Result<RunOutcome> {
        let started = Instant::now();
        let mirror = RunningMirror::start(task, &self.clusters, &self.programs)?;
        let outcome = match task.kind {
            MeasurementKind::Probe => self.probe(task, &mirror, loaded).map(RunOutcome::Probed),
            MeasurementKind::Copy | MeasurementKind::Profile => {
                let limit = match task.system {
                    System::MirrorMaker => limit.min(MIRROR_MAKER_LIMIT),
                    _ => limit,
                };
                self.copy(task, &mirror, loaded, limit, started).map(RunOutcome::Copied)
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
        let record_bytes = loaded.raw_bytes / loaded.records as f64;
        let expected = ExpectedCopy { records: loaded.records, record_bytes, limit };
        let destination = self.clusters.destination.client()?;
        let (topic, partitions) = (task.mirror_topic(), task.partitions);
        let pid = mirror.pid()?;
        let profiler =
            (task.kind == MeasurementKind::Profile).then(|| Profiler::attach(pid, &task.directory));
        // Watched from before the mirror has its task: the first records come at once.
        let watcher = std::thread::spawn(move || {
            measure::copy(destination, &topic, partitions, pids, expected, started)
        });
        mirror.configure(task, &self.clusters)?;
        let watched = watcher.join().map_err(|_| anyhow::anyhow!("the watching thread panicked"))?;
        let mut copied = watched?;
        copied.profile = profiler.map(Profiler::finish).transpose()?;
        Ok(copied)
    }

    fn probe(&self, task: &MirrorTask, mirror: &RunningMirror, loaded: LoadSummary) -> Result<ProbeResult> {
        mirror.configure(task, &self.clusters)?;
        let mut destination = self.clusters.destination.client()?;
        let mut source = self.clusters.source.client()?;
        // Earlier contenders' probes are in the source as well.
        let wanted = source.end_offset_sum(task.topic, task.partitions)?.max(loaded.records);
        let deadline = Instant::now() + IDLE_LIMIT;
        while destination.end_offset_sum(&task.mirror_topic(), task.partitions)? < wanted {
            if Instant::now() >= deadline {
                bail!("an idle topic was not mirrored within {IDLE_LIMIT:?}");
            }
            std::thread::sleep(IDLE_POLL);
        }
        std::thread::sleep(SETTLE_TIME);
        self.probe_once(task, self.probe_records / 5)?;
        let latencies = self.probe_once(task, self.probe_records)?;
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

/// Fills a topic that is there and empty.
pub fn load(
    raw_path: &Path,
    broker: &str,
    topic: &str,
    partitions: i32,
    shape: Shape,
    bytes: u64,
    seed: u64,
) -> Result<LoadSummary> {
    let mut command = Command::new(raw_path);
    command
        .args(["load", "--broker", broker, "--topic", topic, "--partitions", &partitions.to_string()])
        .args(["--shape", shape.argument(), "--seed", &seed.to_string()])
        // At least a batch, so that a mirror that has it is known to run.
        .args(["--bytes", &bytes.max(1).to_string()]);
    let started = Instant::now();
    let loaded: LoadSummary = run_for_json(&mut command)?;
    // What the disk still has to do would disturb the first runs.
    exec::capture(&mut Command::new("sync"))?;
    eprintln!(
        "\nloaded {} on {partitions} partitions: {} records, {:.2} GB, {:.2} GB stored, {:.0} s",
        shape.label(),
        loaded.records,
        loaded.raw_bytes / 1e9,
        loaded.stored_bytes / 1e9,
        started.elapsed().as_secs_f64()
    );
    Ok(loaded)
}

/// Every round begins with another contender, so that none always follows the same one.
fn order_for_round(contenders: &[Contender], round: u32) -> Vec<Contender> {
    let mut contenders = contenders.to_vec();
    let first = round as usize % contenders.len().max(1);
    contenders.rotate_left(first);
    contenders
}

/// The report is for others, who have other directories.
pub fn error_without_workspace_path(error: &Error) -> String {
    format!("{error:#}").replace(&format!("{}/", workspace_root().display()), "")
}

/// Runs a command that prints a line of JSON.
fn run_for_json<T: for<'a> Deserialize<'a>>(command: &mut Command) -> Result<T> {
    let (passed, text) = exec::capture(command)?;
    if !passed {
        bail!("{}", text.trim());
    }
    serde_json::from_str(&text).with_context(|| format!("an unexpected answer: {text}"))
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
