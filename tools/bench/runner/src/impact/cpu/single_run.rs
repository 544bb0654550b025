//! Performs one run of the impact benchmark. A mirror starts to catch up, the client runs next to it for a
//! while, and then the mirror continues alone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::client::{self, ProducerKind, TotalSummary};
use super::cores;
use super::figures::{CompetingLoad, ImpactOutcome, ImpactRun, ImpactSample, Measured, rate, rates};
use super::pauses;
use super::reserve::MemoryReserve;
use crate::backlog::LoadSummary;
use crate::clusters::BenchClusters;
use crate::mirror::{MirrorTask, Programs, RunningMirror};
use crate::plan::{MeasurementKind as TaskKind, NetworkPath, Shape, System};
use crate::proc::{self, Cpu};
use crate::runner::error_without_workspace_path;

pub const CLIENT_CORE: usize = 0;
pub const OTHERS_CORE: usize = 1;
pub const CLIENT_PARTITIONS: i32 = 6;
pub const PARTITIONS: i32 = 8;
pub const BACKLOG: &str = "backlog";
/// Small batches cause the most work for the destination.
pub const SHAPE: Shape = Shape::Small;
/// The client's rate, as a fraction of the rate that the destination accepts from the client alone.
const CAPACITY_FRACTION: f64 = 0.3;
/// The client's warm-up time, during which the mirror also warms up.
pub const WARM_UP_SECONDS: u64 = 3;
const CAPACITY_SECONDS: u64 = 5;
/// The time for which the mirror is measured after the client stops.
const AFTER_SECONDS: u32 = 8;
/// A JVM that starts beside a broker on one core takes half a minute.
const FIRST_RECORD_LIMIT: Duration = Duration::from_secs(120);
const FIRST_RECORD_POLL: Duration = Duration::from_millis(50);
/// The time that MirrorMaker's JVM gets to compile its hot code.
const MIRROR_MAKER_WARM_UP: Duration = Duration::from_secs(10);
/// The pause in which brokers free the space of deleted topics and become idle.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// About the request size that `data_path::throttle::governor` reaches with nearby, fast brokers.
pub const WRITER_BATCH_BYTES: usize = 192 * 1024;
/// An upper bound on the writer's run time. The writer is normally killed when the measurement ends.
const WRITER_SECONDS_MAX: u64 = 900;
const UNGOVERNED: [&str; 1] = ["throttle.client.writes.first=false"];

/// The state that all runs share.
pub struct ImpactBench {
    pub clusters: BenchClusters,
    pub programs: Programs,
    pub reserve: MemoryReserve,
    pub directory: PathBuf,
    pub backlog: LoadSummary,
    pub seed: u64,
    pub seconds: u64,
    pub producer: ProducerKind,
    /// The client's rate in bytes per second.
    pub pace: u64,
    /// The second client's rate, which is half of the ungoverned mirror's latest rate.
    pub writer_pace: u64,
    /// Runs begun so far.
    pub count: u32,
}

impl ImpactBench {
    /// Measures the bytes per second that the destination accepts from the client alone.
    pub fn capacity(&mut self) -> Result<f64> {
        self.count += 1;
        let (total, _) = self.with_reserve(|bench| bench.client(None, CAPACITY_SECONDS, &mut || Ok(())))?;
        Ok(total.bytes / CAPACITY_SECONDS as f64)
    }

    pub fn set_pace(&mut self, capacity: f64) {
        self.pace = (capacity * CAPACITY_FRACTION) as u64;
    }

    /// Performs one run. A failed run is returned as an outcome. An error means that the benchmark cannot continue.
    pub fn run(&mut self, kind: CompetingLoad, round: u32) -> Result<ImpactRun> {
        self.count += 1;
        let outcome = self.with_reserve(|bench| match kind {
            CompetingLoad::Alone => bench.run_client_alone(),
            CompetingLoad::Writer => bench.run_with_writer(),
            _ => bench.run_with_mirror(kind),
        });
        let outcome = outcome
            .unwrap_or_else(|error| ImpactOutcome::Failed { reason: error_without_workspace_path(&error) });
        if let (CompetingLoad::Ungoverned, ImpactOutcome::Measured(measured)) = (kind, &outcome) {
            self.writer_pace = (measured.mirror_rate.unwrap_or(0.0) * 1e6 / 2.0) as u64;
        }
        for side in [&self.clusters.source, &self.clusters.destination] {
            proc::cpu(side.pid()?).context("a broker is gone")?;
        }
        Ok(ImpactRun { kind, round, outcome })
    }

    /// Calls `run` with the memory reserve and a topic for the client. The topic stays until the end, because its freed
    /// pages would go to the host while the reserve waited for the logs to regain their size.
    fn with_reserve<T>(&mut self, run: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        self.clusters.destination.client()?.create_topic(&self.clients_topic(), CLIENT_PARTITIONS)?;
        let mut reserve = std::mem::take(&mut self.reserve);
        let outcome = reserve.release_during(|| run(self));
        self.reserve = reserve;
        self.clusters.destination.client()?.delete_topics(&[self.clients_topic()])?;
        std::thread::sleep(SETTLE_TIME);
        outcome
    }

    fn run_client_alone(&self) -> Result<ImpactOutcome> {
        let (total, p99s, samples) = self.measured_client(&mut || self.sample(SampleTarget::NONE))?;
        Ok(ImpactOutcome::Measured(Box::new(self.figures(total, p99s, &samples, Vec::new())?)))
    }

    /// Measures the client next to a plain writer that sends single requests at even intervals. This shows the impact
    /// of any program that writes at that rate.
    fn run_with_writer(&self) -> Result<ImpactOutcome> {
        let topic = format!("writer-{}", self.count);
        let mut destination = self.clusters.destination.client()?;
        destination.create_topic(&topic, PARTITIONS)?;
        let mut command = cores::command(OTHERS_CORE, Path::new(&self.programs.raw_path));
        command
            .args(["pace", "--broker", self.clusters.destination.plain(), "--topic", &topic])
            .args(["--partitions", &PARTITIONS.to_string(), "--seed", &self.seed.to_string()])
            .args(["--batch-bytes", &WRITER_BATCH_BYTES.to_string()])
            .args(["--bytes-per-second", &self.writer_pace.to_string()])
            .args(["--warm-up-seconds", "1", "--seconds", &WRITER_SECONDS_MAX.to_string()]);
        let mut writer =
            command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().context("start the other client")?;
        let target = SampleTarget { topic: Some(&topic), mirror: Some(writer.id()) };
        let measured = self.wait_for_the_first_record(target);
        let measured = measured.and_then(|()| self.measured_client(&mut || self.sample(target)));
        writer.kill().context("end the other client")?;
        writer.wait().context("wait for the other client")?;
        destination.delete_topics(&[topic])?;
        let (total, p99s, samples) = measured?;
        Ok(ImpactOutcome::Measured(Box::new(self.figures(total, p99s, &samples, Vec::new())?)))
    }

    fn run_with_mirror(&self, kind: CompetingLoad) -> Result<ImpactOutcome> {
        let directory = self.directory.join(format!("run-{}", self.count));
        fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
        let task = MirrorTask {
            number: self.count,
            system: if kind == CompetingLoad::MirrorMaker { System::MirrorMaker } else { System::Lockstep },
            network_path: NetworkPath::Plain,
            kind: TaskKind::Copy,
            shape: SHAPE,
            topic: BACKLOG,
            partitions: PARTITIONS,
            link_config: if kind == CompetingLoad::Ungoverned { &UNGOVERNED } else { &[] },
            directory,
        };
        let mirror = RunningMirror::start(&task, &self.clusters, &self.programs)?;
        let outcome = self.watch(&task, &mirror).with_context(|| mirror.diagnostics(&task));
        let stopped = mirror.stop();
        // The cleanup also follows a failed run, so that every run starts from the same state.
        let (at_source, at_destination) = task.topics_to_delete();
        self.clusters.source.client()?.delete_topics(&at_source)?;
        self.clusters.destination.client()?.delete_topics(&at_destination)?;
        fs::remove_dir_all(&task.directory).context("remove the run's directory")?;
        outcome.and_then(|outcome| stopped.map(|()| outcome))
    }

    fn watch(&self, task: &MirrorTask, mirror: &RunningMirror) -> Result<ImpactOutcome> {
        mirror.configure(task, &self.clusters)?;
        let topic = task.mirror_topic();
        let target = SampleTarget { topic: Some(&topic), mirror: Some(mirror.pid()?) };
        self.wait_for_the_first_record(target)?;
        if task.system == System::MirrorMaker {
            std::thread::sleep(MIRROR_MAKER_WARM_UP);
        }
        let (total, p99s, samples) = self.measured_client(&mut || self.sample(target))?;
        if self.has_caught_up(samples.last()) {
            return Ok(ImpactOutcome::Void);
        }
        let mut after = vec![self.sample(target)?];
        let stopped = Instant::now();
        for second in 1..=AFTER_SECONDS {
            let due = stopped + Duration::from_secs(1) * second;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            after.push(self.sample(target)?);
        }
        after.retain(|sample| !self.has_caught_up(Some(sample)));
        let after = rates(&after, self.record_bytes());
        Ok(ImpactOutcome::Measured(Box::new(self.figures(total, p99s, &samples, after)?)))
    }

    fn wait_for_the_first_record(&self, target: SampleTarget) -> Result<()> {
        let started = Instant::now();
        while self.sample(target)?.mirrored == 0 {
            ensure!(started.elapsed() < FIRST_RECORD_LIMIT, "no record came within {FIRST_RECORD_LIMIT:?}");
            std::thread::sleep(FIRST_RECORD_POLL);
        }
        Ok(())
    }

    fn has_caught_up(&self, sample: Option<&ImpactSample>) -> bool {
        sample.is_some_and(|sample| sample.mirrored >= self.backlog.records)
    }

    fn record_bytes(&self) -> f64 {
        self.backlog.raw_bytes / self.backlog.records as f64
    }

    /// Runs the paced client. Returns its summary, its p99 for each second and the samples taken after each second.
    fn measured_client(
        &self,
        take_sample: &mut impl FnMut() -> Result<ImpactSample>,
    ) -> Result<(TotalSummary, Vec<f64>, Vec<ImpactSample>)> {
        let mut samples = Vec::new();
        let (total, p99s) = self.client(Some(self.pace), self.seconds, &mut || {
            samples.push(take_sample()?);
            Ok(())
        })?;
        Ok((total, p99s, samples))
    }

    /// Runs the client. Calls `on_second` when the warm-up ends and after each later second.
    fn client(
        &self,
        pace: Option<u64>,
        seconds: u64,
        on_second: &mut impl FnMut() -> Result<()>,
    ) -> Result<(TotalSummary, Vec<f64>)> {
        let topic = self.clients_topic();
        let mut command = cores::command(CLIENT_CORE, Path::new(&self.programs.raw_path));
        command
            .args(["pace", "--broker", self.clusters.destination.plain(), "--topic", &topic])
            .args(["--partitions", &CLIENT_PARTITIONS.to_string(), "--seed", &self.seed.to_string()])
            .args(["--warm-up-seconds", &WARM_UP_SECONDS.to_string(), "--seconds", &seconds.to_string()]);
        if let Some(pace) = pace {
            command.args(["--bytes-per-second", &pace.to_string()]);
        }
        if self.producer == ProducerKind::Librdkafka {
            command.arg("--librdkafka");
        }
        let mut p99s = Vec::new();
        let total = client::run(&mut command, &mut |second| {
            if second.second >= 0 {
                p99s.push(second.p99_ms);
            }
            if second.second >= -1 { on_second() } else { Ok(()) }
        })?;
        Ok((total, p99s))
    }

    fn clients_topic(&self) -> String {
        format!("clients-{}", self.count)
    }

    fn sample(&self, target: SampleTarget) -> Result<ImpactSample> {
        let mirrored = match target.topic {
            Some(topic) => self.clusters.destination.client()?.end_offset_sum(topic, PARTITIONS)?,
            None => 0,
        };
        Ok(ImpactSample {
            at: Instant::now(),
            mirrored,
            destination: proc::cpu(self.clusters.destination.pid()?)?,
            mirror: target.mirror.map_or(Ok(Cpu::default()), proc::cpu).context("the mirror")?,
            steal_seconds: proc::steal_seconds()?,
            reclaimed_pages: proc::reclaimed_pages()?,
        })
    }

    fn figures(
        &self,
        total: TotalSummary,
        p99s: Vec<f64>,
        samples: &[ImpactSample],
        after: Vec<f64>,
    ) -> Result<Measured> {
        let (first, last) = (samples[0], samples[samples.len() - 1]);
        let pauses_ms =
            pauses::between(&self.directory, self.clusters.destination.pid()?, first.at, last.at)?;
        let seconds = last.at.duration_since(first.at).as_secs_f64();
        let by_second = rates(samples, self.record_bytes());
        let has_mirror = last.mirrored > 0;
        Ok(Measured {
            p50_ms: total.p50_ms,
            p99_ms: total.p99_ms,
            p999_ms: total.p999_ms,
            max_ms: total.max_ms,
            mirror_rate: has_mirror.then(|| rate(first, last, self.record_bytes())),
            destination_cpu: last.destination.since(first.destination).seconds() / seconds,
            mirror_cpu: last.mirror.since(first.mirror).seconds() / seconds,
            steal_seconds: last.steal_seconds - first.steal_seconds,
            reclaimed_pages: last.reclaimed_pages - first.reclaimed_pages,
            pauses_ms,
            p99_ms_by_second: p99s,
            mirror_rate_by_second: if has_mirror { by_second } else { Vec::new() },
            mirror_rate_after: after,
        })
    }
}

/// The topic and the mirror process that a sample measures.
#[derive(Clone, Copy)]
struct SampleTarget<'a> {
    topic: Option<&'a str>,
    mirror: Option<u32>,
}

impl SampleTarget<'_> {
    const NONE: SampleTarget<'static> = SampleTarget { topic: None, mirror: None };
}
