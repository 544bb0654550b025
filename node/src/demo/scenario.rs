//! The demo's scenario, as a state machine without I/O. It takes the elapsed time, the mirror's status and
//! node losses, and returns the next events.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use api_model::LagRow;
use api_model::states::PartitionState;

use super::TOPIC;
use super::operator::Mirror;

/// How long the fleet keeps running without the lost node after it has recovered.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The lost node is restarted after this time even without a recovery, because a second loss may have left
/// the fleet without a majority.
const DOWNTIME_MAX: Duration = Duration::from_secs(20);
/// How long the scenario may run beyond the requested duration. After that, the final verification decides
/// whether records are missing.
const OVERRUN_MAX: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The caller must kill a node now, and report which one with `lost`.
    Kill,
    Moved {
        partition: u32,
        from: String,
        to: String,
    },
    /// All partitions run on other nodes, and all records produced before the loss are verified. `after` is
    /// the time since the loss.
    Recovered {
        after: Duration,
    },
    Restart {
        node: String,
    },
    /// The restarted node owns `partitions` partitions again, and all partitions are running.
    Returned {
        node: String,
        partitions: usize,
    },
    /// The scenario did not finish in time.
    TimedOut,
    End,
}

/// The input of one step of the scenario.
#[derive(Debug, Clone, Copy)]
pub struct ScenarioInput<'a> {
    pub elapsed: Duration,
    pub mirror: &'a Mirror,
    /// The number of verified records in each partition.
    pub verified: &'a [i64],
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Running,
    Lost { node: String, at: Duration, produced: Vec<i64> },
    Recovered { node: String, since: Duration },
    Restarted { node: String },
    Finished,
}

#[derive(Debug)]
pub struct DemoScenario {
    duration: Duration,
    phase: Phase,
    owners: BTreeMap<u32, String>,
}

impl DemoScenario {
    pub fn new(lasts: Duration) -> Self {
        Self { duration: lasts, phase: Phase::Running, owners: BTreeMap::new() }
    }

    /// Records that a node was killed or has exited. `produced` holds the end offsets at that time. If a node
    /// is lost before the planned kill, the demo kills no other node.
    pub fn lost(&mut self, node: &str, at: Duration, produced: Vec<i64>) {
        if self.phase == Phase::Running {
            self.phase = Phase::Lost { node: node.to_owned(), at, produced };
        }
    }

    pub fn next(&mut self, input: ScenarioInput<'_>) -> Vec<Event> {
        let mut events = self.moves(input.mirror);
        let next = match &self.phase {
            Phase::Running => {
                events.extend((input.elapsed >= self.duration / 3).then_some(Event::Kill));
                None
            }
            Phase::Lost { node, at, produced } => {
                let arrived = produced.iter().zip(input.verified).all(|(end, verified)| verified >= end);
                if arrived && all_running(input.mirror, |owner| owner != node) {
                    events.push(Event::Recovered { after: input.elapsed.saturating_sub(*at) });
                    Some(Phase::Recovered { node: node.clone(), since: input.elapsed })
                } else if input.elapsed >= *at + DOWNTIME_MAX {
                    events.push(Event::Restart { node: node.clone() });
                    Some(Phase::Restarted { node: node.clone() })
                } else {
                    None
                }
            }
            Phase::Recovered { node, since } if input.elapsed >= *since + RESTART_DELAY => {
                events.push(Event::Restart { node: node.clone() });
                Some(Phase::Restarted { node: node.clone() })
            }
            Phase::Restarted { node } => {
                let partitions = rows(input.mirror).filter(|row| row.node.as_ref() == Some(node)).count();
                let back = partitions > 0 && all_running(input.mirror, |_| true);
                events.extend(back.then(|| Event::Returned { node: node.clone(), partitions }));
                back.then_some(Phase::Finished)
            }
            Phase::Recovered { .. } | Phase::Finished => None,
        };
        self.phase = next.unwrap_or_else(|| self.phase.clone());
        events.extend(self.end(input.elapsed));
        events
    }

    fn end(&self, elapsed: Duration) -> Vec<Event> {
        match self.phase {
            Phase::Finished if elapsed >= self.duration => vec![Event::End],
            _ if elapsed >= self.duration + OVERRUN_MAX => vec![Event::TimedOut, Event::End],
            _ => Vec::new(),
        }
    }

    fn moves(&mut self, mirror: &Mirror) -> Vec<Event> {
        let mut moves = Vec::new();
        for row in rows(mirror) {
            let Some(to) = &row.node else { continue };
            if let Some(from) = self.owners.insert(row.partition, to.clone()).filter(|from| from != to) {
                moves.push(Event::Moved { partition: row.partition, from, to: to.clone() });
            }
        }
        moves
    }
}

fn rows(mirror: &Mirror) -> impl Iterator<Item = &LagRow> {
    mirror.iter().flat_map(|mirror| &mirror.mirror_lags)
}

/// Returns true if every partition is running, has a known lag, and has an owner that `at` accepts.
fn all_running(mirror: &Mirror, at: impl Fn(&String) -> bool) -> bool {
    let runs = |row: &LagRow| {
        row.state == PartitionState::Running && row.lag.is_some() && row.node.as_ref().is_some_and(&at)
    };
    rows(mirror).next().is_some() && rows(mirror).all(runs)
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Kill => write!(f, "killing the Raft leader (SIGKILL)"),
            Event::Moved { partition, from, to } => {
                write!(f, "{TOPIC}-{partition} moved from {from} to {to}")
            }
            Event::Recovered { after } => {
                write!(f, "all partitions recovered after {:.1} s", after.as_secs_f64())
            }
            Event::Restart { node } => write!(f, "{node} was restarted"),
            Event::Returned { node, partitions } => write!(f, "{node} owns {partitions} partitions again"),
            Event::TimedOut => write!(f, "the fleet did not recover in time; verifying anyway"),
            Event::End => write!(f, "load stopped; verifying the remaining records"),
        }
    }
}

#[cfg(test)]
mod tests {
    use api_model::MirrorRow;

    use super::*;

    /// Returns a mirror whose partitions run on these nodes. `-` marks a partition that is not running.
    fn mirror(owners: &[&str]) -> Mirror {
        let rows = (0..).zip(owners).map(|(partition, owner): (u32, _)| {
            let state = if *owner == "-" { "UNKNOWN" } else { "RUNNING" };
            serde_json::json!({
                "partition": partition, "lag": 0, "node": owner, "state": state, "health": "OK", "unclean": false,
            })
        });
        let row: MirrorRow = serde_json::from_value(serde_json::json!({
            "link_name": "l", "destination_cluster": "west", "mirror_topic_name": TOPIC,
            "source_topic_name": TOPIC, "num_partitions": owners.len(), "mirror_lags": rows.collect::<Vec<_>>(),
            "mirror_status": "ACTIVE", "mirror_topic_error": "NO_ERROR", "state_time_ms": 0,
            "mirror_state_transition_errors": [],
            "health": "OK", "gap_fill": "control", "uncleaned_fillers": [], "follower_fillers": [],
            "deleted_early": [], "keyless_records_skipped": [], "weaker_guarantees": [],
            "protection": {"level": "PROTECTED", "summary": "", "loss": api_model::Loss::NONE, "risks": []},
        }))
        .unwrap();
        Some(row)
    }

    fn step(scenario: &mut DemoScenario, seconds: u64, owners: &[&str], verified: &[i64]) -> Vec<String> {
        let mirror = mirror(owners);
        let input = ScenarioInput { elapsed: Duration::from_secs(seconds), mirror: &mirror, verified };
        scenario.next(input).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn recovery_needs_new_owners_and_all_earlier_records() {
        let scenario = &mut DemoScenario::new(Duration::from_secs(30));
        assert!(step(scenario, 9, &["a", "b"], &[5, 5]).is_empty());
        assert_eq!(step(scenario, 10, &["a", "b"], &[5, 5]), ["killing the Raft leader (SIGKILL)"]);
        scenario.lost("a", Duration::from_secs(10), vec![7, 7]);
        assert!(step(scenario, 11, &["a", "b"], &[7, 7]).is_empty(), "the lost node still owns a partition");
        assert_eq!(step(scenario, 12, &["c", "b"], &[6, 9]), ["orders-0 moved from a to c"]);
        assert_eq!(step(scenario, 13, &["c", "b"], &[7, 9]), ["all partitions recovered after 3.0 s"]);
        assert!(step(scenario, 14, &["c", "b"], &[9, 9]).is_empty());
        assert_eq!(step(scenario, 15, &["c", "b"], &[9, 9]), ["a was restarted"]);
        assert!(step(scenario, 16, &["c", "b"], &[9, 9]).is_empty());
        let back = ["orders-1 moved from b to a", "a owns 1 partitions again"];
        assert_eq!(step(scenario, 17, &["c", "a"], &[9, 9]), back);
        assert!(step(scenario, 29, &["c", "a"], &[9, 9]).is_empty());
        assert_eq!(
            step(scenario, 30, &["c", "a"], &[9, 9]),
            ["load stopped; verifying the remaining records"]
        );
    }

    #[test]
    fn node_lost_early_replaces_the_kill_and_restarts_without_recovery() {
        let scenario = &mut DemoScenario::new(Duration::from_secs(30));
        step(scenario, 1, &["a", "b"], &[5, 5]);
        scenario.lost("b", Duration::from_secs(2), vec![5, 5]);
        scenario.lost("a", Duration::from_secs(3), vec![5, 5]);
        assert!(step(scenario, 21, &["-", "-"], &[5, 5]).iter().all(|line| line.contains("moved")));
        assert_eq!(step(scenario, 22, &["-", "-"], &[5, 5]), ["b was restarted"]);
        assert!(step(scenario, 69, &["-", "-"], &[5, 5]).is_empty());
        let late = [
            "the fleet did not recover in time; verifying anyway",
            "load stopped; verifying the remaining records",
        ];
        assert_eq!(step(scenario, 70, &["-", "-"], &[5, 5]), late);
    }
}
