//! Describes a source topic and the records that its producers write.

use std::time::Duration;

/// The size of a source topic's batches, at most. The largest that a producer here writes has some 21 KB;
/// the less a filler batch may hold, the longer a fill lasts.
pub const BATCH_BYTES_MAX: [u64; 3] = [32_768, 32_768, 1_048_588];

/// Of a record, mostly.
pub const VALUE_BYTES_MAX: u64 = 600;

/// The age of a partition's records when they are sent. Destination brokers expire the producer state of
/// records older than a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordAge {
    Fresh,
    Old,
    /// Either, batch by batch.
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
    /// Producers with a producer id of their own.
    pub is_idempotent: bool,
    /// Between a producer's bursts, on average.
    pub pause: Duration,
    /// Batches in each of its partitions before anything runs, at most.
    pub preloaded_max: u64,
    pub batch_bytes_max: u64,
    pub value_bytes_max: u64,
    /// What each of its partitions has lost before anything runs, where its logs begin above zero.
    pub deleted_prefix: Option<DeletedPrefix>,
    /// Its brokers give each batch the time of its append.
    pub has_append_time: bool,
    pub compacted: Option<CompactionPlan>,
}

impl SourceTopic {
    /// Of a scene: one partition, one replica, and nothing odd.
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
    /// Its records have so many.
    pub keys: u64,
    /// `cleanup.policy` is `compact,delete`.
    pub deletes: bool,
    /// The number of preloaded batches in which many small records share a key. Compaction turns them into a long hole.
    pub overwritten_batches: u64,
}

/// The part of a log that is deleted before the run starts.
#[derive(Clone, Copy, Debug)]
pub struct DeletedPrefix {
    /// So many batches of many small records, and then of what was preloaded so many hundredths: their end
    /// may lie inside a batch.
    pub batches: u64,
    pub percent: u64,
}
