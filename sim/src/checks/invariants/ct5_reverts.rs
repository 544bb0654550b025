//! The exception of CT-5: a revert removes the commits that the source's groups have made in its topics, before those
//! are mirrored again. Nothing else removes a consumer's commit.

use std::collections::BTreeSet;

use consensus::Applied;

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::model::group_offsets::is_synced;
use crate::model::source_history::TopicPartition;

#[derive(Default)]
pub struct OnlyRevertsRemoveCommits {
    /// The topics whose new mirrors are being set up.
    reverting: BTreeSet<String>,
    /// The topics whose set-up has ended since the last check.
    reverted: BTreeSet<String>,
    consumer_commits: BTreeSet<(String, TopicPartition)>,
}

impl Invariant for OnlyRevertsRemoveCommits {
    fn id(&self) -> &'static str {
        "CT-5"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Owners(applied, _) => self.record_catalog(applied),
            Observation::Logs(logs) => return self.check(logs),
            _ => {}
        }
        Ok(())
    }
}

impl OnlyRevertsRemoveCommits {
    fn record_catalog(&mut self, applied: &Applied) {
        for mirror in applied.catalog.links.values().flat_map(|link| link.mirrors.values()) {
            if mirror.is_reverting {
                self.reverting.insert(mirror.name.to_string());
            } else if self.reverting.remove(&*mirror.name) && mirror.stop.is_none() {
                self.reverted.insert(mirror.name.to_string());
            }
        }
    }

    fn check(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        let reverted = std::mem::take(&mut self.reverted);
        let before = std::mem::take(&mut self.consumer_commits);
        for (group, found) in logs.destination.groups.iter() {
            let follows = logs.source.groups.get(group).is_some();
            for (key, committed) in found.offsets.iter() {
                let (topic, partition) = key;
                let place = || (group.to_owned(), key.clone());
                if !is_synced(committed) {
                    if follows && reverted.contains(topic) {
                        return Err(format!(
                            "{group} has kept its commit in {topic}[{partition}] through a revert"
                        ));
                    }
                    self.consumer_commits.insert(place());
                } else if committed.offset < 0 && before.contains(&place()) {
                    let is_allowed = follows && (self.reverting.contains(topic) || reverted.contains(topic));
                    if !is_allowed {
                        return Err(format!("the commit of {group} in {topic}[{partition}] was removed"));
                    }
                }
            }
        }
        Ok(())
    }
}
