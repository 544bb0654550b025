//! Describes a source topic and the records that its producers write.

use std::time::Duration;

/// The choices for a source topic's batch size limit. The largest produced batch has about 21 KB. A lower limit means
/// smaller filler batches and a longer fill.
pub const BATCH_BYTES_MAX: [u64; 3] = [32_768, 32_768, 1_048_588];

/// The usual size limit of a record value.
pub const VALUE_BYTES_MAX: u64 = 600;

/// The age of a partition's records when they are sent. Destination brokers expire the producer state of
/// records older than a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordAge {
    Fresh,
    Old,
    /// Each batch is either fresh or old.
    Mixed,
    /// Fresh until this time and old afterwards.
    FreshUntil(Duration),
}

impl RecordAge {
    pub const ALL: [RecordAge; 3] = [RecordAge::Fresh, RecordAge::Old, RecordAge::Mixed];
}

#[derive(Clone, Debug)]
pub struct SourceTopic {
    pub name: String,
    pub partitions: i32,
    pub replication: i16,
    pub in_sync_min: i16,
    pub age: RecordAge,
    /// The topic's producers have producer ids.
    pub is_idempotent: bool,
    /// The average time between a producer's bursts.
    pub pause: Duration,
    /// The maximum number of batches in each partition before the run starts.
    pub preloaded_max: u64,
    pub batch_bytes_max: u64,
    pub value_bytes_max: u64,
    /// The prefix deleted from each partition before the run, if the logs start above zero.
    pub deleted_prefix: Option<DeletedPrefix>,
    /// The topic uses `LogAppendTime`.
    pub has_append_time: bool,
    pub compacted: Option<CompactionPlan>,
}

impl SourceTopic {
    /// Returns a topic for a scene, with one partition, one replica and no special settings.
    pub fn plain(name: &str, pause: Duration) -> Self {
        Self {
            name: name.to_owned(),
            partitions: 1,
            replication: 1,
            in_sync_min: 1,
            age: RecordAge::Fresh,
            is_idempotent: false,
            pause,
            preloaded_max: 0,
            batch_bytes_max: BATCH_BYTES_MAX[2],
            value_bytes_max: VALUE_BYTES_MAX,
            deleted_prefix: None,
            has_append_time: false,
            compacted: None,
        }
    }
}

/// The settings of a topic that is compacted at the source. The destination compacts only with `gap.fill=cleaner`.
#[derive(Clone, Copy, Debug)]
pub struct CompactionPlan {
    /// The number of distinct record keys.
    pub keys: u64,
    /// `cleanup.policy` is `compact,delete`.
    pub deletes: bool,
    /// The number of preloaded batches in which many small records share a key. Compaction turns them into a long hole.
    pub overwritten_batches: u64,
}

/// The part of a log that is deleted before the run starts.
#[derive(Clone, Copy, Debug)]
pub struct DeletedPrefix {
    /// The number of deleted batches of many small records. After them, `percent` of the preloaded data is deleted too,
    /// so the prefix may end inside a batch.
    pub batches: u64,
    pub percent: u64,
}
