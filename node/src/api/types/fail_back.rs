//! What only a mirror's former source has.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Which mirror topics' sources are to be deleted and mirrored anew: as [`AlterMirrors`](super::AlterMirrors).
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreMirrors {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_names: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror_topic_name_pattern: Option<String>,
    /// A guard: by mirror topic, where the partitions of its source ended when that was shown. Refused if one ends
    /// elsewhere by now.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub source_log_ends: BTreeMap<String, Vec<i64>>,
    /// Where the logs can't be read: take them for equal up to where mirroring ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_comparison: bool,
}

/// What lies between the two starts isn't in the mirror, nor what lies between the two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DivergentPartition {
    pub partition: u32,
    pub log_start_offset: i64,
    pub mirrored_start_offset: i64,
    /// Where mirroring ended, or less: where the two logs were found to part.
    pub mirrored_end_offset: i64,
    pub log_end_offset: i64,
}

impl DivergentPartition {
    /// Those that only the source has.
    pub fn ranges(&self) -> [Range<i64>; 2] {
        let Self { log_start_offset: start, log_end_offset: end, .. } = *self;
        let before = self.mirrored_start_offset.clamp(start, end.max(start));
        let behind = self.mirrored_end_offset.max(before);
        [start..before, behind..end.max(behind)]
    }

    pub fn offsets(&self) -> i64 {
        self.ranges().iter().map(|range| (range.end - range.start).max(0)).sum()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DivergentRecords {
    pub records: Vec<RecordRow>,
    /// To ask from for more.
    pub next_offset: i64,
}

/// Bytes are in base64; null where there are none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordRow {
    pub partition: u32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<String>,
    pub value: Option<String>,
    pub headers: Vec<RecordHeader>,
    /// Written in a transaction, which may have been aborted.
    pub transactional: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordHeader {
    pub key: String,
    pub value: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_mirror_never_got_lies_before_it_and_behind_it() {
        let only_there = |log: Range<i64>, mirrored: Range<i64>| {
            let partition = DivergentPartition {
                partition: 0,
                log_start_offset: log.start,
                mirrored_start_offset: mirrored.start,
                mirrored_end_offset: mirrored.end,
                log_end_offset: log.end,
            };
            (partition.ranges(), partition.offsets())
        };
        assert_eq!(only_there(10..100, 10..90), ([10..10, 90..100], 10));
        assert_eq!(only_there(10..100, 40..90), ([10..40, 90..100], 40), "it was made to begin later");
        assert_eq!(only_there(50..100, 10..100).1, 0, "the source has deleted more");
        assert_eq!(only_there(10..30, 40..90), ([10..30, 90..90], 20), "the source has lost its end");
    }
}
