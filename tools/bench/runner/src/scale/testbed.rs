//! Runs a fleet between two embedded clusters. It checks that every partition is mirrored and measures the
//! time and resources used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::lockstep::fleet::Fleet;
use harness::lockstep::node::Node;
use harness::support::process::log_tail;

use super::cluster::ClusterProcess;
use crate::proc;

pub const NODES: usize = 3;
const SOURCE: &str = "east";
const DESTINATION: &str = "west";
const LINK: &str = "link";

/// A fleet that needs longer has failed.
const FLOW_LIMIT: Duration = Duration::from_secs(300);
/// Each poll of 20,000 log end offsets costs the embedded brokers a few milliseconds.
const FLOW_POLL: Duration = Duration::from_millis(250);
/// Metrics of all partitions cost a node some hundred milliseconds.
const METRICS_POLL: Duration = Duration::from_secs(1);

pub struct ScaleTestbed {
    pub source: ClusterProcess,
    pub destination: ClusterProcess,
    pub fleet: Fleet,
    pub directory: PathBuf,
    topics: Vec<(String, i32)>,
}

/// The CPU seconds of all nodes, of the source and of the destination.
type CpuSeconds = [f64; 3];
/// The CPU seconds of the same three groups, by process id.
type CpuByProcess = [BTreeMap<u32, f64>; 3];

/// The start of a measured step.
pub struct Step {
    what: String,
    begun: Instant,
    cpu: CpuByProcess,
}

/// The time and CPU that the fleet needed to mirror all partitions after a step.
#[derive(Clone, Debug, serde::Serialize)]
pub struct RecoveryResult {
    pub what: String,
    /// The time until every mirror partition had caught up with its source.
    pub flowing_seconds: f64,
    /// The time until every partition was reported as RUNNING without lag.
    pub shown_seconds: f64,
    /// The CPU time of the running nodes, the source and the destination until all partitions had caught up.
    pub cpu_seconds: CpuSeconds,
    pub memory_bytes: u64,
}

/// The duration and response size of one API request.
#[derive(Clone, Debug, serde::Serialize)]
pub struct ApiTiming {
    pub what: String,
    pub seconds: f64,
    pub bytes: usize,
}

/// The resource use of an idle fleet.
#[derive(Clone, Debug, serde::Serialize)]
pub struct IdleUsage {
    pub raft_entries_per_minute: f64,
    pub peer_bytes_per_second: f64,
    /// The CPU use of all nodes together, as a percentage of one core.
    pub cpu_percent: f64,
}

impl ScaleTestbed {
    pub fn start(
        lockstep: PathBuf,
        serve: &Path,
        directory: &Path,
        topics: Vec<(String, i32)>,
    ) -> Result<ScaleTestbed> {
        let mut source = ClusterProcess::start(SOURCE, serve, directory)?;
        let destination = ClusterProcess::start(DESTINATION, serve, directory)?;
        source.create_topics(&topics)?;
        ensure!(source.refresh_leaders(&topics)?, "the source's topics aren't there");
        let fleet = Fleet::bootstrap_binary(lockstep, directory, NODES, false)?;
        let any = fleet.any()?;
        for (name, bootstrap) in [(SOURCE, &source.bootstrap), (DESTINATION, &destination.bootstrap)] {
            any.cli(&["cluster", "create", name, "--bootstrap-server", bootstrap])?;
        }
        any.cli(&["link", "create", LINK, "--source", SOURCE, "--destination", DESTINATION])?;
        Ok(ScaleTestbed { source, destination, fleet, directory: directory.to_path_buf(), topics })
    }

    pub fn create_mirrors(&self) -> Result<()> {
        let any = self.fleet.any()?;
        for (topic, _) in &self.topics {
            any.cli(&["mirror", "create", topic, "--link", LINK])?;
        }
        Ok(())
    }

    pub fn begin(&self, what: &str) -> Result<Step> {
        eprintln!("{what} …");
        Ok(Step { what: what.to_owned(), begun: Instant::now(), cpu: self.cpu_seconds()? })
    }

    /// Waits until every mirror partition has caught up with its source and the metrics report this.
    pub fn wait_flowing(&mut self, step: Step) -> Result<RecoveryResult> {
        let Step { what, begun, cpu: before } = step;
        let wanted = self.source.ends()?;
        let flowing = loop {
            let there = self.destination.refresh_leaders(&self.topics)?;
            let found = if there { self.destination.ends()? } else { Default::default() };
            let behind = wanted.iter().filter(|(key, end)| found.get(*key).is_none_or(|found| found < *end));
            let behind = behind.count();
            if behind == 0 {
                ensure!(found == wanted, "{what}: a mirror is longer than its source");
                break begun.elapsed();
            }
            if begun.elapsed() > FLOW_LIMIT {
                bail!("{what}: {behind} of {} partitions don't flow after {FLOW_LIMIT:?}", wanted.len());
            }
            std::thread::sleep(FLOW_POLL);
        };
        let cpu = self.cpu_seconds()?;
        while self.healthy_partition_count()? < wanted.len() {
            if begun.elapsed() > FLOW_LIMIT {
                bail!(
                    "{what}: only {} partitions are shown as RUNNING without lag",
                    self.healthy_partition_count()?
                );
            }
            std::thread::sleep(METRICS_POLL);
        }
        let recovery = RecoveryResult {
            what,
            flowing_seconds: flowing.as_secs_f64(),
            shown_seconds: begun.elapsed().as_secs_f64(),
            cpu_seconds: since(&before, &cpu),
            memory_bytes: self.memory_bytes()?,
        };
        eprintln!("{recovery:.1?}");
        Ok(recovery)
    }

    /// Returns the number of RUNNING partitions or of partitions without lag in the metrics, whichever is smaller.
    fn healthy_partition_count(&self) -> Result<usize> {
        let (mut running, mut without_lag) = (0, 0);
        for node in self.fleet.running() {
            let text = node.get_text("/metrics")?;
            let samples = |name: &'static str| {
                text.lines().filter_map(move |line| {
                    let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
                    Some((labels, value.parse::<f64>().ok()?))
                })
            };
            let of_running = samples("lockstep_mirror_partition_count{")
                .filter(|(labels, _)| labels.contains("state=\"RUNNING\""));
            running += of_running.map(|(_, count)| count as usize).sum::<usize>();
            without_lag += samples("lockstep_mirror_lag_records{").filter(|(_, lag)| *lag == 0.0).count();
        }
        Ok(running.min(without_lag))
    }

    /// Resident memory of all nodes.
    pub fn memory_bytes(&self) -> Result<u64> {
        self.pids()?.into_iter().map(proc::memory_bytes).sum()
    }

    fn pids(&self) -> Result<Vec<u32>> {
        self.fleet.running().map(Node::pid).collect()
    }

    fn cpu_seconds(&self) -> Result<CpuByProcess> {
        let of = |pids: Vec<u32>| {
            let used = pids.into_iter().map(|pid| Ok((pid, proc::cpu(pid)?.seconds())));
            used.collect::<Result<BTreeMap<u32, f64>>>()
        };
        Ok([of(self.pids()?)?, of(vec![self.source.pid()])?, of(vec![self.destination.pid()])?])
    }

    /// Returns the process id of the running node that has used the most CPU time.
    pub fn busiest_pid(&self) -> Result<u32> {
        let [nodes, ..] = self.cpu_seconds()?;
        let busiest = nodes.into_iter().max_by(|one, two| one.1.total_cmp(&two.1));
        Ok(busiest.context("no node runs")?.0)
    }

    /// Times typical operator requests. They go to a Raft follower, which must fetch the most from other nodes.
    pub fn time_api_requests(&self) -> Result<Vec<ApiTiming>> {
        let follower = self.fleet.follower()?;
        let node = self.fleet.running().find(|node| node.name() == follower).context("no follower runs")?;
        let topic = self.topics.first().context("no topic")?.0.as_str();
        let mirrors = format!("/kafka/v3/clusters/{DESTINATION}/links/{LINK}/mirrors");
        let requests = [
            ("every mirror with all its partitions", mirrors.clone()),
            ("one mirror", format!("{mirrors}/{topic}")),
            ("the nodes", "/lockstep/v1/nodes".to_owned()),
            ("metrics", "/metrics".to_owned()),
        ];
        let time_request = |(what, path): (&str, String)| {
            let begun = Instant::now();
            let bytes = node.get_text(&path)?.len();
            let timing = ApiTiming { what: what.to_owned(), seconds: begun.elapsed().as_secs_f64(), bytes };
            eprintln!("{timing:.3?}");
            Ok(timing)
        };
        requests.into_iter().map(time_request).collect()
    }

    pub fn measure_idle(&self, duration: Duration) -> Result<IdleUsage> {
        eprintln!("at rest for {duration:?} …");
        self.fleet.wait_settled(NODES)?;
        let (begun, cpu, before) = (Instant::now(), self.cpu_seconds()?, self.counts()?);
        std::thread::sleep(duration);
        let (cpu_after, seconds) = (self.cpu_seconds()?, begun.elapsed().as_secs_f64());
        let after = self.counts()?;
        let rest = IdleUsage {
            raft_entries_per_minute: (after.0 - before.0) * 60.0 / seconds,
            peer_bytes_per_second: (after.1 - before.1) / seconds,
            cpu_percent: since(&cpu, &cpu_after)[0] * 100.0 / seconds,
        };
        eprintln!("{rest:.1?}");
        Ok(rest)
    }

    /// Returns the highest Raft commit index and the bytes that the nodes have sent to each other.
    fn counts(&self) -> Result<(f64, f64)> {
        let (mut entries, mut bytes) = (0.0f64, 0.0);
        for node in self.fleet.running() {
            let text = node.get_text("/metrics")?;
            for line in text.lines() {
                let value = || line.rsplit_once(' ').and_then(|(_, value)| value.parse::<f64>().ok());
                if line.starts_with("lockstep_raft_commit_index{") {
                    entries = entries.max(value().context("a metric without a value")?);
                } else if line.starts_with("lockstep_peer_bytes_total{") && line.contains("\"out\"") {
                    bytes += value().context("a metric without a value")?;
                }
            }
        }
        Ok((entries, bytes))
    }

    /// Compares every record of both clusters, and returns the number of partitions compared.
    pub fn compare(&mut self) -> Result<usize> {
        let (source, destination) = (self.source.contents()?, self.destination.contents()?);
        ensure!(source.len() == destination.len(), "{} and {}", source.len(), destination.len());
        for (key, records) in &source {
            ensure!(destination.get(key) == Some(records), "{key:?} differs between the clusters");
            ensure!(!records.is_empty(), "{key:?} holds nothing");
        }
        Ok(source.len())
    }

    pub fn log_tails(&self) -> String {
        let logs = self.fleet.names().into_iter().map(|name| self.directory.join(name).join("node.log"));
        logs.map(|log| log_tail(&log)).collect::<Vec<_>>().join("\n")
    }
}

/// Returns the CPU time that running processes have used since `before`. A new process counts in full.
fn since(before: &CpuByProcess, after: &CpuByProcess) -> CpuSeconds {
    [0, 1, 2].map(|of| {
        let used = |(pid, seconds): (&u32, &f64)| seconds - before[of].get(pid).copied().unwrap_or_default();
        after[of].iter().map(used).sum()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_process_does_not_reduce_cpu_time() {
        let before = [BTreeMap::from([(1, 5.0), (2, 7.0)]), BTreeMap::new(), BTreeMap::from([(9, 1.0)])];
        let after = [BTreeMap::from([(2, 8.0), (3, 2.0)]), BTreeMap::new(), BTreeMap::from([(9, 1.5)])];
        assert_eq!(since(&before, &after), [3.0, 0.0, 0.5]);
    }
}
