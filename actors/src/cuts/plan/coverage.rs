//! Finds the transactions that lie partly inside the cut and partly outside it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::cuts::Uncovered;
use catalog::risks::NAMES_MAX;
use kafka::api::fetch::TopicPartition;

use super::{Planner, WARM_UP_ROUNDS, is_internal};

/// What the transactions of one producer have committed in one round.
#[derive(Debug, Default)]
pub struct CommitCoverage {
    /// The topics of the cut in which they have committed offsets.
    inputs: BTreeSet<Arc<str>>,
    uncovered: Uncovered,
}

impl CommitCoverage {
    pub fn add(&mut self, part: &super::Part) {
        self.inputs.extend(part.commits.iter().map(|commit| commit.partition.topic.clone()));
        add_all(&mut self.uncovered, &part.uncovered);
    }
}

/// A partition to which a transaction has written, or in which it has committed an offset of `group`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach {
    pub partition: TopicPartition,
    pub group: Option<Arc<str>>,
}

impl Planner {
    /// Returns true once the rounds that can meet the markers of earlier transactions have just ended.
    pub fn has_just_warmed_up(&self) -> bool {
        self.round == WARM_UP_ROUNDS + 1
    }

    /// Takes what the producers of [`Planner::early_commits`] have reached.
    pub fn on_early_reach(
        &mut self,
        found: impl Iterator<Item = (i64, BTreeSet<Reach>)>,
        is_synced: impl Fn(&str) -> bool,
    ) {
        let mut together = BTreeMap::<i64, BTreeSet<Arc<str>>>::new();
        for (producer, reaches) in found {
            for Reach { partition, group } in reaches {
                if let Some(group) = group.filter(|group| !is_synced(group)) {
                    add_name(&mut self.uncovered.groups, &group);
                }
                if self.covers(&partition) {
                    together.entry(producer).or_default().insert(partition.topic);
                } else if !is_internal(&partition.topic) {
                    add_name(&mut self.uncovered.topics, &partition.topic);
                }
            }
        }
        together.values().for_each(|topics| self.companions.join(topics.iter()));
    }

    /// Names what the cut lacks of the transactions whose offset commits this round has read.
    ///
    /// With transaction version 1, a marker does not identify its transaction. Every pending transaction of the
    /// producer therefore counts as the owner of the commits.
    pub(super) fn note_uncovered_commits(&mut self) {
        let mut commits = std::mem::take(&mut self.commit_coverage);
        for transaction in self.pending.values() {
            if let Some(coverage) = commits.get_mut(&transaction.producer) {
                let output = transaction.partitions.iter().find(|at| self.covers(at));
                if output.is_none() && coverage.inputs.is_empty() {
                    continue;
                }
                self.companions.join(coverage.inputs.iter().chain(output.map(|at| &at.topic)));
                add_all(&mut self.uncovered, &std::mem::take(&mut coverage.uncovered));
                for at in &transaction.partitions {
                    if !self.covers(at) && !is_internal(&at.topic) {
                        add_name(&mut self.uncovered.topics, &at.topic);
                    }
                }
            }
        }
    }
}

fn add_all(all: &mut Uncovered, more: &Uncovered) {
    more.topics.iter().for_each(|topic| add_name(&mut all.topics, topic));
    more.groups.iter().for_each(|group| add_name(&mut all.groups, group));
}

pub fn add_name(names: &mut BTreeSet<Arc<str>>, name: &str) {
    if names.len() < NAMES_MAX && !names.contains(name) {
        names.insert(name.into());
    }
}
