//! The rows that time an operator's commands: a cut-over, and the round trip of a large cluster.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::support::process::log_tail;

use super::cluster::RegionCluster;
use super::testbed::RegionTestbed;
use super::workload::Workload;
use super::{RegionBench, STEP_LIMIT};

/// The round trip of 9,000 topics is compared with one of 1,000.
const SMALL_LINK_DIVISOR: u32 = 9;
const FEW_TOPICS: u32 = 10;
/// This is the resolution of a cut-over's times, for each 1,000 topics.
const ACL_POLL: Duration = Duration::from_millis(100);
const DEFAULT_CUT_OVER: [&str; 3] = ["link", "promote", "east-west"];
const CUT_OVER: [&str; 4] = ["link", "promote", "east-west", "--block-writes"];
const RETURN: [&str; 5] = ["link", "promote", "east-west-back", "--block-writes", "--reverse"];
const DRY_RUN_PAUSE: Duration = Duration::from_secs(5);
const DRY_RUNS_LIMIT: Duration = Duration::from_secs(60);
const WAIT: [&str; 2] = ["--yes", "--wait=10min"];
/// Polls make the counts of two runs differ by some percent.
const GROWTH_MAX: f64 = 1.1;

struct RoundTrip {
    idle_requests_per_minute: f64,
    operation_requests: f64,
    connections: f64,
    blocked_seconds: f64,
    peak_megabytes: f64,
}

/// The parts of a promotion with a write block, in seconds.
struct CutOverTimes {
    checks: f64,
    blocked: f64,
    rest: f64,
    /// The CPU times during the block.
    node_cpu: f64,
    broker_cpu: f64,
}

impl RegionBench<'_> {
    pub(super) fn cut_over(&mut self) -> Result<()> {
        let topics = self.arguments.cut_over_topics;
        let few = self.blocked_first(FEW_TOPICS, 12.0)?;
        let many = self.blocked_first(topics, 15.0)?;
        let growth = many.blocked - few.blocked;
        self.add("Cut-over: blocked for longer than with 10 topics (s)", topics, growth, Some(3.0));
        let default = self.one_cut_over(topics, &DEFAULT_CUT_OVER)?;
        let excess = (default.checks + default.blocked) - (many.checks + many.blocked);
        self.add("Cut-over: the default takes longer than --block-writes (s)", topics, excess, Some(2.0));
        Ok(())
    }

    fn blocked_first(&mut self, topics: u32, goal: f64) -> Result<CutOverTimes> {
        let times = self.one_cut_over(topics, &CUT_OVER)?;
        self.add("Cut-over: checks before the block (s)", topics, times.checks, None);
        self.add("Cut-over: producers blocked (s)", topics, times.blocked, Some(goal));
        self.add("Cut-over: from then until the command returns (s)", topics, times.rest, Some(2.0));
        Ok(times)
    }

    fn one_cut_over(&mut self, topics: u32, arguments: &[&str]) -> Result<CutOverTimes> {
        self.on_testbed(Workload::cut_over(topics), |_, testbed| {
            testbed.fill_source()?;
            testbed.protect(false)?;
            let is_writable = || Ok(testbed.destination.writable_topics()? == topics as usize);
            time_cut_over(testbed, arguments, &testbed.source, &is_writable)
        })
    }

    pub(super) fn round_trip(&mut self) -> Result<()> {
        let topics = self.arguments.round_trip_topics;
        let three = self.on_testbed(Workload::large(topics, 3), Self::one_round_trip)?;
        let few = self.on_testbed(Workload::large(topics / SMALL_LINK_DIVISOR, 3), Self::one_round_trip)?;
        let growth = three.blocked_seconds / few.blocked_seconds;
        self.add("Round trip: the block as a multiple of that for a ninth", topics, growth, Some(3.0));
        let six = self.on_testbed(Workload::large(topics, 6), Self::one_round_trip)?;
        for (what, growth, goal) in [
            ("the block", six.blocked_seconds / three.blocked_seconds, Some(1.25)),
            (
                "idle requests",
                six.idle_requests_per_minute / three.idle_requests_per_minute,
                Some(GROWTH_MAX),
            ),
            ("the operations' requests", six.operation_requests / three.operation_requests, Some(GROWTH_MAX)),
            // Each node needs its own connections for writes and checks. Only those for fetches stay constant.
            ("connections", six.connections / three.connections, None),
        ] {
            self.add(&format!("Round trip: {what} of 6 nodes as a multiple of 3"), topics, growth, goal);
        }
        let peak = three.peak_megabytes.max(six.peak_megabytes);
        self.add("Round trip: peak memory of a node (MB)", topics, peak, Some(600.0));
        Ok(())
    }

    fn one_round_trip(&mut self, testbed: &mut RegionTestbed) -> Result<RoundTrip> {
        let Workload { topics, nodes, .. } = testbed.workload;
        let rest = Duration::from_secs(self.arguments.rest);
        let mut add =
            |what: &str, value| self.add(&format!("Round trip, {nodes} nodes: {what}"), topics, value, None);
        let requests = || anyhow::Ok((testbed.source.requests()? + testbed.destination.requests()?) as f64);
        let sockets = || anyhow::Ok((testbed.source.sockets()? + testbed.destination.sockets()?) as f64);
        let operate = |command: &[&str]| testbed.time_cli(&[command, &WAIT].concat());
        let sockets_without_link = sockets()?;
        let term = testbed.raft_term()?;
        testbed.fill_source()?;
        add("from link to all records copied (s)", testbed.protect(false)?[1]);

        let before_rest = requests()?;
        sleep(rest);
        let after_rest = requests()?;
        let idle_requests_per_minute = (after_rest - before_rest) * 60.0 / rest.as_secs_f64();
        let connections = sockets()? - sockets_without_link;
        add("requests in an idle minute", idle_requests_per_minute);
        add("connections to brokers", connections);

        add("failover (s)", operate(&["link", "failover", "east-west"])?);
        ensure!(
            testbed.destination.writable_topics()? == topics as usize,
            "the failover has left topics closed"
        );
        testbed.destination.append(&testbed.topics)?;
        add("failback (s)", operate(&["link", "failback", "east-west"])?);
        testbed.source.wait_for_copy_of(&testbed.destination, &testbed.topics)?;
        // The number of dry runs varies, so their requests are left out.
        let before_dry_runs = requests()?;
        add("until a dry run of the return succeeds (s)", repeat_dry_run(testbed)?);
        let dry_run_requests = requests()? - before_dry_runs;
        // The source has kept its write grants, so only the mirrors' states show when producers may return.
        let is_writable = || Ok(!testbed.has_pending_stop("east", "east-west-back")?);
        let times = time_cut_over(testbed, &RETURN, &testbed.destination, &is_writable)?;
        add("return of the clients (s)", times.checks + times.blocked + times.rest);
        add("of that, checks before the block (s)", times.checks);
        add("of that, producers blocked (s)", times.blocked);
        add("CPU time of the nodes during the block (s)", times.node_cpu);
        add("CPU time of the brokers during the block (s)", times.broker_cpu);
        testbed.source.append(&testbed.topics)?;
        testbed.destination.wait_for_copy_of(&testbed.source, &testbed.topics)?;
        let operation_requests = requests()? - after_rest - dry_run_requests;
        add("requests from the failover on", operation_requests);
        let peak_megabytes = testbed.peak_megabytes()?;
        add("peak memory of a node (MB)", peak_megabytes);
        add("Raft elections", testbed.raft_term()? - term);
        Ok(RoundTrip {
            idle_requests_per_minute,
            operation_requests,
            connections,
            blocked_seconds: times.blocked,
            peak_megabytes,
        })
    }
}

/// Runs a promotion that moves the producers away `from` a cluster.
fn time_cut_over(
    testbed: &RegionTestbed,
    arguments: &[&str],
    from: &RegionCluster,
    is_writable: &dyn Fn() -> Result<bool>,
) -> Result<CutOverTimes> {
    let is_blocked = || Ok(from.blocked_topics()? > 0);
    let mut command = testbed.spawn_cli(&[arguments, &WAIT].concat())?;
    let begun = Instant::now();
    let mut returned_at = None;
    let mut time_of = |holds: &dyn Fn() -> Result<bool>| loop {
        if let Some(status) = command.exited()? {
            ensure!(status.success(), "the promotion has failed: {}", log_tail(command.log()));
            returned_at.get_or_insert_with(Instant::now);
        }
        if holds()? {
            return Ok((Instant::now(), testbed.cpu_seconds()?));
        }
        ensure!(begun.elapsed() < STEP_LIMIT, "the topics are not writable after {STEP_LIMIT:?}");
        sleep(ACL_POLL * testbed.workload.topics.div_ceil(1_000));
    };
    let (blocked_at, cpu_before) = time_of(&is_blocked)?;
    let (writable_at, cpu_after) = time_of(is_writable)?;
    ensure!(command.wait(STEP_LIMIT)?.success(), "the promotion has failed: {}", log_tail(command.log()));
    let [source_cpu, destination_cpu, node_cpu] = [0, 1, 2].map(|of| cpu_after[of] - cpu_before[of]);
    Ok(CutOverTimes {
        checks: (blocked_at - begun).as_secs_f64(),
        blocked: (writable_at - blocked_at).as_secs_f64(),
        rest: returned_at.unwrap_or_else(Instant::now).saturating_duration_since(writable_at).as_secs_f64(),
        node_cpu,
        broker_cpu: source_cpu + destination_cpu,
    })
}

/// Lockstep refuses a write block while a partition's lag is unknown or above a minute, so an operator first repeats the
/// dry run. Returns the seconds until it has succeeded.
fn repeat_dry_run(testbed: &RegionTestbed) -> Result<f64> {
    let begun = Instant::now();
    while let Err(error) = testbed.time_cli(&[&RETURN[..], &["--dry-run"]].concat()) {
        ensure!(begun.elapsed() < DRY_RUNS_LIMIT, "no dry run has succeeded: {error:#}");
        eprintln!("{error:#}");
        sleep(DRY_RUN_PAUSE);
    }
    Ok(begun.elapsed().as_secs_f64())
}
