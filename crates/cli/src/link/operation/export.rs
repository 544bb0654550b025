//! Keeps the export of a failback or revert complete while the other cluster's retention deletes history.

use std::collections::BTreeMap;

use api_model::{DivergentPartition, TopicDeletion};

use crate::failure::Failure;

/// The code with which a node refuses to delete records that were not counted.
const CONFLICT: u32 = 409;
/// The maximum number of exports after the first. Each saves only what is new, so it is short.
const ADDITIONS_MAX: usize = 5;

pub(crate) type Counted = BTreeMap<String, Vec<[i64; 4]>>;

/// Saves the records of `deletions`, and starts the failback with consent for those alone. If the node refuses because
/// the destination has lost more records meanwhile, it saves these too and tries again.
pub(crate) fn save_and_start<T>(
    mut deletions: Vec<TopicDeletion>,
    mut save: impl FnMut(&[TopicDeletion]) -> Result<(), Failure>,
    mut start: impl FnMut(Counted) -> Result<T, Failure>,
    mut plan: impl FnMut() -> Result<Vec<TopicDeletion>, Failure>,
) -> Result<T, Failure> {
    save(&deletions)?;
    for _ in 0..ADDITIONS_MAX {
        let saved = counted(&deletions);
        let refusal = match start(saved.clone()) {
            Err(failure) if failure.error_code == Some(CONFLICT) => failure,
            result => return result,
        };
        deletions = plan()?;
        save(&additions(&deletions, &saved).ok_or(refusal)?)?;
    }
    start(counted(&deletions))
}

fn counted(deletions: &[TopicDeletion]) -> Counted {
    let bounds =
        |topic: &TopicDeletion| topic.partitions.iter().map(DivergentPartition::bounds).collect::<Vec<_>>();
    deletions.iter().map(|topic| (topic.mirror_topic_name.clone(), bounds(topic))).collect()
}

/// Returns what is left to save. Returns `None` if nothing is, or if the user has to confirm a new plan.
fn additions(deletions: &[TopicDeletion], saved: &Counted) -> Option<Vec<TopicDeletion>> {
    let each = deletions.iter().map(|topic| topic.beyond(saved.get(&topic.mirror_topic_name)?));
    let mut rest = each.collect::<Option<Vec<_>>>()?;
    rest.retain(|topic| topic.offsets > 0);
    (!rest.is_empty()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn deletions(mirrored_start_offset: i64, log_end_offset: i64) -> Vec<TopicDeletion> {
        let partition = DivergentPartition {
            partition: 0,
            log_start_offset: 0,
            mirrored_start_offset,
            mirrored_end_offset: 70,
            log_end_offset,
        };
        vec![TopicDeletion {
            mirror_topic_name: "t".into(),
            source_topic_name: "t".into(),
            offsets: partition.offsets(),
            partitions: vec![partition],
        }]
    }

    /// Each plan finds ten offsets fewer at the destination. Returns whether the failback started, and what was saved.
    fn run(final_start: i64, log_end: i64) -> (bool, Vec<Range<i64>>) {
        let (mut saved, mut start) = (Vec::new(), 0);
        let mut refusal = Failure::new("refused");
        refusal.error_code = Some(CONFLICT);
        let result = save_and_start(
            deletions(0, 90),
            |topics| {
                saved.extend(
                    topics[0].partitions[0].ranges().into_iter().filter(|range| range.start < range.end),
                );
                Ok(())
            },
            |consent| {
                if consent["t"] == [[0, final_start, 70, log_end]] { Ok(()) } else { Err(refusal.clone()) }
            },
            || {
                start += 10;
                Ok(deletions(start, log_end))
            },
        );
        (result.is_ok(), saved)
    }

    #[test]
    fn history_that_expires_during_the_export_is_saved_once() {
        assert_eq!(run(20, 90), (true, vec![70..90, 0..10, 10..20]));
    }

    #[test]
    fn a_write_at_the_source_or_endless_deletions_refuse_the_failback() {
        for (final_start, log_end, exports) in [(10, 91, 1), (70, 90, 1 + ADDITIONS_MAX)] {
            let (has_started, saved) = run(final_start, log_end);
            assert_eq!((has_started, saved.len()), (false, exports));
        }
    }
}
