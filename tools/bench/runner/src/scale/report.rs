//! Formats the results of the scale benchmark as Markdown, with the figures as JSON at the end.

use serde::Serialize;

use super::stop::NodeStopResult;
use super::testbed::{ApiTiming, IdleUsage, RecoveryResult};
use crate::goals::{Goal, at_most};
use crate::outcome::Profile;
use crate::report::{goals_table, json, profile_body, table};

const KIB_PER_PARTITION_MAX: f64 = 30.0;
const START_SECONDS_MAX: f64 = 60.0;
const MOVE_SECONDS_MAX: f64 = 30.0;
const STOPPED_SECONDS_MAX: f64 = 1.0;
const ENTRIES_PER_MINUTE_MAX: f64 = 60.0;
const KILOBYTES_PER_SECOND_MAX: f64 = 20.0;

pub struct ScaleEnvironment {
    pub commit: String,
    pub started: String,
    pub minutes: f64,
    pub machine: String,
    pub load: String,
    pub partitions: u32,
    pub old: bool,
    pub rest_seconds: u64,
}

/// A profile with a title that says when it was taken.
pub type TitledProfile = (String, Profile);

#[derive(Default, Serialize)]
pub struct ScaleResults {
    /// The resident memory of all nodes before any mirror existed.
    pub bare_bytes: u64,
    /// The additional memory per partition once all mirrors were running.
    pub bytes_per_partition: Option<f64>,
    /// The additional memory per partition after a restart of all nodes.
    pub bytes_per_partition_restarted: Option<f64>,
    pub rest: Option<IdleUsage>,
    pub start_seconds: Option<f64>,
    pub move_seconds: Option<f64>,
    pub steps: Vec<RecoveryResult>,
    pub stopped: Option<NodeStopResult>,
    pub answers: Vec<ApiTiming>,
    /// The number of partitions whose records were all compared at the end.
    pub compared: usize,
    pub profiles: Vec<TitledProfile>,
}

pub fn goals(figures: &ScaleResults) -> Vec<Goal> {
    let kib = |bytes: Option<f64>| bytes.map(|bytes| bytes / 1024.0);
    let rest = figures.rest.as_ref();
    let memory = [figures.bytes_per_partition, figures.bytes_per_partition_restarted];
    let memory = memory.into_iter().flatten().reduce(f64::max);
    vec![
        at_most("KiB resident a partition, the fleet together".into(), KIB_PER_PARTITION_MAX, kib(memory)),
        at_most(
            "seconds from the start of all nodes to all partitions flowing".into(),
            START_SECONDS_MAX,
            figures.start_seconds,
        ),
        at_most(
            "seconds from SIGKILL of a node to all partitions flowing".into(),
            MOVE_SECONDS_MAX,
            figures.move_seconds,
        ),
        at_most(
            "seconds that a record waited at most while a node was stopped".into(),
            STOPPED_SECONDS_MAX,
            figures.stopped.as_ref().map(|stopped| stopped.longest_seconds),
        ),
        at_most(
            "Raft entries a minute at rest".into(),
            ENTRIES_PER_MINUTE_MAX,
            rest.map(|rest| rest.raft_entries_per_minute),
        ),
        at_most(
            "KB/s between nodes at rest".into(),
            KILOBYTES_PER_SECOND_MAX,
            rest.map(|rest| rest.peer_bytes_per_second / 1e3),
        ),
    ]
}

pub fn markdown(setting: &ScaleEnvironment, figures: &ScaleResults) -> String {
    let ScaleEnvironment { commit, started, minutes, machine, load, partitions, old, rest_seconds } = setting;
    let age = if *old {
        "two days old: nothing but leases and waits guards their mirrors"
    } else {
        "fresh: brokers guard their mirrors"
    };
    let mut text = format!(
        "# {partitions} mirror partitions on three nodes\n\nCommit {commit}, started {started}, {minutes:.1} \
         minutes, {machine}, load average before {load}.\n\nOne link between two embedded clusters of three \
         brokers, each cluster a process, on the same machine as the nodes. A partition flows when its mirror \
         has a record that was appended to its source after the step had begun, or while all nodes were down. \
         Records are {age}. In the end every record of {} partitions was read from both clusters and compared. Rest was watched \
         for {rest_seconds} s.\n\n## Goals\n\n{}\n\n## Steps\n\n{}\n",
        figures.compared,
        goals_table(&goals(figures)),
        steps_table(&figures.steps),
    );
    text += "\nCPU seconds until everything flowed; those of a node that was killed aren't counted.\n";
    if let Some(NodeStopResult { what, before_seconds, longest_seconds, end_seconds }) = &figures.stopped {
        text += &format!(
            "\nThen the lost node came back and got its share, and {what}, within {end_seconds:.1} s. Records came to all \
             partitions, again and again: the last of them was mirrored {longest_seconds:.2} s after it was sent at most, \
             before the stop {before_seconds:.2} s.\n"
        );
    }
    let mib = |bytes: f64| format!("{:.1}", bytes / (1024.0 * 1024.0));
    text += &format!("\nMemory of the three nodes without a mirror: {} MiB.", mib(figures.bare_bytes as f64));
    for (bytes, when) in [
        (figures.bytes_per_partition, "since the mirrors were made"),
        (figures.bytes_per_partition_restarted, "after a restart of all nodes"),
    ] {
        text += &bytes.map_or(String::new(), |b| format!(" A partition adds {:.1} KiB {when}.", b / 1024.0));
    }
    if let Some(rest) = &figures.rest {
        text += &format!(" At rest all nodes together take {:.1} % of a core.", rest.cpu_percent);
    }
    text +=
        &format!("\n\n## Answers of a node that doesn't lead\n\n{}\n", api_timings_table(&figures.answers));
    for (title, profile) in &figures.profiles {
        text += &format!("\n## {title}\n\n{}", profile_body(profile));
    }
    text + &format!("\n```json\n{}\n```\n", json(figures))
}

fn steps_table(steps: &[RecoveryResult]) -> String {
    let head =
        ["step", "flowing s", "shown s", "nodes CPU-s", "source CPU-s", "destination CPU-s", "nodes MiB"];
    let row = |step: &RecoveryResult| {
        let [nodes, source, destination] = step.cpu_seconds.map(|seconds| format!("{seconds:.1}"));
        vec![
            step.what.clone(),
            format!("{:.1}", step.flowing_seconds),
            format!("{:.1}", step.shown_seconds),
            nodes,
            source,
            destination,
            format!("{:.0}", step.memory_bytes as f64 / (1024.0 * 1024.0)),
        ]
    };
    table(&head, steps.iter().map(row))
}

fn api_timings_table(timings: &[ApiTiming]) -> String {
    let row = |timing: &ApiTiming| {
        vec![
            timing.what.clone(),
            format!("{:.0}", timing.seconds * 1e3),
            format!("{:.0}", timing.bytes as f64 / 1e3),
        ]
    };
    table(&["asked for", "ms", "KB"], timings.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::GoalStatus;

    #[test]
    fn the_higher_of_two_memory_samples_counts() {
        let rest =
            IdleUsage { raft_entries_per_minute: 61.0, peer_bytes_per_second: 19_000.0, cpu_percent: 3.0 };
        let figures = ScaleResults {
            bytes_per_partition: Some(10.0 * 1024.0),
            bytes_per_partition_restarted: Some(31.0 * 1024.0),
            rest: Some(rest),
            start_seconds: Some(59.0),
            ..ScaleResults::default()
        };
        let verdicts: Vec<GoalStatus> = goals(&figures).into_iter().map(|goal| goal.verdict).collect();
        let [met, missed] = [GoalStatus::Met, GoalStatus::Missed];
        assert_eq!(verdicts, [missed, met, GoalStatus::Unmeasured, GoalStatus::Unmeasured, missed, met]);
    }
}
