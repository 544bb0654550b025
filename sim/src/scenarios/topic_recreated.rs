//! A scenario that deletes a source topic and usually recreates it at once. The new topic has different logs,
//! different configs and its own group, so any code that identifies topics by name copies something wrong.

use broker::{Committed, Committer, State, Topic};
use catalog::TopicId;

use crate::env::rng::SeededRng;
use crate::faults::plan::{FaultKind, ScheduledFault};
use crate::model::batches::{self, BatchIdentity, Record};
use crate::runner::options::SimOptions;

/// Of the seeds with several topics, none of which comes back.
const PERCENT: u64 = 12;
const RECREATED_PERCENT: u64 = 75;
/// Longer than any fault hides a topic, shorter than the quiet time.
const RETRY_TIMEOUT_MS: &str = "60000";
const BATCH_RECORDS: usize = 100;

/// The logs of the recreated topic, compared with those of the deleted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecreatedLogs {
    Empty,
    Longer,
    /// They start where those never came to.
    Beyond,
}

/// What only a successor has: a config that mirrors follow, and one that they get when they stop.
pub const CONFIGS: [(&str, &str); 2] =
    [("retention.ms", "31536000000"), ("message.timestamp.after.max.ms", "31536000000")];
pub const GROUP: &str = "of-the-successor";

pub fn apply_scenario(options: &mut SimOptions, rng: &mut SeededRng) {
    if options.topics.len() < 2 || options.failback.is_some() || !rng.percent(PERCENT) {
        return;
    }
    let at = options.busy * rng.between(30..=95) as u32 / 100;
    let (which, all) = (rng.next(), [RecreatedLogs::Empty, RecreatedLogs::Longer, RecreatedLogs::Beyond]);
    let kind =
        FaultKind::DeleteTopic { which, successor: rng.percent(RECREATED_PERCENT).then(|| *rng.pick(&all)) };
    options.faults.push(ScheduledFault { at, kind });
    options.link_configs.insert("cluster.link.retry.timeout.ms".to_owned(), RETRY_TIMEOUT_MS.to_owned());
}

/// On the same brokers as the one that was deleted.
pub fn create(state: &mut State, name: &str, deleted: &Topic, successor: RecreatedLogs) -> TopicId {
    let mut configs = deleted.configs.clone();
    for (key, value) in CONFIGS {
        configs.set(key, value).expect("a config that brokers know");
    }
    let (rules, now_ms) = (configs.rules(), state.now_ms());
    let replicas = deleted.partitions.iter().map(|partition| partition.replicas.clone()).collect();
    let id = state.create_assigned(name, replicas, configs);
    let (key, value) = (Some(Vec::new()), Some(GROUP.into()));
    let record = Record { timestamp_ms: now_ms, key, value, headers: Vec::new() };
    let batch = batches::write(&vec![record; BATCH_RECORDS], BatchIdentity::NONE);
    for (index, before) in (0..).zip(&deleted.partitions) {
        let log = &mut state.partition_mut(name, index).expect("just made").log;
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
        let group = state.groups.committing(GROUP, nobody, now_ms).expect("it has no members");
        group.commit((name.to_owned(), index), position);
    }
    TopicId(*id.as_bytes())
}
