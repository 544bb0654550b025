//! The rows that time an operator's commands: a cut-over, and the round trip of a large cluster.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::support::process::log_tail;

use super::testbed::RegionTestbed;
use super::workload::Workload;
use super::{RegionBench, STEP_LIMIT};

const FEW_TOPICS: u32 = 10;
/// This is the resolution of a cut-over's times.
const ACL_POLL: Duration = Duration::from_millis(100);
const CUT_OVER: [&str; 4] = ["link", "promote", "east-west", "--block-writes"];
const RETURN: [&str; 5] = ["link", "promote", "east-west-back", "--block-writes", "--reverse"];
const DRY_RUN_PAUSE: Duration = Duration::from_secs(5);
const DRY_RUNS_LIMIT: Duration = Duration::from_secs(60);
const WAIT: [&str; 2] = ["--yes", "--wait=10min"];
/// Polls make the counts of two runs differ by some percent.
const GROWTH_MAX: f64 = 1.1;

struct BrokerLoad {
    idle_requests_per_minute: f64,
    operation_requests: f64,
    connections: f64,
}

impl RegionBench<'_> {
    pub(super) fn cut_over(&mut self) -> Result<()> {
        let topics = self.arguments.cut_over_topics;
        let few = self.blocked_seconds(FEW_TOPICS, 12.0)?;
        let many = self.blocked_seconds(topics, 15.0)?;
        self.add("Cut-over: blocked for longer than with 10 topics (s)", topics, many - few, Some(3.0));
        Ok(())
    }

    fn blocked_seconds(&mut self, topics: u32, goal: f64) -> Result<f64> {
        self.on_testbed(Workload::cut_over(topics), |bench, testbed| {
            testbed.fill_source()?;
            testbed.protect(false)?;
            let mut command = testbed.spawn_cli(&[&CUT_OVER[..], &WAIT].concat())?;
            let begun = Instant::now();
            let mut returned_at = None;
            let mut time_of = |holds: &dyn Fn() -> Result<bool>| loop {
                if let Some(status) = command.exited()? {
                    ensure!(status.success(), "the promotion has failed: {}", log_tail(command.log()));
                    returned_at.get_or_insert_with(Instant::now);
                }
                if holds()? {
                    return Ok(Instant::now());
                }
                ensure!(begun.elapsed() < STEP_LIMIT, "the topics are not writable after {STEP_LIMIT:?}");
                sleep(ACL_POLL);
            };
            let blocked_at = time_of(&|| Ok(testbed.source.blocked_topics()? > 0))?;
            let writable_at = time_of(&|| Ok(testbed.destination.writable_topics()? == topics as usize))?;
            ensure!(
                command.wait(STEP_LIMIT)?.success(),
                "the promotion has failed: {}",
                log_tail(command.log())
            );
            let rest = returned_at.unwrap_or_else(Instant::now).saturating_duration_since(writable_at);
            let blocked = (writable_at - blocked_at).as_secs_f64();
            bench.add(
                "Cut-over: checks before the block (s)",
                topics,
                (blocked_at - begun).as_secs_f64(),
                None,
            );
            bench.add("Cut-over: producers blocked (s)", topics, blocked, Some(goal));
            bench.add(
                "Cut-over: from then until the command returns (s)",
                topics,
                rest.as_secs_f64(),
                Some(2.0),
            );
            Ok(blocked)
        })
    }

    pub(super) fn round_trip(&mut self) -> Result<()> {
        let topics = self.arguments.round_trip_topics;
        let three = self.on_testbed(Workload::large(topics, 3), Self::one_round_trip)?;
        let six = self.on_testbed(Workload::large(topics, 6), Self::one_round_trip)?;
        for (what, growth) in [
            ("idle requests", six.idle_requests_per_minute / three.idle_requests_per_minute),
            ("the operations' requests", six.operation_requests / three.operation_requests),
            ("connections", six.connections / three.connections),
        ] {
            self.add(
                &format!("Round trip: {what} of 6 nodes as a multiple of 3"),
                topics,
                growth,
                Some(GROWTH_MAX),
            );
        }
        Ok(())
    }

    fn one_round_trip(&mut self, testbed: &mut RegionTestbed) -> Result<BrokerLoad> {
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
        add("return of the clients (s)", operate(&RETURN)?);
        testbed.source.append(&testbed.topics)?;
        testbed.destination.wait_for_copy_of(&testbed.source, &testbed.topics)?;
        let operation_requests = requests()? - after_rest - dry_run_requests;
        add("requests from the failover on", operation_requests);
        add("peak memory of a node (MB)", testbed.peak_megabytes()?);
        add("Raft elections", testbed.raft_term()? - term);
        Ok(BrokerLoad { idle_requests_per_minute, operation_requests, connections })
    }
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
