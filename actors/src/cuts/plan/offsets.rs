//! The committed offsets of a cut.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::cuts::SealedOffset;
use kafka::api::fetch::TopicPartition;

#[derive(Clone, Debug)]
pub struct Commit {
    pub group: Arc<str>,
    pub partition: TopicPartition,
    /// The offset of the commit's record in `__consumer_offsets`. The highest wins, as it does in a coordinator.
    pub position: i64,
    /// `None` deletes the group's offset.
    pub committed: Option<SealedOffset>,
}

/// The newest commit of each group in each partition.
#[derive(Debug, Default)]
pub struct Commits(BTreeMap<(TopicPartition, Arc<str>), Commit>);

impl Commits {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Commit> {
        self.0.values()
    }
}

impl Extend<Commit> for Commits {
    fn extend<I: IntoIterator<Item = Commit>>(&mut self, commits: I) {
        for commit in commits {
            let key = (commit.partition.clone(), commit.group.clone());
            if self.0.get(&key).is_none_or(|known| known.position < commit.position) {
                self.0.insert(key, commit);
            }
        }
    }
}
