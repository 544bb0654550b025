//! Creates a topic again under the name of a deleted one, with different logs, configs and a group of its own.

use broker::{Committed, Committer, State, Topic};
use catalog::TopicId;
use test_client::batch::{self, BatchIdentity, Record};

const BATCH_RECORDS: usize = 100;

/// The logs of the recreated topic, compared with those of the deleted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecreatedLogs {
    Empty,
    Longer,
    /// The new logs start beyond the ends of the deleted logs.
    Beyond,
}

/// The configs that only the recreated topic has. Mirrors follow the first and get the second when they stop.
pub const CONFIGS: [(&str, &str); 2] =
    [("retention.ms", "31536000000"), ("message.timestamp.after.max.ms", "31536000000")];
pub const GROUP: &str = "of-the-successor";

/// Creates the topic on the same brokers as the deleted topic.
pub fn create(state: &mut State, name: &str, deleted: &Topic, successor: RecreatedLogs) -> TopicId {
    let mut configs = deleted.configs.clone();
    for (key, value) in CONFIGS {
        configs.set(key, value).expect("the broker knows the config");
    }
    let (rules, now_ms) = (configs.rules(), state.now_ms());
    let replicas = deleted.partitions.iter().map(|partition| partition.replicas.clone()).collect();
    let id = state.create_assigned(name, replicas, configs);
    let (key, value) = (Some(Vec::new()), Some(GROUP.into()));
    let record = Record { timestamp_ms: now_ms, key, value, headers: Vec::new() };
    let batch = batch::write(&vec![record; BATCH_RECORDS], BatchIdentity::NONE);
    for (index, before) in (0..).zip(&deleted.partitions) {
        let log = &mut state.partition_mut(name, index).expect("the topic was just created").log;
        while successor != RecreatedLogs::Empty && log.end() <= before.log.end() {
            log.append(&batch, &rules, 0, now_ms).expect("a small batch");
        }
        if successor == RecreatedLogs::Beyond {
            log.raise_start(before.log.end() + 1);
        }
        let position = Committed {
            offset: log.end(),
            leader_epoch: -1,
            metadata: "".into(),
            committed_ms: now_ms,
            expires_ms: None,
        };
        let nobody = Committer { generation: -1, member_id: "", instance_id: None };
        let group = state.groups.committing(GROUP, nobody, now_ms).expect("the group has no members");
        group.commit((name.to_owned(), index), position);
    }
    TopicId(*id.as_bytes())
}
