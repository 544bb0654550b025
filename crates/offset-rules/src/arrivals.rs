//! Keeps a link from deleting a group config that never was a copy (ADR 9).
//!
//! A source that lacks a config has either deleted it, or never had it. Only a value that the link has seen in both
//! clusters proves the first.

use std::collections::BTreeMap;

use catalog::{Catalog, Link};
use kafka::api::group_configs::GroupConfigs;

/// The limit for the remembered groups. A difference in any further group is reported instead of being removed.
const GROUPS_MAX: usize = 50_000;

/// The new value of each key. `None` deletes the key.
pub type Changes = BTreeMap<&'static str, Option<String>>;

/// What a link leaves alone, unless it has seen the destination's value at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spares {
    Nothing,
    /// The link replaces a value, but deletes none.
    Unmatched,
    /// The group has not started, so nothing shows that the destination's group of this id is the same group.
    Everything,
}

impl Spares {
    /// Returns the rule for a group that reads the link's topics. A reverse link's destination may be the group's home.
    pub fn of_started(catalog: &Catalog, link: &Link) -> Self {
        let may_lead_home = catalog.routes().opposite(link).next().is_some()
            || link.following.is_some()
            || link.mirrors.values().any(|mirror| mirror.former_source.is_some());
        if may_lead_home { Self::Unmatched } else { Self::Nothing }
    }
}

/// The values that each group has had in both clusters, by its id at the destination.
#[derive(Debug, Default)]
pub struct Arrivals(BTreeMap<String, Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The destination still has these values.
    arrived: GroupConfigs,
    /// The destination has deleted these values, and the source still has them.
    deleted: GroupConfigs,
}

impl Arrivals {
    pub fn groups(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&str) -> bool) {
        self.0.retain(|group, _| keeps(group));
    }

    /// Notes a reading of both clusters.
    pub fn observe(&mut self, group: &str, at_source: &GroupConfigs, at_destination: &GroupConfigs) {
        let Shared { arrived: known, mut deleted } = self.0.remove(group).unwrap_or_default();
        let mut arrived = at_destination.clone();
        arrived
            .retain(|key, value| [at_source, &known].iter().any(|configs| configs.get(key) == Some(value)));
        deleted.extend(known);
        deleted.retain(|key, value| !at_destination.contains_key(key) && at_source.get(key) == Some(value));
        if !(arrived.is_empty() && deleted.is_empty()) && self.0.len() < GROUPS_MAX {
            self.0.insert(group.to_owned(), Shared { arrived, deleted });
        }
    }

    /// Returns a key that these changes would give back to the destination. In a ring, that may be the value's home.
    pub fn deleted_at_destination(&self, group: &str, changes: &Changes) -> Option<&'static str> {
        let shared = self.0.get(group)?;
        changes.keys().copied().find(|key| shared.deleted.contains_key(*key))
    }

    /// Notes that the destination, which had the configs `before`, has accepted these changes.
    pub fn on_written(&mut self, group: &str, before: &GroupConfigs, changes: Changes) {
        let mut after = before.clone();
        after.retain(|key, _| !changes.contains_key(key.as_str()));
        let copied: GroupConfigs =
            changes.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
        after.extend(copied.clone());
        self.observe(group, &copied, &after);
    }

    /// Takes out the changes that would destroy the destination's own values, and returns the key of one.
    pub fn withhold(
        &self,
        group: &str,
        at_destination: &GroupConfigs,
        spares: Spares,
        changes: &mut Changes,
    ) -> Option<&'static str> {
        let mut withheld = None;
        changes.retain(|key, new| {
            let is_own = at_destination.get(*key).is_some_and(|value| {
                self.0.get(group).and_then(|shared| shared.arrived.get(*key)) != Some(value)
            });
            let is_spared = match spares {
                Spares::Nothing => false,
                Spares::Unmatched => is_own && new.is_none(),
                Spares::Everything => is_own,
            };
            withheld = withheld.or(is_spared.then_some(*key));
            !is_spared
        });
        withheld
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "share.auto.offset.reset";

    #[test]
    fn only_a_value_that_the_source_has_had_is_deleted() {
        let (none, earliest): (GroupConfigs, GroupConfigs) =
            ([].into(), [(KEY.into(), "earliest".into())].into());
        let is_sent = |arrivals: &Arrivals, spares, new: Option<&str>| {
            let mut changes = [(KEY, new.map(str::to_owned))].into();
            let withheld = arrivals.withhold("jobs", &earliest, spares, &mut changes);
            assert_eq!(withheld.is_some(), changes.is_empty());
            withheld.is_none()
        };
        let mut arrivals = Arrivals::default();
        arrivals.observe("jobs", &none, &earliest);
        let rules = [Spares::Nothing, Spares::Unmatched, Spares::Everything];
        assert_eq!(rules.map(|spares| is_sent(&arrivals, spares, None)), [true, false, false]);
        assert_eq!(rules.map(|spares| is_sent(&arrivals, spares, Some("latest"))), [true, true, false]);

        arrivals.on_written("jobs", &none, [(KEY, Some("earliest".into()))].into());
        arrivals.observe("jobs", &none, &earliest);
        assert_eq!(rules.map(|spares| is_sent(&arrivals, spares, None)), [true; 3]);
        arrivals.observe("jobs", &none, &none);
        assert_eq!(arrivals.groups().count(), 0);
    }

    #[test]
    fn a_value_that_the_destination_has_deleted_is_remembered_while_the_source_has_it() {
        let (none, earliest): (GroupConfigs, GroupConfigs) =
            ([].into(), [(KEY.into(), "earliest".into())].into());
        let changes = [(KEY, Some("earliest".to_owned()))].into();
        let mut arrivals = Arrivals::default();
        for (at_source, at_destination, is_deleted) in [
            (&earliest, &none, false),
            (&earliest, &earliest, false),
            (&earliest, &none, true),
            (&earliest, &none, true),
            (&none, &none, false),
            (&earliest, &none, false),
        ] {
            arrivals.observe("jobs", at_source, at_destination);
            assert_eq!(arrivals.deleted_at_destination("jobs", &changes).is_some(), is_deleted);
        }
    }
}
