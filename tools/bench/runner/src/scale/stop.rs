//! Stops a node while every partition receives records, and measures the longest time that a record waits to
//! be mirrored.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::cluster::ClusterProcess;
use super::testbed::ScaleTestbed;

/// The time limit for a restarted node to get its share. A partition that has just moved stays in place for a minute.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(180);
const REBALANCE_POLL: Duration = Duration::from_secs(1);
const ROUND_LIMIT: Duration = Duration::from_secs(60);
/// Each poll of 20,000 log end offsets costs the embedded brokers a few milliseconds.
const ROUND_POLL: Duration = Duration::from_millis(50);
/// More frequent rounds would measure throughput, for which all processes share two cores.
const ROUND_EVERY: Duration = Duration::from_secs(1);
const ROUNDS_BEFORE: usize = 5;

/// The delays around a node's stop. Each partition gets a record every second, or once the previous round is mirrored.
#[derive(Clone, Debug, serde::Serialize)]
pub struct NodeStopResult {
    pub what: String,
    /// The longest time to mirror a round before the stop.
    pub before_seconds: f64,
    /// The longest time to mirror a round between SIGTERM and the node's exit.
    pub longest_seconds: f64,
    pub end_seconds: f64,
}

/// Waits until all nodes own about the same number of partitions.
pub fn wait_until_balanced(testbed: &ScaleTestbed) -> Result<()> {
    let begun = Instant::now();
    loop {
        let members = testbed.fleet.members()?;
        let total: u64 = members.iter().map(|member| member.owned).sum();
        let share = total / members.len().max(1) as u64;
        if members.iter().all(|member| member.moving == 0 && member.owned >= share - share / 20) {
            eprintln!("each node has its share after {:.1?}", begun.elapsed());
            return Ok(());
        }
        ensure!(begun.elapsed() < REBALANCE_TIMEOUT, "not shared after {REBALANCE_TIMEOUT:?}: {members:?}");
        thread::sleep(REBALANCE_POLL);
    }
}

pub fn stop(testbed: &mut ScaleTestbed, name: &str, age: Duration) -> Result<NodeStopResult> {
    let owned = testbed.fleet.member(name)?.owned;
    let what = format!("{name} stopped with {owned} partitions");
    eprintln!("{what} …");
    let ScaleTestbed { source, destination, fleet, .. } = testbed;
    let mut round = || round(source, destination, age);
    let before = (0..ROUNDS_BEFORE).map(|_| round()).collect::<Result<Vec<_>>>()?;
    let (ended, during) = thread::scope(|scope| {
        let ending = scope.spawn(|| {
            let begun = Instant::now();
            fleet.stop(name).map(|()| begun.elapsed())
        });
        let mut during = Vec::new();
        // The last round starts after the node has exited.
        loop {
            let is_over = ending.is_finished();
            during.push(round()?);
            if is_over {
                break;
            }
        }
        let ended = ending.join().ok().context("the thread that stops a node panicked")??;
        anyhow::Ok((ended, during))
    })?;
    eprintln!("rounds before {before:.2?}, during {during:.2?}");
    let longest = |rounds: &[Duration]| rounds.iter().max().map_or(0.0, Duration::as_secs_f64);
    let stopped = NodeStopResult {
        what,
        before_seconds: longest(&before),
        longest_seconds: longest(&during),
        end_seconds: ended.as_secs_f64(),
    };
    eprintln!("{stopped:.2?}");
    Ok(stopped)
}

/// Appends a record to every partition, and returns the time until all are mirrored.
fn round(source: &mut ClusterProcess, destination: &mut ClusterProcess, age: Duration) -> Result<Duration> {
    let begun = Instant::now();
    let end = source.append_everywhere(4, age)?;
    let mut behind = destination.lagging_topics(end, |_| true)?;
    while !behind.is_empty() {
        ensure!(
            begun.elapsed() < ROUND_LIMIT,
            "records of {behind:?} weren't mirrored within {ROUND_LIMIT:?}"
        );
        thread::sleep(ROUND_POLL);
        behind = destination.lagging_topics(end, |topic| behind.contains(topic))?;
    }
    let took = begun.elapsed();
    thread::sleep(ROUND_EVERY.saturating_sub(took));
    Ok(took)
}
