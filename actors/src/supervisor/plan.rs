//! Computes which partitions a link's supervisor must start and stop on this node. This module does
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api_model::text::and_more;
use catalog::{Catalog, Link, MirrorKey, NodeId};

/// The topic name and index of a mirror partition within one link.
pub type LinkPartitionKey = (Arc<str>, u32);

/// Returns the keys that a topic's partitions can have.
pub fn keys_of(topic: &Arc<str>) -> RangeInclusive<LinkPartitionKey> {
    (topic.clone(), 0)..=(topic.clone(), u32::MAX)
}

/// The actions that make the running partitions match the catalog. Stops come before starts. A partition
/// whose assignment epoch has changed is stopped first, and a later plan starts it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkPlan {
    pub stops: Vec<LinkPartitionKey>,
    pub starts: Vec<AssignedPartition>,
    /// The partitions that must be handed over to other nodes and are not running here.
    pub releases: Vec<AssignedPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedPartition {
    pub key: LinkPartitionKey,
    pub assignment_epoch: u64,
    pub unclean: bool,
}

/// The assignment epoch of each running partition. Partitions that are stopping count as running.
pub type RunningEpochs = BTreeMap<LinkPartitionKey, u64>;

/// The partitions of a link that a node owns and must hand over.
pub type LeavingPartitions = BTreeSet<LinkPartitionKey>;

/// Returns the link's partitions that `node` must hand over.
pub fn leaving(catalog: &Catalog, link: &Link, node: NodeId) -> LeavingPartitions {
    let keys = hand_overs(catalog, link).map(|(key, _)| key);
    let owned_here = keys.filter(|key| catalog.owner(key) == Some(node));
    owned_here.map(|key| (key.mirror.topic.clone(), key.partition)).collect()
}

/// Returns true if a partition of the link is being handed over to `node`. The node then starts the link's
/// supervisor in advance.
pub fn receives(catalog: &Catalog, link: &Link, node: NodeId) -> bool {
    hand_overs(catalog, link).any(|(_, to)| *to == node)
}

fn hand_overs<'a>(
    catalog: &'a Catalog,
    link: &'a Link,
) -> impl Iterator<Item = (&'a catalog::PartitionKey, &'a NodeId)> {
    let mirror = MirrorKey { link: link.id.clone(), topic: "".into() };
    let first = catalog::PartitionKey { mirror, partition: 0 };
    catalog.fleet.hand_overs.range(first..).take_while(|(key, _)| key.mirror.link == link.id)
}

/// Compares the catalog's assignments for `node` with the running partitions.
pub fn plan(link: &Link, node: NodeId, running: &RunningEpochs, leaving: &LeavingPartitions) -> LinkPlan {
    let (mut stops, mut starts) = (Vec::new(), Vec::new());
    // Both sequences are sorted by key, so one pass merges them. This runs many times per second while
    // thousands of partitions move.
    let mut runs = running.iter().peekable();
    for wanted in desired(link, node).filter(|wanted| !leaving.contains(&wanted.key)) {
        while let Some((key, _)) = runs.next_if(|(key, _)| **key < wanted.key) {
            stops.push(key.clone());
        }
        match runs.next_if(|(key, _)| **key == wanted.key) {
            Some((_, epoch)) if *epoch == wanted.assignment_epoch => {}
            Some(_) => stops.push(wanted.key),
            None => starts.push(wanted),
        }
    }
    stops.extend(runs.map(|(key, _)| key.clone()));
    let releases = leaving.iter().filter(|key| !running.contains_key(*key));
    let releases = releases.filter_map(|key| owned(link, node, key)).collect();
    LinkPlan { stops, starts, releases }
}

/// Returns the partition's assignment if `node` owns the partition.
fn owned(link: &Link, node: NodeId, key: &LinkPartitionKey) -> Option<AssignedPartition> {
    let partition = link.mirrors.get(&key.0)?.partitions.get(key.1 as usize)?;
    let assignment = partition.assignment.as_ref().filter(|a| a.node == node)?;
    Some(AssignedPartition {
        key: key.clone(),
        assignment_epoch: assignment.epoch,
        unclean: assignment.unclean,
    })
}

fn desired(link: &Link, node: NodeId) -> impl Iterator<Item = AssignedPartition> {
    let mirrors = link.mirrors.values().filter(|m| link.is_mirroring(m));
    let partitions = mirrors.flat_map(|m| (0u32..).zip(&m.partitions).map(move |(index, p)| (m, index, p)));
    partitions.filter(|(_, _, p)| p.failure.is_none()).filter_map(move |(m, index, p)| {
        let assignment = p.assignment.as_ref().filter(|a| a.node == node)?;
        Some(AssignedPartition {
            key: (m.name.clone(), index),
            assignment_epoch: assignment.epoch,
            unclean: assignment.unclean,
        })
    })
}

impl LinkPlan {
    /// Returns true if there is no partition to start or stop.
    pub fn is_empty(&self) -> bool {
        self.stops.is_empty() && self.starts.is_empty()
    }
}

/// At most this many partitions are named in a log line.
const NAMED_MAX: usize = 16;

impl fmt::Display for LinkPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |keys: &mut dyn Iterator<Item = String>, count: usize| {
            keys.take(NAMED_MAX).collect::<Vec<_>>().join(" ") + &and_more(count.saturating_sub(NAMED_MAX))
        };
        if !self.stops.is_empty() {
            let mut keys = self.stops.iter().map(|(t, p)| format!("{t}[{p}]"));
            write!(f, "stop {}", names(&mut keys, self.stops.len()))?;
        }
        if !self.starts.is_empty() {
            let separator = if self.stops.is_empty() { "" } else { "; " };
            let start = |s: &AssignedPartition| {
                let unclean = if s.unclean { " unclean" } else { "" };
                format!("{}[{}] (epoch {}{unclean})", s.key.0, s.key.1, s.assignment_epoch)
            };
            let mut keys = self.starts.iter().map(start);
            write!(f, "{separator}start {}", names(&mut keys, self.starts.len()))?;
        }
        if !self.releases.is_empty() {
            let separator = if self.stops.is_empty() && self.starts.is_empty() { "" } else { "; " };
            let mut keys = self.releases.iter().map(|s| format!("{}[{}]", s.key.0, s.key.1));
            write!(f, "{separator}release {}", names(&mut keys, self.releases.len()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::MirrorStatus;
    use catalog::stop::{Stop, StopKind};
    use catalog::{Assignment, Failure, MirrorError, MirrorTopic, ProducerIdentity};
    use data_path::support::fixture::{self, HERE};

    fn link(partitions: Vec<catalog::model::MirrorPartition>, status: MirrorStatus, ready: bool) -> Link {
        let mirror = MirrorTopic {
            status,
            producer: ready.then_some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
            ..fixture::mirror("orders", partitions)
        };
        Link { mirrors: [("orders".into(), Arc::new(mirror))].into(), ..fixture::link(&[]) }
    }

    fn on(node: NodeId, epoch: u64, unclean: bool) -> catalog::model::MirrorPartition {
        catalog::model::MirrorPartition {
            assignment: Some(Assignment { node, epoch, unclean }),
            ..Default::default()
        }
    }

    #[test]
    fn assigned_partitions_start_and_others_stop() {
        let link = link(
            vec![on(HERE, 1, false), on(NodeId(2), 1, false), on(HERE, 4, true)],
            MirrorStatus::Active,
            true,
        );
        let running = RunningEpochs::from([(("orders".into(), 1), 1), (("orders".into(), 2), 3)]);
        let plan = plan(&link, HERE, &running, &LeavingPartitions::new());
        assert_eq!(plan.to_string(), "stop orders[1] orders[2]; start orders[0] (epoch 1)");
        let running = RunningEpochs::from([(("orders".into(), 0), 1)]);
        assert_eq!(
            super::plan(&link, HERE, &running, &LeavingPartitions::new()).to_string(),
            "start orders[2] (epoch 4 unclean)"
        );
    }

    #[test]
    fn a_failed_partition_stays_down_and_its_neighbours_run() {
        let mut failed = on(HERE, 1, false);
        let (error, message) = (MirrorError::ForeignWrite, String::new());
        failed.failure = Some(Failure { error, offset: 3, message, at_ms: 0 });
        let link = link(vec![failed, on(HERE, 1, false)], MirrorStatus::Failed, true);
        assert_eq!(
            plan(&link, HERE, &RunningEpochs::new(), &LeavingPartitions::new()).to_string(),
            "start orders[1] (epoch 1)"
        );
    }

    fn promotion(fenced_at_ms: Option<i64>) -> Stop {
        Stop {
            kind: StopKind::Promote,
            requested_at_ms: 0,
            before: MirrorStatus::Active,
            fenced_at_ms,
            ends: Vec::new(),
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        }
    }

    #[test]
    fn a_promotion_keeps_mirroring_until_it_is_fenced_and_a_stopped_mirror_does_nothing() {
        let stopping = |fenced_at_ms, status| {
            let mut link = link(vec![on(HERE, 1, false)], status, true);
            let mirror = link.mirrors.get_mut("orders").map(Arc::make_mut).expect("orders");
            mirror.stop = Some(promotion(fenced_at_ms));
            let running = RunningEpochs::from([(("orders".into(), 0), 1)]);
            let plan = plan(&link, HERE, &running, &LeavingPartitions::new());
            plan.to_string()
        };
        let stop = String::from("stop orders[0]");
        assert_eq!(stopping(None, MirrorStatus::PendingStopped), "");
        assert_eq!(stopping(Some(5), MirrorStatus::PendingStopped), stop);
        assert_eq!(stopping(Some(5), MirrorStatus::Stopped), stop);
    }

    #[test]
    fn a_paused_mirror_stops() {
        let link = link(vec![on(HERE, 1, false)], MirrorStatus::Paused, true);
        assert_eq!(
            plan(&link, HERE, &RunningEpochs::from([(("orders".into(), 0), 1)]), &LeavingPartitions::new())
                .to_string(),
            "stop orders[0]"
        );
    }

    #[test]
    fn with_a_paused_link_everything_stops_but_a_failover() {
        let running = RunningEpochs::from([(("orders".into(), 0), 1)]);
        let paused = |status, ready, fenced_at_ms| {
            let mut link = link(vec![on(HERE, 1, false)], status, ready);
            link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
            let mirror = link.mirrors.get_mut("orders").map(Arc::make_mut).expect("orders");
            mirror.stop = (status == MirrorStatus::PendingStopped).then(|| promotion(fenced_at_ms));
            let plan = plan(&link, HERE, &running, &LeavingPartitions::new());
            plan.to_string()
        };
        let stops = "stop orders[0]".to_owned();
        assert_eq!(paused(MirrorStatus::Active, true, None), stops);
        assert_eq!(paused(MirrorStatus::PendingMirror, false, None), stops);
        assert_eq!(paused(MirrorStatus::PendingStopped, true, Some(5)), stops);
    }

    fn released(plan: &LinkPlan) -> Vec<(u32, u64)> {
        plan.releases.iter().map(|start| (start.key.1, start.assignment_epoch)).collect()
    }

    #[test]
    fn a_hand_over_stops_the_partition_before_it_releases_it() {
        let mut failed = on(HERE, 7, false);
        let (error, message) = (MirrorError::ForeignWrite, String::new());
        failed.failure = Some(Failure { error, offset: 3, message, at_ms: 0 });
        let link = link(
            vec![on(HERE, 1, false), on(HERE, 2, false), failed, on(NodeId(2), 1, false)],
            MirrorStatus::Active,
            true,
        );
        let leaving = LeavingPartitions::from([0, 2, 3].map(|partition| ("orders".into(), partition)));
        let running = RunningEpochs::from([(("orders".into(), 0), 1), (("orders".into(), 1), 2)]);
        let first = plan(&link, HERE, &running, &leaving);
        assert_eq!(first.to_string(), "stop orders[0]; release orders[2]");
        let running = RunningEpochs::from([(("orders".into(), 1), 2)]);
        let then = plan(&link, HERE, &running, &leaving);
        assert_eq!(
            (then.to_string(), released(&then)),
            ("release orders[0] orders[2]".into(), vec![(0, 1), (2, 7)])
        );
        // The hand-over is cancelled.
        let back = plan(&link, HERE, &running, &LeavingPartitions::new());
        assert_eq!(back.to_string(), "start orders[0] (epoch 1)");
    }

    #[test]
    fn a_pending_mirror_that_is_handed_over_is_not_set_up_here() {
        let link = link(vec![on(HERE, 1, false)], MirrorStatus::PendingMirror, false);
        let leaving = LeavingPartitions::from([("orders".into(), 0)]);
        let plan = plan(&link, HERE, &RunningEpochs::new(), &leaving);
        assert_eq!(released(&plan), [(0, 1)]);
    }
}
