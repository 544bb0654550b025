//! The bodies for replaying exported records.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::failback::{RecordHeader, TransactionOutcome};

/// One line of an export. Its key, value and header values are in base64, or null if absent.
// A missing `value` is an error, because it would otherwise delete a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportedRecord {
    pub topic: String,
    pub partition: u32,
    /// The offset that the record had in the cluster from which it was exported.
    pub offset: i64,
    pub timestamp_ms: i64,
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    pub key: Option<String>,
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true)]
    pub value: Option<String>,
    pub headers: Vec<RecordHeader>,
    pub transactional: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub transaction: Option<TransactionOutcome>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayRecords {
    /// Records of one partition, with rising offsets. Keep those with the same timestamp in one request.
    pub records: Vec<ExportedRecord>,
    /// The offset up to which the caller has compared the records with the partition's digests. The node compares only
    /// the rest. Leave it out unless you have done that, because records would be doubled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared_until: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplayedRecords {
    /// What the node has read back from the partition. In a dry run, what it would do.
    pub counts: ReplayCounts,
    /// The offset up to which the node has read the partition.
    pub compared_until: i64,
    /// The records after the request's `compared_until` that concern later requests. Null if the request had no such
    /// offset, or if they are too many.
    #[schema(required = true)]
    pub others: Option<Vec<RecordDigest>>,
}

/// The fate of exported records. Each record is in one count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplayCounts {
    pub appended: u64,
    /// The partition already had a record with the same timestamp, key, value and headers.
    pub present: u64,
    /// The topic is compacted, and has a newer record for the key.
    pub superseded: u64,
    pub aborted: u64,
    /// The export does not say whether the record's transaction was committed.
    pub undecided: u64,
    pub fillers: u64,
    /// The topic is compacted, and the record has no key.
    pub keyless: u64,
    /// The number of keys whose newer record was written again, because a replayed record had landed behind it.
    pub restored_keys: u64,
}

impl AddAssign for ReplayCounts {
    fn add_assign(&mut self, more: Self) {
        let Self { appended, present, superseded, aborted, undecided, fillers, keyless, restored_keys } =
            more;
        self.appended += appended;
        self.present += present;
        self.superseded += superseded;
        self.aborted += aborted;
        self.undecided += undecided;
        self.fillers += fillers;
        self.keyless += keyless;
        self.restored_keys += restored_keys;
    }
}

/// Selects the records of a partition with which an export must be compared.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DigestRecords {
    pub topic: String,
    pub partition: u32,
    /// The lowest timestamp in the export.
    pub timestamp_min_ms: i64,
    /// The highest timestamp in the export.
    pub timestamp_max_ms: i64,
    /// The `next_offset` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RecordDigests {
    pub limits: ReplayLimits,
    pub digests: Vec<RecordDigest>,
    pub next_offset: i64,
    /// The log end offset. The page is the last one if `next_offset` has reached it.
    pub end_offset: i64,
}

/// Identifies a record of a partition without its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordDigest {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The first 16 bytes of the SHA-256 of the key, value and headers in Kafka's encoding, in hexadecimal.
    pub content: String,
    /// The same for the key's bytes. Null unless the topic is compacted.
    #[schema(required = true)]
    pub key: Option<String>,
    /// True if a replay has written the record.
    pub replayed: bool,
}

/// What a topic's configs mean for a replay at this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplayLimits {
    pub compacted: bool,
    pub batch_bytes_max: u64,
    /// The brokers refuse an earlier timestamp.
    pub timestamp_min_ms: i64,
    /// The brokers refuse a later timestamp.
    pub timestamp_max_ms: i64,
    /// Retention may delete a record with an earlier timestamp at any time.
    pub retained_since_ms: i64,
    /// Compaction may have removed a tombstone with an earlier timestamp.
    pub tombstones_since_ms: i64,
}
