//! Decides which configs a share group gets at the destination, and spares those that never were copies (ADR 9).
//!
//! A source that lacks a config has either deleted it, or never had it. Only a value that the link has seen in both
//! clusters proves the first. Equal ids are not equal groups either, so a group that reads the destination's own topics
//! keeps its configs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::share_groups::ConfigHistory;
use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::group_configs::GroupConfigs;

use crate::share::{config_changes, has_dead_letter_topic, is_copied};

/// The new value of each key. `None` deletes the key.
pub type Changes = BTreeMap<&'static str, Option<String>>;

/// What the link knows about the destination's group of the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The group has left the destination, so the source has its newer values.
    Away,
    /// Nothing shows whether a value at the destination is meant for the same group.
    Unknown,
    /// The group runs at the destination, and may have moved there.
    Resident,
    /// The group reads the destination's own topics, and none that has moved there.
    Own,
}

impl Standing {
    /// For a group that reads the link's source topics. At the destination, it has read `topics`.
    pub fn of_started(catalog: &Catalog, link: &Link, topics: &BTreeSet<Arc<str>>) -> Self {
        let leads_home = link.following.is_some()
            || link.homes.way_back.is_some()
            || link.mirrors.values().any(|mirror| mirror.former_source.is_some());
        Self::by_topics(catalog, link, topics).unwrap_or(if leads_home { Self::Away } else { Self::Unknown })
    }

    /// For any other group. `topics` is `None` if the destination has no such group either.
    pub fn of_unstarted(catalog: &Catalog, link: &Link, topics: Option<&BTreeSet<Arc<str>>>) -> Self {
        topics
            .map_or(Self::Unknown, |topics| Self::by_topics(catalog, link, topics).unwrap_or(Self::Resident))
    }

    /// Returns `None` unless one of the topics is the destination's own.
    fn by_topics(catalog: &Catalog, link: &Link, topics: &BTreeSet<Arc<str>>) -> Option<Self> {
        let routes = catalog.routes();
        let is_running = |topic: &&Arc<str>| {
            routes.mirrors_at(&link.destination_cluster_id, topic).any(|hop| !hop.mirror.is_fenced())
        };
        let (moved, own): (Vec<_>, Vec<_>) = topics
            .iter()
            .filter(|topic| !is_running(topic))
            .partition(|topic| routes.was_mirror(link, topic));
        (!own.is_empty()).then_some(if moved.is_empty() { Self::Own } else { Self::Resident })
    }
}

/// Returns false if a source's group has only mirrors among its `topics`, so that another link may have created it.
pub fn has_started(catalog: &Catalog, link: &Link, topics: &BTreeSet<Arc<str>>) -> bool {
    // A drill brings no group, so its stopped mirrors count like running ones.
    let is_in_use = |mirror: &MirrorTopic| mirror.is_fenced() && !mirror.is_drilled();
    topics.iter().any(|topic| {
        catalog.routes().mirrors_at(&link.source_cluster_id, topic).all(|hop| is_in_use(hop.mirror))
    })
}

/// The reason why a key stays as it is, although that may be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Links in a ring would undo each other's changes.
    Conflict(&'static str),
    OwnValue(&'static str),
    /// The link wrote the value before the destination's own group started.
    CopyInOwnGroup(&'static str),
    /// The group would drop the records that it rejects.
    NoDeadLetterTopic,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ConfigPlan {
    pub changes: Changes,
    pub obstacle: Option<Obstacle>,
}

/// One reading of a group's configs in both clusters.
#[derive(Clone, Copy)]
pub struct ConfigReading<'a> {
    pub at_source: &'a GroupConfigs,
    pub at_destination: &'a GroupConfigs,
}

impl ConfigReading<'_> {
    /// Enters the reading and the planned changes into the history, which the caller saves before it writes. See
    /// [`crate::share::can_return`] for the last argument.
    pub fn plan(self, history: &mut ConfigHistory, standing: Standing, can_return: bool) -> ConfigPlan {
        self.observe(history);
        let mut plan = self.plan_copies(history, standing, can_return);
        if has_dead_letter_topic(self.at_source) && !has_dead_letter_topic(self.at_destination) {
            plan.obstacle.get_or_insert(Obstacle::NoDeadLetterTopic);
        }
        plan
    }

    fn plan_copies(self, history: &mut ConfigHistory, standing: Standing, can_return: bool) -> ConfigPlan {
        let refused = |obstacle| ConfigPlan { changes: Changes::new(), obstacle };
        let mut changes = match config_changes(self.at_source, self.at_destination, can_return) {
            Ok(changes) => changes,
            Err(key) => return refused(Some(Obstacle::Conflict(key))),
        };
        if matches!(standing, Standing::Resident | Standing::Own) {
            let differing = changes.keys().next().map(|key| Obstacle::OwnValue(key));
            return refused(copy_in_own_group(history, standing).or(differing));
        }
        // In a ring, the destination may be the home of a value that it has deleted.
        if let Some(key) = changes.keys().find(|key| can_return && history.deleted.contains_key(**key)) {
            return refused(Some(Obstacle::Conflict(key)));
        }
        let mut obstacle = None;
        changes.retain(|key, new| {
            let is_own = self.at_destination.contains_key(*key) && !history.arrived.contains_key(*key);
            let is_spared = is_own && (standing != Standing::Away || new.is_none());
            obstacle = obstacle.or(is_spared.then_some(Obstacle::OwnValue(key)));
            !is_spared
        });
        let copies = changes.iter().filter_map(|(key, value)| Some(((*key).to_owned(), value.clone()?)));
        history.written.extend(copies);
        ConfigPlan { changes, obstacle }
    }

    /// Notes that the destination has accepted these changes.
    pub fn on_written(self, history: &mut ConfigHistory, changes: Changes) {
        let mut after = self.at_destination.clone();
        after.retain(|key, _| !changes.contains_key(key.as_str()));
        after.extend(changes.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
        ConfigReading { at_source: self.at_source, at_destination: &after }.observe(history);
    }

    pub fn observe(self, history: &mut ConfigHistory) {
        let Self { at_source, at_destination } = self;
        let ConfigHistory { arrived: known, mut deleted, mut written } = std::mem::take(history);
        let mut arrived = at_destination.clone();
        arrived.retain(|key, value| {
            is_copied(key)
                && [at_source, &known, &written].iter().any(|configs| configs.get(key) == Some(value))
        });
        deleted.extend(known);
        deleted.retain(|key, value| !at_destination.contains_key(key) && at_source.get(key) == Some(value));
        // A write that has not taken effect yet still may.
        written.retain(|key, value| {
            let is_pending = at_source.get(key) == Some(value) && !deleted.contains_key(key);
            is_pending || at_destination.get(key) == Some(value)
        });
        *history = ConfigHistory { arrived, deleted, written };
    }
}

/// Finds a value that the link has written, and with which the destination's own group now runs.
pub fn copy_in_own_group(history: &ConfigHistory, standing: Standing) -> Option<Obstacle> {
    let is_copy = |key: &&'static str| {
        history.written.get(*key).is_some_and(|value| history.arrived.get(*key) == Some(value))
    };
    crate::share::copied_keys()
        .find(is_copy)
        .filter(|_| standing == Standing::Own)
        .map(Obstacle::CopyInOwnGroup)
}

#[cfg(test)]
mod tests {
    use super::Obstacle::{Conflict, CopyInOwnGroup, OwnValue};
    use super::Standing::{Away, Own, Resident, Unknown};
    use super::*;

    const KEY: &str = "share.auto.offset.reset";
    const EARLIEST: Option<&str> = Some("earliest");
    const HOUR: Option<&str> = Some("by_duration:PT1H");

    type Values = (Option<&'static str>, Option<&'static str>);

    /// Plans these readings in turn. Returns whether the last plan writes, and its obstacle.
    fn last_plan(readings: &[Values], standing: Standing, can_return: bool) -> (bool, Option<Obstacle>) {
        let configs =
            |value: Option<&str>| GroupConfigs::from_iter(value.map(|value| (KEY.into(), value.into())));
        let (mut history, mut plan) = (ConfigHistory::default(), ConfigPlan::default());
        for (index, (wanted, found)) in readings.iter().enumerate() {
            let reading = ConfigReading { at_source: &configs(*wanted), at_destination: &configs(*found) };
            let standing = if index + 1 == readings.len() { standing } else { Unknown };
            plan = reading.plan(&mut history, standing, can_return);
        }
        (!plan.changes.is_empty(), plan.obstacle)
    }

    #[test]
    fn only_a_value_that_the_source_has_had_is_deleted_or_replaced() {
        let (sent, spared) = ((true, None), (false, Some(OwnValue(KEY))));
        for wanted in [None, HOUR] {
            assert_eq!(last_plan(&[(wanted, EARLIEST)], Unknown, false), spared);
            assert_eq!(last_plan(&[(EARLIEST, EARLIEST), (wanted, EARLIEST)], Unknown, false), sent);
            assert_eq!(
                last_plan(&[(EARLIEST, None), (wanted, EARLIEST)], Unknown, false),
                sent,
                "no read in between"
            );
        }
        assert_eq!([None, HOUR].map(|wanted| last_plan(&[(wanted, EARLIEST)], Away, false)), [spared, sent]);
    }

    #[test]
    fn a_group_that_runs_at_the_destination_gets_no_config() {
        for standing in [Resident, Own] {
            assert_eq!(last_plan(&[(EARLIEST, None)], standing, false), (false, Some(OwnValue(KEY))));
            assert_eq!(last_plan(&[(EARLIEST, EARLIEST)], standing, false), (false, None));
        }
        let copied = [(EARLIEST, None), (EARLIEST, EARLIEST)];
        assert_eq!(last_plan(&copied, Own, false), (false, Some(CopyInOwnGroup(KEY))));
        assert_eq!(last_plan(&copied, Resident, false), (false, None));
    }

    #[test]
    fn a_group_needs_some_dead_letter_topic_if_it_has_one_at_the_source() {
        let obstacle = |topic: &str| {
            let configs = |topic: &str| [(crate::share::DEAD_LETTER_TOPIC.into(), topic.into())].into();
            let reading = ConfigReading { at_source: &configs("dlq.jobs"), at_destination: &configs(topic) };
            reading.plan(&mut ConfigHistory::default(), Unknown, false).obstacle
        };
        assert_eq!(["", "dlq.other"].map(obstacle), [Some(Obstacle::NoDeadLetterTopic), None]);
    }

    #[test]
    fn in_a_ring_a_value_that_the_destination_has_deleted_does_not_return() {
        let readings =
            [(EARLIEST, EARLIEST), (EARLIEST, None), (EARLIEST, None), (None, None), (EARLIEST, None)];
        assert_eq!(last_plan(&readings[..3], Unknown, true), (false, Some(Conflict(KEY))));
        assert_eq!(last_plan(&readings[..3], Unknown, false), (true, None));
        assert_eq!(last_plan(&readings, Unknown, true), (true, None));
    }
}
