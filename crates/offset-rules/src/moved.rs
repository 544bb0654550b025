//! Reports the groups that the sync has moved forward over another client's commit. The module does no I/O.
//!
//! A move is an event, so nothing at the clusters can show that it was dealt with. Its risk ends when an operator
//! resets the group, or a day after the last group was added to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use catalog::risks::{NAMES_MAX, ObservedRisk, RiskChange, RiskKind};
use catalog::{Link, MirrorTopic};
use settings::link_keys::OFFSET_SYNC_POLICY;

use crate::kept::list;
use crate::settings::KEEP_DESTINATION;

const KIND: RiskKind = RiskKind::GroupMovedForward;
const REPORTED_FOR_MS: i64 = 24 * 3_600_000;
const SUMMARY: &str = "the offset sync moved groups forward over another client's commits at the destination";

/// The latest move of each group in one mirror.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ForwardMoves(BTreeMap<Arc<str>, Move>);

#[derive(Debug, Default, PartialEq, Eq)]
struct Move {
    /// The skipped offsets, by partition.
    skipped: BTreeMap<i32, Range<i64>>,
    /// The time of the first report.
    reported_at_ms: Option<i64>,
    /// True once the mirror's risk has named the group.
    is_recorded: bool,
}

impl Move {
    fn ranges(&self) -> String {
        let range = |(partition, Range { start, end }): (&i32, &Range<i64>)| {
            format!("from {start} to {end} in partition {partition}")
        };
        list(self.skipped.iter().map(range)).unwrap_or_default()
    }
}

impl ForwardMoves {
    pub fn add(&mut self, group: &str, partition: i32, skipped: Range<i64>) {
        let known = self.0.entry(group.into()).or_default();
        known.skipped.insert(partition, skipped);
        (known.reported_at_ms, known.is_recorded) = (None, false);
    }

    /// Logs the new moves, forgets those that have ended, and returns the change of the mirror's risk.
    pub fn report(&mut self, mirror: &MirrorTopic, is_chosen: bool, now_ms: i64) -> Option<RiskChange> {
        let recorded = mirror.risks.get(&KIND);
        if recorded.is_some_and(|risk| now_ms - risk.at_ms >= REPORTED_FOR_MS) {
            return Some(RiskChange::of_mirror(mirror, KIND, None));
        }
        let named: &[Arc<str>] = recorded.map_or(&[], |risk| &risk.observed.groups.first);
        self.0.retain(|group, moved| {
            if moved.reported_at_ms.is_none() {
                let (topic, skipped) = (&mirror.name, moved.ranges());
                tracing::warn!(%topic, %group, %skipped, "moved a group forward over another client's commit");
            }
            let is_named = named.len() >= NAMES_MAX || named.contains(&recorded_name(group));
            moved.is_recorded |= is_named;
            is_named == moved.is_recorded && now_ms - *moved.reported_at_ms.get_or_insert(now_ms) < REPORTED_FOR_MS
        });
        // A group that is moved again and again causes one write to the catalog.
        self.0.values().find(|moved| !moved.is_recorded)?;
        let ranges = list(self.0.iter().map(|(group, moved)| format!("'{group}' {}", moved.ranges())))?;
        let groups = named.iter().chain(self.0.keys()).collect();
        let risk = ObservedRisk { groups, is_chosen, ..ObservedRisk::new(format!("{SUMMARY}: {ranges}")) };
        Some(RiskChange::of_mirror(mirror, KIND, Some(risk)))
    }

    /// Returns each moved group with its skipped offsets.
    pub fn skipped(&self) -> impl Iterator<Item = (&Arc<str>, String)> {
        self.0.iter().map(|(group, moved)| (group, moved.ranges()))
    }
}

/// Returns a group's name as a risk holds it, which is shortened if it is very long.
fn recorded_name(group: &str) -> Arc<str> {
    catalog::risks::Names::from_iter([group]).first.pop().unwrap_or_default()
}

/// Returns the task list's remark about one group. `moves` has one item for each topic.
pub fn remark(moves: Vec<String>) -> String {
    format!(
        "was moved forward over another client's commit at the destination: {}. A consumer there skips these \
         records. To keep such commits, set {OFFSET_SYNC_POLICY}={KEEP_DESTINATION} or exclude the group",
        list(moves.into_iter()).unwrap_or_default()
    )
}

/// Returns the changes that remove a group from the link's reports.
pub fn acknowledge(link: &Link, group: &str) -> Vec<RiskChange> {
    let group = recorded_name(group);
    let change = |mirror: &Arc<MirrorTopic>| {
        let mut risk = mirror.risks.get(&KIND)?.observed.clone();
        risk.groups.first.remove(risk.groups.first.iter().position(|named| *named == group)?);
        risk.groups.count -= 1;
        risk.detail = SUMMARY.into();
        Some(RiskChange::of_mirror(mirror, KIND, Some(risk).filter(|risk| !risk.groups.first.is_empty())))
    };
    link.mirrors.values().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    /// Runs one round. Returns true if it wrote to the catalog.
    fn round(moves: &mut ForwardMoves, link: &mut Link, now_ms: i64) -> bool {
        let change = moves.report(&link.mirrors["orders"], false, now_ms);
        link.record_risks(change, now_ms)
    }

    fn groups(link: &Link) -> Option<String> {
        link.mirrors["orders"].risks.get(&KIND).map(|risk| risk.observed.groups.first.join(" "))
    }

    #[test]
    fn a_move_is_recorded_once_and_ends_with_a_reset_or_after_a_day() {
        let (mut link, mut moves) = (fixture::link(&[("orders", vec![])]), ForwardMoves::default());
        moves.add("a", 0, 200..800);
        assert!(round(&mut moves, &mut link, 0));
        let detail = &link.mirrors["orders"].risks[&KIND].observed.detail;
        assert!(detail.ends_with("'a' from 200 to 800 in partition 0"), "{detail}");
        moves.add("a", 0, 210..900);
        assert!(!round(&mut moves, &mut link, 0));

        let mut next_owner = ForwardMoves::default();
        next_owner.add("b", 0, 1..2);
        assert_eq!([0, 0].map(|now| round(&mut next_owner, &mut link, now)), [true, false]);
        assert_eq!(groups(&link).as_deref(), Some("a b"));
        link.record_risks(acknowledge(&link, "b"), 0);
        round(&mut next_owner, &mut link, REPORTED_FOR_MS - 1);
        assert_eq!((groups(&link).as_deref(), next_owner.skipped().count()), (Some("a"), 0));
        round(&mut next_owner, &mut link, REPORTED_FOR_MS);
        assert_eq!(groups(&link), None);
    }
}
