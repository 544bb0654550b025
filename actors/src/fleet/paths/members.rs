//! Tracks the probes of the other members, and the reports in their responses. This module does no I/O.
//!
//! A probe asks for the reports of the members that its sender does not reach, so news travels around a failed path.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::NodeId;
use data_path::status::paths::{PathMap, PathReport};

use crate::fleet::heartbeat::AgedReport;

/// The interval between two probes of a member. It is halved while any probe fails, because reports then take several hops.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// This time allows for a new connection between continents.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A path has failed when its probes have failed for this long. If the member has stopped, a probe of every other node
/// has failed by then, so no node appears to have a better path.
const SILENT_AFTER: Duration = PROBE_INTERVAL.saturating_add(PROBE_TIMEOUT);
/// A report lasts until its node is missed and its next report has passed through three others.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// Within this time, every node has probed a member that has returned, and has reported that.
const RUNNING_AFTER: Duration = Duration::from_secs(6);

#[derive(Default)]
struct Probes {
    sent_at: Option<Duration>,
    is_in_flight: bool,
    responds: bool,
    /// The start of the first of the probes that have failed in a row, and their number.
    failures: Option<(Duration, u32)>,
    connected_since: Option<Duration>,
}

impl Probes {
    /// One failure proves nothing, because this process may have been suspended.
    fn is_silent(&self, now: Duration) -> bool {
        self.failures.is_some_and(|(since, count)| count > 1 && now >= since + SILENT_AFTER)
    }
}

pub struct MemberProbes {
    me: NodeId,
    others: BTreeMap<NodeId, Probes>,
    /// Each node's newest report, with the time at which it expires.
    reports: BTreeMap<NodeId, (Duration, PathReport)>,
}

impl MemberProbes {
    pub fn new(me: NodeId) -> Self {
        Self { me, others: BTreeMap::new(), reports: BTreeMap::new() }
    }

    /// Follows the members, completes this node's report, and returns all that the node knows.
    pub fn update(&mut self, now: Duration, members: BTreeSet<NodeId>, own: PathReport) -> PathMap {
        self.others.retain(|node, _| members.contains(node));
        for node in members.iter().filter(|node| **node != self.me) {
            self.others.entry(*node).or_default();
        }
        let (responding, silent) =
            (self.those(|probes| probes.responds), self.those(|probes| probes.is_silent(now)));
        self.reports.insert(self.me, (now + REPORT_AGE_MAX, PathReport { responding, silent, ..own }));
        self.reports.retain(|node, (expires_at, _)| members.contains(node) && now < *expires_at);
        let connected = self.connected();
        for (node, probes) in &mut self.others {
            probes.connected_since = connected.contains(node).then(|| probes.connected_since.unwrap_or(now));
        }
        let mut running =
            self.those(|probes| probes.connected_since.is_some_and(|since| now >= since + RUNNING_AFTER));
        running.insert(self.me);
        PathMap {
            reports: self.reports.iter().map(|(node, (_, report))| (*node, report.clone())).collect(),
            running,
        }
    }

    /// Returns the members to probe now. Each needs a call of [`Self::record`].
    pub fn start_due(&mut self, now: Duration) -> BTreeSet<NodeId> {
        let is_whole = self.reports.values().all(|(_, report)| report.responding.len() >= self.others.len());
        let interval = if is_whole { PROBE_INTERVAL } else { PROBE_INTERVAL / 2 };
        // The margin keeps a tick that comes a moment early from delaying the probe by another tick.
        let due = self.those(|probes| {
            !probes.is_in_flight && probes.sent_at.is_none_or(|at| now >= at + interval * 9 / 10)
        });
        for (_, probes) in self.others.iter_mut().filter(|(node, _)| due.contains(node)) {
            probes.sent_at = Some(now);
            probes.is_in_flight = true;
        }
        due
    }

    /// Returns the members whose reports must come through others.
    pub fn wanted(&self) -> BTreeSet<NodeId> {
        self.those(|probes| !probes.responds)
    }

    /// Records the end of a probe. `reports` is `None` if the member did not respond.
    pub fn record(&mut self, now: Duration, node: NodeId, reports: Option<Vec<AgedReport>>) {
        let Some(probes) = self.others.get_mut(&node) else { return };
        let sent_at = probes.sent_at.unwrap_or(now);
        let (since, count) = probes.failures.unwrap_or((sent_at, 0));
        probes.is_in_flight = false;
        probes.responds = reports.is_some();
        probes.failures = reports.is_none().then_some((since, count.saturating_add(1)));
        for AgedReport { node, age_ms, report } in reports.into_iter().flatten() {
            // The age counts from the request, so a report that two nodes pass back and forth still expires.
            let expires_at = sent_at + REPORT_AGE_MAX.saturating_sub(Duration::from_millis(age_ms));
            if self.others.contains_key(&node)
                && self.reports.get(&node).is_none_or(|(known, _)| *known < expires_at)
            {
                self.reports.insert(node, (expires_at, report));
            }
        }
    }

    /// Returns this node's report, and those of `wanted` that it has.
    pub fn share(&self, now: Duration, wanted: &BTreeSet<NodeId>) -> Vec<AgedReport> {
        let shared = self.reports.iter().filter(|(node, _)| **node == self.me || wanted.contains(node));
        let aged = shared.map(|(node, (expires_at, report))| {
            let age = (now + REPORT_AGE_MAX).saturating_sub(*expires_at);
            AgedReport { node: *node, age_ms: age.as_millis() as u64, report: report.clone() }
        });
        aged.collect()
    }

    fn connected(&self) -> BTreeSet<NodeId> {
        let (mut found, mut next) = (BTreeSet::new(), vec![self.me]);
        while let Some(node) = next.pop() {
            if found.insert(node) {
                next.extend(self.reports.get(&node).into_iter().flat_map(|(_, report)| &report.responding));
            }
        }
        found
    }

    fn those(&self, is_selected: impl Fn(&Probes) -> bool) -> BTreeSet<NodeId> {
        self.others.iter().filter(|(_, probes)| is_selected(probes)).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

    /// Returns the map of node 0 at each second. `fails` gets the second and the two ends in ascending order.
    fn play(seconds: u64, fails: impl Fn(u64, [u64; 2]) -> bool) -> Vec<PathMap> {
        let mut all = NODES.map(MemberProbes::new);
        let second = |second| {
            let now = Duration::from_secs(second);
            let [map, ..] = all.each_mut().map(|node| node.update(now, NODES.into(), PathReport::default()));
            for from in 0..3 {
                for to in all[from as usize].start_due(now) {
                    let response = all[to.0 as usize].share(now, &all[from as usize].wanted());
                    let works = !fails(second, [to.0.min(from), to.0.max(from)]);
                    all[from as usize].record(now, to, works.then_some(response));
                }
            }
            map
        };
        (0..seconds).map(second).collect()
    }

    #[test]
    fn a_report_travels_around_a_failed_path() {
        let maps = play(40, |second, ends| second >= 10 && ends == [0, 2]);
        assert_eq!(maps[13].failed_between_running(), [].into());
        assert_eq!(maps[16].failed_between_running(), [(NODES[0], NODES[2])].into());
        assert_eq!(maps[39].reports[&NODES[2]].silent, [NODES[0]].into());
    }

    #[test]
    fn a_node_that_stops_and_returns_is_no_failed_path() {
        let maps = play(50, |second, [one, other]| other == 2 && (10..32 - 2 * one).contains(&second));
        assert!(maps.iter().all(|map| map.failed_between_running().is_empty()));
        assert!(maps[25].has_failed(NODES[1], NODES[2]) && !maps[25].reports.contains_key(&NODES[2]));
        assert_eq!(maps[49].running, NODES.into());
    }
}
