//! Decides whether a request allows the deletion of records that only one cluster holds. This module does no I/O.

use std::collections::BTreeMap;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{TopicDeletion, text};
use catalog::link_operation::OperationKind;

use crate::error::{ApiError, ApiResult};

/// The deletions that a request allows.
pub(super) struct Consent<'a> {
    /// True if the records of a topic without a count may be deleted.
    discard: bool,
    counts: BTreeMap<&'a str, Count<'a>>,
}

/// What the operator has seen of each partition of a topic, in an earlier plan.
enum Count<'a> {
    /// The [bounds](api_model::DivergentPartition::bounds) of the offsets that only this topic has.
    Offsets(&'a [[i64; 4]]),
    LogEnds(&'a [i64]),
}

impl<'a> Consent<'a> {
    /// Returns the consent of a failback or revert of a whole link.
    pub fn to_offsets(counted: &'a BTreeMap<String, Vec<[i64; 4]>>, discard: bool) -> Self {
        let counts = counted.iter().map(|(topic, bounds)| (topic.as_str(), Count::Offsets(bounds)));
        Self { discard, counts: counts.collect() }
    }

    /// Returns the consent of `truncate-and-restore`.
    pub fn to_log_ends(previewed: &'a BTreeMap<String, Vec<i64>>, discard: bool) -> Self {
        let counts = previewed.iter().map(|(topic, ends)| (topic.as_str(), Count::LogEnds(ends)));
        Self { discard, counts: counts.collect() }
    }

    /// Returns true if the request says anything about the topic's records.
    pub fn covers(&self, deletion: &TopicDeletion) -> bool {
        self.discard || self.counts.contains_key(deletion.mirror_topic_name.as_str())
    }

    pub fn allows(&self, deletion: &TopicDeletion) -> bool {
        match self.counts.get(deletion.mirror_topic_name.as_str()) {
            Some(Count::Offsets(counted)) => deletion.beyond(counted).is_some_and(|rest| rest.offsets == 0),
            Some(Count::LogEnds(ends)) => {
                ends.iter().eq(deletion.partitions.iter().map(|partition| &partition.log_end_offset))
            }
            None => self.discard,
        }
    }

    /// Checks that the request allows every deletion of records that only `cluster` holds.
    pub fn check(&self, deletions: &[TopicDeletion], kind: OperationKind, cluster: &str) -> ApiResult<()> {
        self.check_as(kind.name(), deletions, kind == OperationKind::Revert, cluster)
    }

    pub fn check_as(
        &self,
        command: &str,
        deletions: &[TopicDeletion],
        is_revert: bool,
        cluster: &str,
    ) -> ApiResult<()> {
        let refused: Vec<_> = deletions.iter().filter(|deletion| !self.allows(deletion)).collect();
        if refused.is_empty() {
            return Ok(());
        }
        let offsets: i64 = refused.iter().map(|deletion| deletion.offsets).sum();
        let names = refused.iter().map(|deletion| deletion.deleted_name(is_revert));
        let topics = text::named("topic", names, MESSAGE_NAMES_MAX);
        let fix = match self.counts.is_empty() {
            true => "save them with --export DIR (counted_offsets), or give them up with --discard (discard)",
            false => {
                "they have changed since they were counted, through a write there or through retention in the \
                 other cluster, so stop any producers there and repeat the command"
            }
        };
        Err(ApiError::conflict(format!(
            "the {command} would delete {offsets} offsets of {topics} that only cluster '{cluster}' holds; {fix}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use api_model::DivergentPartition;

    use super::*;

    #[test]
    fn records_are_deleted_only_with_discard_or_with_their_counted_ends() {
        let partition = DivergentPartition {
            partition: 0,
            log_start_offset: 0,
            mirrored_start_offset: 0,
            mirrored_end_offset: 7,
            log_end_offset: 9,
        };
        let deletions = [TopicDeletion {
            mirror_topic_name: "t".into(),
            source_topic_name: "t".into(),
            offsets: 2,
            partitions: vec![partition],
        }];
        let check = |discard, end: Option<i64>| {
            let counted_offsets: BTreeMap<_, _> =
                end.map(|end| ("t".to_owned(), vec![[0, 0, 7, end]])).into_iter().collect();
            Consent::to_offsets(&counted_offsets, discard).check(&deletions, OperationKind::Failback, "east")
        };
        assert!(
            check(false, None)
                .unwrap_err()
                .message
                .contains("2 offsets of topic 't' that only cluster 'east' holds")
        );
        assert!(check(true, None).is_ok() && check(false, Some(9)).is_ok());
        assert!(check(false, Some(8)).is_err() && check(true, Some(8)).is_err());
    }

    #[test]
    fn the_count_of_one_topic_is_no_consent_for_another() {
        let counted_offsets = BTreeMap::from([("exported".to_owned(), vec![[0, 0, 7, 9]])]);
        let deletions = [TopicDeletion {
            mirror_topic_name: "t".into(),
            source_topic_name: "t".into(),
            offsets: 2,
            partitions: Vec::new(),
        }];
        let consent = Consent::to_offsets(&counted_offsets, false);
        assert!(consent.check(&deletions, OperationKind::Failback, "east").is_err());
    }

    #[test]
    fn consent_covers_only_the_counted_offsets() {
        let counted_offsets = BTreeMap::from([("t".to_owned(), vec![[10, 20, 70, 90]])]);
        for (log_start_offset, mirrored_start_offset, mirrored_end_offset, is_allowed) in [
            (10, 20, 70, true),
            (15, 20, 70, true),
            (40, 40, 70, true),
            (70, 80, 70, true),
            (10, 21, 70, false),
            (30, 35, 70, false),
            (10, 20, 69, false),
            (9, 20, 70, false),
        ] {
            let now = DivergentPartition {
                partition: 0,
                log_start_offset,
                mirrored_start_offset,
                mirrored_end_offset,
                log_end_offset: 90,
            };
            let deletion = TopicDeletion {
                mirror_topic_name: "t".into(),
                source_topic_name: "t".into(),
                offsets: now.offsets(),
                partitions: vec![now],
            };
            assert_eq!(
                Consent::to_offsets(&counted_offsets, false)
                    .check(&[deletion], OperationKind::Failback, "east")
                    .is_ok(),
                is_allowed,
                "{now:?}"
            );
        }
    }
}
