//! CT-4: a promoted topic holds every record up to a source end that did not move for the quiet time.
//!
//! When Lockstep requests the fence, there must be a recent moment up to which no source log end had moved
//! for the quiet time. That moment is at least one quiet time after the promotion was requested. At STOPPED,
//! the mirror holds everything that the source held at that moment.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use catalog::MirrorStatus;
use catalog::stop::StopKind;
use consensus::Applied;

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::env::clusters::DESTINATION;
use crate::model::expected_failures::ExpectedFailures;
use crate::model::source_history::TopicPartition;

/// The 10 s quiet time of a promotion, minus a margin for clock drift and the interval between observations.
const QUIET: Duration = Duration::from_millis(9_900);
/// The maximum time for a response of the source and the command that follows it.
const AGO_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct PromotionIsComplete {
    at: Duration,
    /// The log ends of each source partition with the time each was first seen, newest last.
    ends: BTreeMap<TopicPartition, VecDeque<(Duration, i64)>>,
    /// When each promotion was first seen, by mirror topic and the time it was asked at.
    requested: BTreeMap<(String, i64), Duration>,
    promoted: BTreeMap<String, Promoted>,
}

struct Promoted {
    source_topic: String,
    requested_at: Duration,
    partitions: i32,
    /// The source ends by partition at each possible quiet moment, or `None` until they are computed.
    quiet_ends: Option<Vec<BTreeMap<i32, i64>>>,
    has_stopped: bool,
    is_checked: bool,
}

impl Invariant for PromotionIsComplete {
    fn id(&self) -> &'static str {
        "CT-4"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Applied(applied) => self.record_catalog(applied),
            Observation::Logs(logs) => {
                self.record_source_ends(logs);
                let Self { at, ends, promoted, .. } = self;
                for (name, promoted) in promoted {
                    promoted.check(*at, ends, name, logs).map_err(|why| format!("{name}: {why}"))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl PromotionIsComplete {
    fn record_catalog(&mut self, applied: &Applied) {
        let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
        for mirror in links.flat_map(|link| link.mirrors.values()) {
            let Some(stop) = mirror.stop.as_ref().filter(|stop| stop.kind == StopKind::Promote) else {
                continue;
            };
            let name = mirror.name.to_string();
            let asked_at = *self.requested.entry((name.clone(), stop.requested_at_ms)).or_insert(self.at);
            if !mirror.is_fenced() {
                continue;
            }
            let new = || Promoted {
                source_topic: mirror.source_topic.to_string(),
                requested_at: asked_at,
                partitions: i32::try_from(mirror.partitions.len()).unwrap_or(i32::MAX),
                quiet_ends: None,
                has_stopped: false,
                is_checked: false,
            };
            let promoted = self.promoted.entry(name).or_insert_with(new);
            promoted.has_stopped |= mirror.status == MirrorStatus::Stopped;
        }
    }

    fn record_source_ends(&mut self, logs: &ClusterLogs<'_>) {
        self.at = logs.at;
        for (name, topic) in logs.source.topics().filter(|(name, _)| !logs.expected_failures.is_deleted(name))
        {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let ends = self.ends.entry((name.to_owned(), index)).or_default();
                let end = partition.log.end();
                if ends.back().is_none_or(|(_, before)| *before != end) {
                    ends.push_back((logs.at, end));
                }
                while ends.get(1).is_some_and(|(from, _)| *from + AGO_MAX + QUIET < logs.at) {
                    ends.pop_front();
                }
            }
        }
    }
}

type Ends = BTreeMap<TopicPartition, VecDeque<(Duration, i64)>>;

impl Promoted {
    fn check(
        &mut self,
        now: Duration,
        ends: &Ends,
        name: &str,
        logs: &ClusterLogs<'_>,
    ) -> Result<(), String> {
        if self.quiet_ends.is_none() {
            let moments = self.ends_at_quiet_moments(now, ends, logs.expected_failures);
            if moments.is_empty() {
                let asked_at = self.requested_at;
                return Err(format!("its source was never quiet between {asked_at:?} and {now:?}"));
            }
            self.quiet_ends = Some(moments);
        }
        if !self.has_stopped || std::mem::replace(&mut self.is_checked, true) {
            return Ok(());
        }
        let there: BTreeMap<i32, i64> = logs
            .checked_mirror_logs()
            .filter(|mirror_log| mirror_log.key.0 == name)
            .map(|image| (image.key.1, image.end))
            .collect();
        // A missing partition was deleted with its topic, or its brokers lost records.
        let is_short =
            |(partition, wanted): (&i32, &i64)| there.get(partition).is_some_and(|end| end < wanted);
        let moments = self.quiet_ends.iter().flatten();
        match moments.clone().any(|moment| !moment.iter().any(is_short)) {
            true => Ok(()),
            false => {
                let wanted: Vec<_> = moments.collect();
                Err(format!("it ends at {there:?}, its quiet source ended at {wanted:?}"))
            }
        }
    }

    /// Returns the source's log ends at each moment that completed a quiet time.
    fn ends_at_quiet_moments(
        &self,
        now: Duration,
        ends: &Ends,
        expected_failures: &ExpectedFailures,
    ) -> Vec<BTreeMap<i32, i64>> {
        let followed = |index: &i32| !expected_failures.is_unclean_source(&self.source_topic, *index);
        let of = |index: i32| Some((index, ends.get(&(self.source_topic.clone(), index))?));
        let ends: Vec<_> = (0..self.partitions).filter(followed).filter_map(of).collect();
        let from = now.saturating_sub(AGO_MAX).max(self.requested_at + QUIET);
        // The candidates are the present and the moment just before each change.
        let changes = ends.iter().flat_map(|(_, ends)| ends.iter().map(|(at, _)| *at));
        let just_before = changes.filter_map(|at| at.checked_sub(Duration::from_nanos(1)));
        let candidates = just_before.chain([now]).filter(|moment| (from..=now).contains(moment));
        let at = |moment: Duration| {
            let at = |(index, ends): &(i32, &VecDeque<(Duration, i64)>)| {
                let (since, end) = ends.iter().rev().find(|(from, _)| *from <= moment)?;
                (*since + QUIET <= moment).then_some((*index, *end))
            };
            ends.iter().map(at).collect::<Option<BTreeMap<i32, i64>>>()
        };
        candidates.filter_map(at).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    /// Returns the possible source ends of a promotion that was requested at `asked_at` and caught up at `now`.
    fn moments(asked_at: Duration, now: Duration, changes: &[(u64, i64)]) -> Vec<i64> {
        let promoted = Promoted {
            source_topic: "orders".to_owned(),
            requested_at: asked_at,
            partitions: 1,
            quiet_ends: None,
            has_stopped: false,
            is_checked: false,
        };
        let changes = changes.iter().map(|(at, end)| (s(*at), *end)).collect();
        let ends = BTreeMap::from([(("orders".to_owned(), 0), changes)]);
        let moments = promoted.ends_at_quiet_moments(now, &ends, &ExpectedFailures::default());
        moments.into_iter().flat_map(BTreeMap::into_values).collect()
    }

    #[test]
    fn promotion_needs_a_full_quiet_time_after_its_request() {
        assert_eq!(moments(s(5), s(20), &[(0, 7)]), [7]);
        assert!(
            moments(s(12), s(20), &[(0, 7)]).is_empty(),
            "the promotion was requested only eight seconds ago"
        );
        assert!(moments(s(5), s(20), &[(0, 7), (9, 8), (13, 9)]).is_empty(), "the source was never quiet");
    }

    #[test]
    fn records_after_a_quiet_moment_may_be_missing() {
        assert_eq!(moments(s(5), s(20), &[(0, 7), (18, 8)]), [7]);
        assert_eq!(moments(s(5), s(40), &[(0, 7), (18, 8)]), [7, 8]);
        assert_eq!(moments(s(5), s(90), &[(0, 7), (18, 8)]), [8], "the last quiet period was too long ago");
    }
}
