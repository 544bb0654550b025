//! `lockstep demo`: runs and verifies Lockstep on one machine.
//!
//! The demo starts two in-memory Kafka clusters and three nodes as child processes. It mirrors a topic under
//! load, and kills and restarts one node. A client that shares no code with the product reads both clusters
//! and compares them record by record. Finally, the demo promotes the mirror, or fails it over and back.
//!
//! None of this code runs in a node.

mod child;
mod clusters;
mod kafka_client;
mod load;
mod nodes;
mod operator;
mod round_trip;
mod scenario;
mod screen;
mod verifier;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cli::Failure;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use clusters::{BROKERS, Clusters};
use load::Load;
use nodes::Nodes;
use operator::Operator;
use scenario::{DemoScenario, Event, ScenarioInput};
use screen::Screen;
use verifier::Verifier;

/// The topic that the demo mirrors.
const TOPIC: &str = "orders";
/// Two partitions per node. After one node is lost, the other two own three each. That is uneven enough for
/// the restarted node to get partitions back.
const PARTITIONS: i32 = 6;
const NODES: u16 = 3;
/// Each node needs two ports, for its API and for its peers. Each broker needs one.
const PORTS: u16 = 2 * NODES + 2 * BROKERS;
const OTHER_PORTS: &str = "choose other ports with --port N (the demo uses twelve ports starting at N), or omit --port to use \
     any free ports";

const FOR_MIN: Duration = Duration::from_secs(5);
const FOR_MAX: Duration = Duration::from_secs(24 * 3600);
/// The highest rate that the clusters, nodes, producers and verifier can sustain together on two cores.
const RECORDS_PER_SECOND_MAX: i64 = 50_000;
/// The refresh interval of the display.
const TICK: Duration = Duration::from_millis(100);
/// The mirror must equal the source within this time after the last record.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The time to keep verifying after the mirror has caught up, in order to detect extra records beyond the
/// source's end.
const SURPLUS_WAIT: Duration = Duration::from_secs(1);
/// The exit code that shells use for a command ended by SIGINT.
const INTERRUPTED: u8 = 130;

#[derive(Debug, Args)]
pub struct DemoCommand {
    /// How long to produce records, such as 30s or 5m. The demo runs longer if the killed node has not
    /// recovered by then
    #[arg(long = "for", default_value = "30s", value_name = "TIME", value_parser = duration)]
    lasts: Duration,
    /// First of twelve consecutive ports: three each for node APIs, node peers, east brokers and west brokers
    /// (default: any free ports)
    #[arg(long, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - PORTS + 1)))]
    port: Option<u16>,
    /// Number of records to produce per second
    #[arg(long, default_value_t = 2_000, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=RECORDS_PER_SECOND_MAX))]
    records_per_second: u32,
    /// End with a disaster instead of a promotion: lose east, fail over, fail back and return to east
    #[arg(long)]
    failover: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; use a duration such as 30s or 5m"))?;
    if (FOR_MIN..=FOR_MAX).contains(&parsed) {
        Ok(parsed)
    } else {
        Err("must be between 5s and 24h".to_owned())
    }
}

impl DemoCommand {
    /// Runs the demo to completion.
    ///
    /// # Errors
    /// Fails if the demo cannot start or the verification fails.
    pub fn run(self) -> Result<ExitCode, Failure> {
        if self.failover {
            round_trip::check_size(self.lasts, self.records_per_second)?;
        }
        let runtime = tokio::runtime::Runtime::new()
            .map_err(|error| Failure::new(format!("cannot start the async runtime: {error}")))?;
        let done = runtime.block_on(self.run_until_interrupted());
        runtime.shutdown_timeout(Duration::from_secs(1));
        done
    }

    async fn run_until_interrupted(self) -> Result<ExitCode, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| Failure::new(format!("cannot install the signal handlers: {error}")))
        };
        let mut interrupts = listen(SignalKind::interrupt())?;
        let mut terminations = listen(SignalKind::terminate())?;
        // SIGHUP means that the terminal was closed.
        let mut hangups = listen(SignalKind::hangup())?;
        let clusters = Clusters::start(self.port).await?;
        let mut demo = Demo::new(clusters, Nodes::prepare(self.port)?);
        let done = tokio::select! {
            biased;
            _ = interrupts.recv() => None,
            _ = terminations.recv() => None,
            _ = hangups.recv() => None,
            done = demo.run(&self) => Some(done),
        };
        demo.nodes.stop().await;
        match done {
            Some(done) => done,
            None => {
                demo.screen.print_message("interrupted: stopped all nodes and clusters and cleaned up");
                Ok(ExitCode::from(INTERRUPTED))
            }
        }
    }
}

/// The components of a running demo.
struct Demo {
    clusters: Clusters,
    nodes: Nodes,
    operator: Operator,
    screen: Screen,
}

impl Demo {
    fn new(clusters: Clusters, nodes: Nodes) -> Self {
        let operator = Operator::new(nodes.urls());
        Self { clusters, nodes, operator, screen: Screen::new() }
    }

    async fn run(&mut self, command: &DemoCommand) -> Result<ExitCode, Failure> {
        let DemoCommand { lasts, records_per_second, failover, .. } = *command;
        self.screen.print_message(&self.introduction());
        self.nodes.start_all().await?;
        let formed = self.operator.wait_for_voters().await;
        formed.map_err(|failure| failure.hint(self.nodes.keep_logs()))?;
        self.operator.link(&self.clusters, failover).await?;
        let mut tasks = JoinSet::new();
        let load = Self::start_load(&mut tasks, &self.clusters.east.bootstrap, records_per_second);
        let verifier = self.start_verifier(&mut tasks, Verifier::new(PARTITIONS));
        self.watch(lasts, &load, &verifier).await?;
        load.stop();
        let equal = self.catch_up(&load, &verifier).await;
        tasks.abort_all();
        self.screen.finish();
        let verified = match equal {
            Ok(()) if failover => self.round_trip(verifier.records(), records_per_second).await,
            Ok(()) => self.promote(&load.ends()).await.map(|()| verifier.summary(&load.ends())),
            Err(why) => Err(Failure::new(why)),
        };
        let summary = verified.map_err(|failure| failure.hint(self.nodes.keep_logs()))?;
        self.screen.show(&summary)?;
        Ok(ExitCode::SUCCESS)
    }

    /// Starts a producer for each partition.
    fn start_load(tasks: &mut JoinSet<()>, bootstrap: &str, records_per_second: u32) -> Arc<Load> {
        let load = Arc::new(Load::new(PARTITIONS));
        let rate = f64::from(records_per_second) / f64::from(PARTITIONS);
        for partition in 0..PARTITIONS {
            tasks.spawn(load.clone().run(bootstrap.to_owned(), partition, rate));
        }
        load
    }

    fn start_verifier(&self, tasks: &mut JoinSet<()>, verifier: Verifier) -> Arc<Verifier> {
        let (verifier, Clusters { east, west }) = (Arc::new(verifier), &self.clusters);
        for partition in 0..PARTITIONS {
            tasks.spawn(verifier.clone().run(east.bootstrap.clone(), west.bootstrap.clone(), partition));
        }
        verifier
    }

    /// Promotes the mirror, and checks that its end offsets equal those of the produced records.
    async fn promote(&mut self, ends: &[i64]) -> Result<(), Failure> {
        self.screen.print_message(&format!("\nAll records are in both clusters. Promoting '{TOPIC}'."));
        self.screen.print_message("  waiting until east has been idle for 10 s");
        let stopped = self.operator.promote().await?;
        let found: Vec<Option<i64>> = stopped.mirror_lags.iter().map(|row| row.mirror_end_offset).collect();
        if found != ends.iter().copied().map(Some).collect::<Vec<_>>() {
            return Err(Failure::new(format!(
                "the promoted topic has end offsets {found:?}, but expected {ends:?}"
            )));
        }
        self.screen.print_message(&format!("  STOPPED: '{TOPIC}' in west is an ordinary topic now"));
        Ok(())
    }

    /// Drives the scenario to its end and displays the progress.
    async fn watch(&mut self, lasts: Duration, load: &Load, verifier: &Verifier) -> Result<(), Failure> {
        let mut scenario = DemoScenario::new(lasts);
        let started_at = tokio::time::Instant::now();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mirror = self.operator.get_mirror().await;
            let elapsed = started_at.elapsed();
            if let Some(difference) = verifier.difference() {
                return Err(Failure::new(difference).hint(self.nodes.keep_logs()));
            }
            for node in self.unexpected_exits(elapsed) {
                scenario.lost(&node, elapsed, load.ends());
            }
            let verified = verifier.ends();
            for event in scenario.next(ScenarioInput { elapsed, mirror: &mirror, verified: &verified }) {
                match &event {
                    Event::Kill => {
                        let Some(node) = self.operator.raft_leader().await else { continue };
                        self.nodes.kill(&node);
                        let elapsed = started_at.elapsed();
                        scenario.lost(&node, elapsed, load.ends());
                        self.screen.event(elapsed, &format!("{node}, the Raft leader, was killed (SIGKILL)"));
                        continue;
                    }
                    Event::Restart { node } => self.nodes.start(node)?,
                    _ => {}
                }
                self.screen.event(elapsed, &event.to_string());
                if event == Event::End {
                    return Ok(());
                }
            }
            let nodes = self.nodes.running();
            self.screen.update(elapsed, lasts, nodes, &mirror, load, verifier);
        }
    }

    /// Reports and returns the nodes that exited without being killed by the demo. The demo continues without
    /// them.
    fn unexpected_exits(&mut self, elapsed: Duration) -> Vec<String> {
        let ended = self.nodes.take_exited();
        for (node, status, last_log_line) in &ended {
            self.screen.event(elapsed, &format!("{node} exited unexpectedly: {status}"));
            if status.code().is_some() {
                self.screen.print_message(last_log_line);
            }
        }
        ended.into_iter().map(|(node, _, _)| node).collect()
    }

    /// Waits until every produced record has been mirrored and verified.
    async fn catch_up(&mut self, load: &Load, verifier: &Verifier) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + CATCH_UP_MAX;
        load.wait_until_stopped(deadline).await?;
        load.check_all_produced()?;
        let mut has_waited = false;
        loop {
            if let Some(difference) = verifier.difference() {
                return Err(difference);
            }
            let missing = verifier.missing(&load.ends());
            if missing == 0 && has_waited {
                return Ok(());
            }
            if missing == 0 {
                // Give the verifier time to find extra records in the mirror.
                has_waited = true;
                tokio::time::sleep(SURPLUS_WAIT).await;
                continue;
            }
            if tokio::time::Instant::now() >= deadline {
                let cause = verifier.last_error().map(|why| format!(" ({why})")).unwrap_or_default();
                return Err(format!(
                    "{missing} records could not be verified within {CATCH_UP_MAX:?}{cause}"
                ));
            }
            tokio::time::sleep(TICK).await;
        }
    }

    fn introduction(&self) -> String {
        let urls = self.nodes.urls();
        format!(
            "Three Lockstep nodes mirror topic '{TOPIC}' under live load\nbetween two in-memory Kafka \
             clusters, from east to west.\n\n  east  {}\n  west  {}\n  API   {}\n  log   {}/*.log\n\nWatch \
             it in the web console, which every node serves:\n  open {}/\nRead the mirror with any Kafka client:\n  kcat -b {} -t {TOPIC} -C -o beginning\nInspect it with \
             the CLI:\n  export LOCKSTEP_URL={}\n  lockstep mirror describe {TOPIC} --link east-west\n",
            self.clusters.east.bootstrap.replace(',', "\n        "),
            self.clusters.west.bootstrap.replace(',', "\n        "),
            urls.join("\n        "),
            self.nodes.directory().display(),
            // The demo kills the Raft leader, which is usually the first node.
            urls[urls.len() - 1],
            first(&self.clusters.west.bootstrap),
            // Omit the scheme and the third node, so that the line fits a narrow terminal.
            urls[..2].join(",").replace("http://", ""),
        )
    }
}

fn first(addresses: &str) -> &str {
    addresses.split(',').next().unwrap_or(addresses)
}
