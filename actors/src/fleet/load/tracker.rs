//! Turns lasting verdicts into limits for the planner, and lifts them gradually.
//!
//! A node without work cannot show that it has recovered, so the fleet has to try it. Each setback doubles the wait
//! before the next attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::placement::{MOVE_COOLDOWN, NodeLimit};
use catalog::{Catalog, NodeId, NodeState};

use super::report::{LoadReport, Shortfall, Standing};
use super::verdict::{self, Verdict};

/// A report counts until two more are overdue.
const REPORT_VALID: Duration = Duration::from_secs(7);
/// A verdict must last for this long. A shared cause has then shown in the reports of all nodes.
const CONFIRM_TIME: Duration = Duration::from_secs(6);
/// The responses for a backlog are large, and one can take half of this time.
const BACKLOG_CONFIRM_TIME: Duration = Duration::from_secs(30);
/// The reports show the effect of a move after this time.
const SETTLE_TIME: Duration = Duration::from_secs(12);
/// A slow node keeps work for this percentage of its rate, and catches up with the rest.
const KEPT_PERCENT: u64 = 80;
/// The wait before the return starts at [`MOVE_COOLDOWN`], and doubles up to 16 minutes.
const DOUBLINGS_MAX: u32 = 4;
/// The time between two steps of a return, in which too large a step shows.
const RETURN_STEP_TIME: Duration = Duration::from_secs(20);
/// A step doubles the node's partitions, but adds between a sixteenth and a quarter of its share.
const RETURN_STEPS_MAX: usize = 16;
const RETURN_STEPS_MIN: usize = 4;
/// A node's setbacks are forgotten after this time without a limit. It exceeds the longest wait.
const FORGET_AFTER: Duration = Duration::from_secs(30 * 60);

/// The load and the standing of each node, for one term of a coordinator.
#[derive(Debug, Default)]
pub struct LoadTracker {
    reports: BTreeMap<NodeId, (Duration, LoadReport)>,
    nodes: BTreeMap<NodeId, TrackedNode>,
}

#[derive(Debug, Default)]
struct TrackedNode {
    /// Identifies the node's process. A restart ends a limit, because an operator may have repaired the node.
    starts: u64,
    standing: Standing,
    /// The time for which the node has been at least suspect, less the time for which it has not. Large responses make
    /// rates uneven, so one good report must not erase it.
    suspect_for: Duration,
    slow_for: Duration,
    observed_at: Duration,
    /// The time of the last suspicion, or of the last step of the return.
    calm_since: Duration,
    settles_at: Duration,
    /// The number of partitions in the last probe.
    probed: usize,
}

/// What a decision about one node depends on.
struct Situation<'a> {
    now: Duration,
    catalog: &'a Catalog,
    node: NodeId,
    own: &'a LoadReport,
    others: Vec<&'a LoadReport>,
    /// The number of nodes that accept partitions.
    receivers: usize,
    /// The nodes that could take a probe.
    takers: Vec<&'a LoadReport>,
}

impl LoadTracker {
    /// Records a report, and returns the node's standing. `known` is what the node has last heard from any coordinator.
    pub fn record(
        &mut self,
        now: Duration,
        node: NodeId,
        starts: u64,
        report: LoadReport,
        known: Standing,
    ) -> Standing {
        self.reports.insert(node, (now, report));
        let adopt = || TrackedNode {
            starts,
            standing: known,
            calm_since: now,
            observed_at: now,
            ..TrackedNode::default()
        };
        self.nodes.entry(node).or_insert_with(adopt).standing
    }

    /// Judges every node. Returns true if a limit has changed.
    pub fn update(&mut self, now: Duration, catalog: &Catalog, is_live: impl Fn(NodeId) -> bool) -> bool {
        let before = self.limits();
        self.nodes
            .retain(|id, tracked| catalog.nodes.get(id).is_some_and(|node| node.starts == tracked.starts));
        self.reports.retain(|id, (at, _)| now < *at + REPORT_VALID && self.nodes.contains_key(id));
        let receivers: Vec<_> = catalog
            .nodes
            .iter()
            .filter(|(id, node)| node.state == NodeState::Active && is_live(**id))
            .collect();
        // A node that sends no report is idle.
        let idle = LoadReport::default();
        let reports: BTreeMap<NodeId, &LoadReport> = receivers
            .iter()
            .map(|(id, _)| (**id, self.reports.get(*id).map_or(&idle, |(_, report)| report)))
            .collect();
        for (node, tracked) in &mut self.nodes {
            let Some(own) = reports.get(node) else {
                tracked.observe(now, Verdict::KeepsUp);
                continue;
            };
            let others = || reports.iter().filter(|(id, _)| *id != node);
            tracked.decide(&Situation {
                now,
                catalog,
                node: *node,
                own,
                others: others().map(|(_, report)| *report).collect(),
                receivers: receivers.len(),
                takers: others()
                    .filter(|(id, _)| !before.contains_key(*id))
                    .map(|(_, report)| *report)
                    .collect(),
            });
        }
        self.limits() != before
    }

    pub fn limits(&self) -> BTreeMap<NodeId, NodeLimit> {
        self.nodes.iter().filter_map(|(id, tracked)| Some((*id, tracked.standing.limit?))).collect()
    }

    pub fn behind(&self) -> BTreeSet<NodeId> {
        self.reports.iter().filter(|(_, (_, report))| report.total.is_behind()).map(|(id, _)| *id).collect()
    }

    /// Returns the slow nodes, each with its description.
    pub fn slow(&self) -> BTreeMap<NodeId, String> {
        self.nodes.iter().filter_map(|(id, tracked)| Some((*id, tracked.standing.describe()?))).collect()
    }
}

impl TrackedNode {
    fn decide(&mut self, situation: &Situation<'_>) {
        let now = situation.now;
        let is_known_slow =
            self.standing.shortfall.is_some() && situation.fastest_other() > situation.own.total.copied;
        let is_returning = matches!(self.standing.limit, Some(NodeLimit::Returning { .. }));
        let verdict = match verdict::judge(situation.own, &situation.others, &situation.takers) {
            Verdict::Suspect | Verdict::FastPartition if is_known_slow => Verdict::Slow,
            _ if is_known_slow && is_returning && situation.is_alone_with_slow_start() => Verdict::Slow,
            verdict => verdict,
        };
        self.observe(now, verdict);
        let is_backlog = matches!(verdict, Verdict::SlowAtBacklog | Verdict::SuspectAtBacklog);
        let time = if is_backlog { BACKLOG_CONFIRM_TIME } else { CONFIRM_TIME };
        let is_settled = now >= self.settles_at;
        match verdict {
            Verdict::Slow | Verdict::SlowAtBacklog => {
                if self.slow_for >= time && (is_settled || self.standing.shortfall.is_none()) {
                    self.reduce(situation);
                }
            }
            Verdict::Suspect | Verdict::SuspectAtBacklog => {
                if self.suspect_for >= time && is_settled && !verdict::is_stalled(situation.own) {
                    self.probe(situation);
                }
            }
            Verdict::KeepsUp | Verdict::NoRemedy | Verdict::FastPartition => self.recover(situation),
        }
    }

    fn observe(&mut self, now: Duration, verdict: Verdict) {
        let is_slow = matches!(verdict, Verdict::Slow | Verdict::SlowAtBacklog);
        let is_suspect = is_slow || matches!(verdict, Verdict::Suspect | Verdict::SuspectAtBacklog);
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.observed_at, now));
        let next = |sum: Duration, holds: bool| {
            if holds { BACKLOG_CONFIRM_TIME.min(sum + elapsed) } else { sum.saturating_sub(elapsed) }
        };
        self.slow_for = next(self.slow_for, is_slow);
        self.suspect_for = next(self.suspect_for, is_suspect);
        if is_suspect {
            self.calm_since = now;
        }
    }

    fn reduce(&mut self, situation: &Situation<'_>) {
        let total = situation.own.total;
        let copied_by_other = situation.fastest_other();
        let kept = total.copied / 100 * KEPT_PERCENT;
        let limit = if total.is_falling_behind() {
            NodeLimit::Reduced {
                partitions: part_of(situation.owned(), kept, total.growth),
                bytes_per_second: kept,
            }
        } else {
            // A backlog's demand is whatever the node copies, so a limit in bytes would leave it nothing.
            NodeLimit::Reduced {
                partitions: part_of(situation.owned(), kept, copied_by_other),
                bytes_per_second: u64::MAX,
            }
        };
        self.standing.shortfall = Some(Shortfall { copied: total.copied, copied_by_other });
        self.slow_for = Duration::ZERO;
        self.lower(situation.now, limit);
    }

    /// The first probe is one partition. While they keep up elsewhere, probes double up to the node's surplus.
    fn probe(&mut self, situation: &Situation<'_>) {
        let total = situation.own.total;
        let owned = situation.owned();
        let surplus = owned - part_of(owned, total.copied, total.needed());
        self.probed = (self.probed * 2).min(surplus).min(total.waiting as usize / 2).max(1);
        self.lower(situation.now, NodeLimit::Probing { partitions: owned.saturating_sub(self.probed) });
    }

    fn lower(&mut self, now: Duration, limit: NodeLimit) {
        if matches!(self.standing.limit, None | Some(NodeLimit::Returning { .. })) {
            self.standing.setbacks = self.standing.setbacks.saturating_add(1);
        }
        self.standing.limit = Some(limit);
        self.settles_at = now + SETTLE_TIME;
    }

    fn recover(&mut self, situation: &Situation<'_>) {
        let wait = match self.standing.limit {
            None => FORGET_AFTER,
            Some(NodeLimit::Returning { .. }) => RETURN_STEP_TIME,
            Some(_) => MOVE_COOLDOWN * 2u32.pow(self.standing.setbacks.saturating_sub(1).min(DOUBLINGS_MAX)),
        };
        if situation.now < self.calm_since + wait {
            return;
        }
        self.calm_since = situation.now;
        self.probed = 0;
        let Some(allowed) = self.standing.limit.map(NodeLimit::partitions) else {
            self.standing = Standing::default();
            return;
        };
        let share = situation.share();
        if allowed >= share {
            self.standing.limit = None;
            self.standing.shortfall = None;
        } else {
            let step = allowed.clamp(share.div_ceil(RETURN_STEPS_MAX), share.div_ceil(RETURN_STEPS_MIN));
            self.standing.limit = Some(NodeLimit::Returning { partitions: allowed + step });
        }
    }
}

impl Situation<'_> {
    fn owned(&self) -> usize {
        self.catalog.owned_by(self.node)
    }

    /// Returns the number of partitions that each node would own without limits.
    fn share(&self) -> usize {
        let total: usize = self.catalog.nodes.keys().map(|node| self.catalog.owned_by(*node)).sum();
        total.div_ceil(self.receivers)
    }

    fn is_alone_with_slow_start(&self) -> bool {
        self.own.has_slow_start && !self.others.iter().any(|other| other.has_slow_start)
    }

    fn fastest_other(&self) -> u64 {
        self.others.iter().map(|other| other.total.copied).max().unwrap_or_default()
    }
}

/// Scales `count` down by `part / whole`.
fn part_of(count: usize, part: u64, whole: u64) -> usize {
    (count as f64 * part.min(whole) as f64 / whole.max(1) as f64) as usize
}
