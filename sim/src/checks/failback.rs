//! Checks the reverse direction after a failback, in which topics on the north cluster mirror their former
//! mirrors on the south cluster. They are checked like any mirror, against the history of the south cluster.

use std::sync::Arc;
use std::time::Duration;

use broker::State;
use catalog::{MirrorStatus, MirrorTopic};
use consensus::Applied;

use crate::checks::checker::{ClusterLogs, Observation, ReportedStatus};
use crate::checks::invariants::{self, Invariant};
use crate::env::clusters::SOURCE;
use crate::model::expected_failures::ExpectedFailures;
use crate::model::mirrors::MirrorModels;
use crate::model::source_history::{SourceHistory, TopicPartition};
use crate::model::stopped_topics::StoppedTopics;

pub struct FailbackModel {
    mirrors: MirrorModels,
    /// The topics for which the catalog has shown a failback.
    topics: Vec<Arc<str>>,
    history: SourceHistory,
    expected_failures: ExpectedFailures,
    invariants: Vec<Box<dyn Invariant>>,
}

impl Default for FailbackModel {
    fn default() -> Self {
        Self {
            mirrors: MirrorModels::default(),
            topics: Vec::new(),
            history: SourceHistory::default(),
            expected_failures: ExpectedFailures::default(),
            invariants: invariants::log_invariants(),
        }
    }
}

impl FailbackModel {
    /// Records the catalog's failbacks, and returns true if one is new.
    pub fn record_catalog(&mut self, applied: &Applied) -> bool {
        self.mirrors.record_catalog(applied, &SOURCE);
        let new = mirrors(applied).map(|mirror| &mirror.name).filter(|name| !self.topics.contains(name));
        let new: Vec<_> = new.cloned().collect();
        let is_new = !new.is_empty();
        self.topics.extend(new);
        is_new
    }

    /// Returns true if this north topic is failing back, so its log no longer belongs to its clients.
    pub fn has(&self, topic: &str) -> bool {
        self.topics.iter().any(|taken| **taken == *topic)
    }

    /// # Errors
    /// A violated invariant.
    pub fn check(
        &mut self,
        (north, south): (&State, &State),
        stopped: &StoppedTopics,
        at: Duration,
    ) -> Result<(), String> {
        let Self { mirrors, history, expected_failures, invariants, .. } = self;
        for key in
            history.update(south, |topic| mirrors.iter().any(|(_, mirror)| *mirror.source_topic == *topic))
        {
            expected_failures.record_undeleted(key);
        }
        let logs = ClusterLogs {
            source: south,
            destination: north,
            mirrors,
            history,
            expected_failures,
            stopped,
            at,
        };
        invariants.iter_mut().try_for_each(|invariant| {
            let seen = invariant.observe(Observation::Logs(&logs));
            seen.map_err(|why| format!("{} is violated during the failback: {why}", invariant.id()))
        })
    }

    /// # Errors
    /// Describes the first failback that has not converged.
    pub fn check_converged(
        &self,
        (north, south): (&State, &State),
        reported: &ReportedStatus<'_>,
    ) -> Result<(), String> {
        for (mirror, (home, away)) in pairs(reported.applied) {
            let name = format!("{}[{}], the mirror of the failback,", home.0, home.1);
            if mirror.status != MirrorStatus::Active {
                return Err(format!("{name} is {}", mirror.status.name()));
            }
            let row = reported.rows.iter().find(|row| row.is_owned && row.key == home);
            let view = &row.ok_or_else(|| format!("{name} has no reported status"))?.view;
            if view.state != "RUNNING" || view.lag != Some(0) {
                return Err(format!("{name} is {} with lag {:?} ({:?})", view.state, view.lag, view.error));
            }
            let end = |state: &State, key: &TopicPartition| {
                state.partition(&key.0, key.1).map(|found| found.log.end())
            };
            let (has, wants) = (end(north, &home), end(south, &away));
            if has != wants {
                return Err(format!("{name} ends at {has:?}, its source at {wants:?}"));
            }
        }
        Ok(())
    }
}

fn mirrors(applied: &Applied) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    let links = applied.catalog.links.values().filter(|link| *link.destination == *SOURCE.name);
    links.flat_map(|link| link.mirrors.values())
}

/// Each partition at north that is a mirror, with its source at south.
pub fn pairs(
    applied: &Applied,
) -> impl Iterator<Item = (&Arc<MirrorTopic>, (TopicPartition, TopicPartition))> {
    mirrors(applied).flat_map(|mirror| {
        let partitions = 0..mirror.partitions.len() as i32;
        partitions.map(move |index| {
            (mirror, ((mirror.name.to_string(), index), (mirror.source_topic.to_string(), index)))
        })
    })
}
