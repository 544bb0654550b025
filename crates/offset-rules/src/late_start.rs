//! Finds the groups that still need records from before a mirror's start.
//!
//! A mirror starts late by an operator's choice, after a repair, or because its topic had deleted records before it became
//! a mirror. A group that has not read that history yet would skip it after a move.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use api_model::text::counted;
use catalog::MirrorTopic;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use kafka::api::fetch::TopicPartition;
use settings::start_offset::StartOffsetSpec;

use crate::kept::list;
use crate::plan::Positions;

const KIND: RiskKind = RiskKind::GroupWithoutOffset;

/// Returns true if a chosen start or a retention of its own can let the mirror begin after its source.
fn has_own_start(mirror: &MirrorTopic) -> bool {
    let mut overridden =
        mirror.configs.get(MirrorTopic::OVERRIDES_KEY).into_iter().flat_map(|keys| keys.split(','));
    StartOffsetSpec::from_configs(&mirror.configs) != StartOffsetSpec::Earliest
        || overridden.any(|key| {
            key.starts_with("retention.") && mirror.configs.get(key).is_some_and(|value| value != "-1")
        })
}

/// Returns the offset below which a late start can leave a partition without its source's records. A mirror that deletes
/// records above it has a risk of its own.
fn late_below(mirror: &MirrorTopic, partition: u32) -> i64 {
    if has_own_start(mirror) {
        i64::MAX
    } else if mirror.existing_topic().is_some() || mirror.repaired_end(partition).is_some() {
        let start = mirror.first_held(partition).unwrap_or_else(|| mirror.adopted_end(partition));
        mirror.skipped_records_end(partition, start)
    } else {
        0
    }
}

/// Returns true if the mirror can begin after its source.
pub fn may_start_late(mirror: &MirrorTopic) -> bool {
    let mut partitions = 0..mirror.partitions.len() as u32;
    let has_own_records = mirror.existing_topic().is_some() || mirror.history_skip.is_some();
    has_own_start(mirror) || (has_own_records && partitions.any(|index| late_below(mirror, index) > 0))
}

/// Returns the mirrors whose log starts decide whether a group would skip records. The others need no request.
pub fn in_doubt<'a>(mirrors: &[&'a MirrorTopic], at_source: &Positions) -> Vec<&'a MirrorTopic> {
    let mut late = mirrors.to_vec();
    late.retain(|mirror| mirror.producer.is_some() && may_start_late(mirror));
    if late.is_empty() {
        return late;
    }
    let mut lowest: BTreeMap<(&str, i32), i64> = BTreeMap::new();
    for (at, position) in at_source.values().flatten() {
        let known = lowest.entry((&*at.topic, at.partition)).or_insert(position.offset);
        *known = position.offset.min(*known);
    }
    late.retain(|mirror| {
        (0..mirror.partitions.len() as u32).any(|index| {
            let offset = lowest.get(&(&*mirror.source_topic, index as i32));
            offset.is_some_and(|offset| *offset < late_below(mirror, index))
        })
    });
    late
}

/// Rounds a count up to one significant digit, because each change of a risk is a write to the catalog.
pub fn at_most(count: u64) -> u64 {
    let unit = 10_u64.pow(count.max(1).ilog10());
    count.div_ceil(unit).saturating_mul(unit)
}

/// The offsets that only the source has, by source partition and mirror topic.
#[derive(Debug, Default)]
pub struct LeftOut(BTreeMap<TopicPartition, BTreeMap<Arc<str>, Range<i64>>>);

impl LeftOut {
    /// Replaces what is known of one partition by its log starts at the source and at the destination.
    pub fn set(&mut self, mirror: &MirrorTopic, partition: u32, at_source: i64, at_destination: i64) {
        let at = TopicPartition { topic: mirror.source_topic.clone(), partition: partition as i32 };
        let start = at_destination.max(mirror.start_offset(partition as usize));
        let lacking = at_source..start.min(late_below(mirror, partition));
        self.0.entry(at).or_default().insert(mirror.name.clone(), lacking);
    }

    /// Forgets the mirrors for which `keeps` is false.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        self.0.retain(|_, mirrors| {
            mirrors.retain(|name, _| keeps(name));
            !mirrors.is_empty()
        });
    }

    /// Returns the groups that would skip records.
    pub fn needed_by(&self, at_source: &Positions) -> BelowStart {
        let mut found = BelowStart::default();
        for (group, positions) in at_source.iter().filter(|_| !self.0.is_empty()) {
            for (at, position) in positions {
                for (mirror, left_out) in self.0.get(at).into_iter().flatten() {
                    let next = position.offset.max(left_out.start);
                    if next < left_out.end {
                        let count =
                            found.0.entry(mirror.clone()).or_default().entry(group.clone()).or_default();
                        *count = count.saturating_add(left_out.end.abs_diff(next));
                    }
                }
            }
        }
        found
    }
}

/// The number of offsets that each group would skip, by mirror topic and by the group's id at the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BelowStart(pub BTreeMap<Arc<str>, BTreeMap<String, u64>>);

impl BelowStart {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the offsets of each group in all topics.
    pub fn by_group(&self) -> BTreeMap<&str, u64> {
        let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
        for (group, count) in self.0.values().flatten() {
            let sum = sums.entry(group.as_str()).or_default();
            *sum = sum.saturating_add(*count);
        }
        sums
    }

    /// Returns text such as `'etl' would skip 70 offsets`, or `None` if no group would skip any.
    pub fn describe(&self) -> Option<String> {
        list(
            self.by_group()
                .into_iter()
                .map(|(group, count)| format!("'{group}' would skip {}", counted(count, "offset"))),
        )
    }

    /// Returns the sentence that names the groups and the ways out.
    pub fn remark(&self) -> Option<String> {
        self.describe().map(|counts| explain(&counts))
    }

    /// Adds the groups to the changes, which may already set or clear the same risk for another cause.
    pub fn add_risks(&self, mirrors: &[&MirrorTopic], changes: &mut Vec<RiskChange>) {
        for mirror in mirrors {
            let Some(groups) = self.0.get(&mirror.name) else { continue };
            let is_same = |change: &mut RiskChange| {
                change.kind == KIND && change.mirror.as_ref().is_some_and(|(topic, _)| *topic == mirror.name)
            };
            let other = changes.extract_if(.., is_same).last().and_then(|change| change.observed);
            let counts = groups.iter().map(|(group, count)| {
                format!("'{group}' would skip up to {}", counted(at_most(*count), "offset"))
            });
            let mut detail = explain(&list(counts).unwrap_or_default());
            if let Some(other) = &other {
                detail = format!("{}; {detail}", other.detail);
            }
            let named = other.iter().flat_map(|other| &other.groups.first).map(|group| &**group);
            let groups = named.chain(groups.keys().map(String::as_str)).collect();
            changes.push(RiskChange::of_mirror(
                mirror,
                KIND,
                Some(ObservedRisk { groups, ..ObservedRisk::new(detail) }),
            ));
        }
    }
}

/// The numbers come last, because a long text is shortened.
fn explain(counts: &str) -> String {
    format!(
        "groups still need records from before the mirror's start, so let them read on at the source, or exclude them \
         in consumer.offset.group.filters; after a move, {counts}"
    )
}

#[cfg(test)]
mod tests {
    use catalog::TopicId;
    use catalog::adoption::ExistingTopicState;
    use data_path::support::fixture;
    use kafka::api::groups::GroupOffset;

    use super::*;

    /// Returns a mirror whose topic had the offsets from `kept_start` to 100 when it was adopted.
    fn adopted(kept_start: i64) -> MirrorTopic {
        let mut mirror = fixture::mirror("orders", vec![Default::default()]);
        mirror.adopted =
            Some(Arc::new(ExistingTopicState { topic_id: TopicId::NONE, ends: vec![100], round: 0 }));
        mirror.kept_starts.insert(0, kept_start);
        mirror
    }

    fn etl_at(offset: i64) -> Positions {
        let at = TopicPartition { topic: "orders".into(), partition: 0 };
        [("etl".to_owned(), [(at, GroupOffset::new(offset, ""))].into())].into()
    }

    #[test]
    fn a_group_is_named_while_it_needs_a_record_that_only_the_source_has() {
        let mirror = adopted(20);
        let skipped = |offset, source_start, mirror_start| {
            let mut left_out = LeftOut::default();
            left_out.set(&mirror, 0, source_start, mirror_start);
            let found = left_out.needed_by(&etl_at(offset));
            let mut changes = vec![RiskChange::of_mirror(&mirror, KIND, None)];
            found.add_risks(&[&mirror], &mut changes);
            assert_eq!((changes.len(), changes[0].observed.is_none()), (1, found.is_empty()));
            found.by_group().into_values().sum::<u64>()
        };
        assert_eq!([5, 19, 20].map(|offset| skipped(offset, 10, 20)), [10, 1, 0]);
        assert_eq!(skipped(5, 20, 20), 0, "the source has deleted those records too");
        assert_eq!(skipped(25, 10, 30), 0, "the retention or an early deletion has removed those records");
    }

    #[test]
    fn the_log_starts_are_read_only_for_a_group_below_the_kept_start() {
        let is_read = |kept_start, offset| !in_doubt(&[&adopted(kept_start)], &etl_at(offset)).is_empty();
        assert_eq!([is_read(20, 19), is_read(20, 20), is_read(0, 0)], [true, false, false]);
    }

    #[test]
    fn a_count_is_rounded_up_to_one_digit() {
        assert_eq!([0, 7, 10, 11, 95, 4_001].map(at_most), [0, 7, 10, 20, 100, 5_000]);
    }
}
