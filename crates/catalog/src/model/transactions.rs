//! Which mirrors have transactions. Only those are staged for a consistent cut (ADR 26).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::CommandError;
use crate::model::{Link, MirrorTopic};

/// The number of topics that the refusal of a wave names. The others are only counted.
const NAMED_TOPICS_MAX: usize = 20;

/// Whether transactions write to a mirror's source topic, or commit offsets in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transactions {
    /// A partition stops before its first transactional batch, and records it.
    #[default]
    Unseen,
    /// The mirror has no part of a transaction yet, and gets none before its first cut.
    Awaited,
    /// The mirror can have parts of transactions.
    Copied,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTransactions {
    /// False if no mirror has ever had a transaction, which spares most links every search.
    pub has_any: bool,
    /// An unstaged mirror that was behind when the last cut was sealed, and may lack records on which the cut depends.
    pub unchecked: Option<Arc<str>>,
    pub companions: Companions,
}

/// The sets of source topics that transactions have used together. Each topic maps to one topic of its set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Companions(Arc<BTreeMap<Arc<str>, Arc<str>>>);

impl Companions {
    /// Merges the sets of these topics.
    pub fn join<'a>(&mut self, topics: impl IntoIterator<Item = &'a Arc<str>>) {
        let topics = BTreeSet::from_iter(topics);
        let labels =
            BTreeSet::from_iter(topics.iter().map(|topic| self.0.get(*topic).unwrap_or(topic).clone()));
        let Some(label) = labels.first().filter(|_| labels.len() > 1) else { return };
        let sets = Arc::make_mut(&mut self.0);
        sets.values_mut().filter(|known| labels.contains(*known)).for_each(|known| known.clone_from(label));
        sets.extend(topics.into_iter().map(|topic| (topic.clone(), label.clone())));
    }

    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        let mut sets = BTreeMap::<_, Vec<_>>::new();
        let before = std::mem::take(self);
        for (topic, label) in before.0.iter().filter(|(topic, _)| keeps(topic)) {
            sets.entry(label).or_default().push(topic);
        }
        sets.into_values().for_each(|set| self.join(set));
    }
}

impl MirrorTopic {
    /// Returns true if the partitions wait before their transactions until the mirror is held.
    pub fn awaits_hold(&self) -> bool {
        self.transactions == Transactions::Awaited && self.may_be_held()
    }
}

impl Link {
    /// Returns true once every node records transactions. Until then, a transactional link stages all its mirrors.
    pub fn tracks_transactions(&self) -> bool {
        self.defaulted.is_some()
    }

    /// Returns true if somebody has set `failover.consistency=transactional`, and so expects transactions.
    pub fn asks_for_cuts(&self) -> bool {
        self.is_transactional() && !self.is_defaulted(Self::CONSISTENCY_KEY)
    }

    /// Returns the mirrors that belong into the link's cut.
    pub fn staged_mirrors(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        let may_stage = self.is_transactional() && (self.transactions.has_any || !self.tracks_transactions());
        may_stage
            .then(|| self.mirrors.values())
            .into_iter()
            .flatten()
            .filter(|mirror| self.is_in_scope(mirror))
    }

    pub fn stages(&self, mirror: &MirrorTopic) -> bool {
        self.is_transactional() && self.is_in_scope(mirror)
    }

    fn is_in_scope(&self, mirror: &MirrorTopic) -> bool {
        !self.tracks_transactions() || (mirror.transactions != Transactions::Unseen && !mirror.is_promoted())
    }

    pub fn uses_cut(&self) -> bool {
        (self.is_transactional() && !self.tracks_transactions()) || self.staged_mirrors().next().is_some()
    }

    /// Returns true if the link needs the grants and the guards for staging topics.
    pub fn expects_staging(&self) -> bool {
        self.asks_for_cuts() || self.uses_cut()
    }

    /// Returns true if only a landing on the cut keeps the mirror's transactions whole.
    pub fn needs_cut(&self, mirror: &MirrorTopic) -> bool {
        self.stages(mirror) && mirror.transactions != Transactions::Awaited
    }

    /// Returns true if a failover without a cut can split a transaction.
    pub fn depends_on_cut(&self) -> bool {
        (self.is_transactional() && !self.tracks_transactions())
            || self.staged_mirrors().any(|mirror| self.needs_cut(mirror))
    }

    /// # Errors
    /// Names the running mirrors whose transactions a promotion of only the mirrors in `wave` would split.
    pub fn check_wave(&self, wave: &BTreeSet<Arc<str>>) -> Result<(), CommandError> {
        if !self.is_transactional() {
            return Ok(());
        }
        let opt_out = format!("set {} to {}", Self::CONSISTENCY_KEY, Self::ORDERED);
        if !self.tracks_transactions() {
            return Err(CommandError::Illegal(format!(
                "link '{}' stages all its topics until every node is upgraded, and a wave would split its \
                 transactions between two clusters; promote the whole link, or first {opt_out}",
                self.name
            )));
        }
        let mut sets = BTreeMap::<_, Vec<&Arc<MirrorTopic>>>::new();
        for mirror in self.staged_mirrors().filter(|mirror| !mirror.is_fenced()) {
            if let Some(label) = self.transactions.companions.0.get(&mirror.source_topic) {
                sets.entry(label).or_default().push(mirror);
            }
        }
        let stays = |mirror: &&Arc<MirrorTopic>| !wave.contains(&mirror.name) && mirror.stop.is_none();
        let is_split = |set: &Vec<&Arc<MirrorTopic>>| {
            set.iter().any(|mirror| wave.contains(&mirror.name)) && set.iter().any(stays)
        };
        let Some(set) = sets.into_values().find(is_split) else { return Ok(()) };
        let names = set.iter().map(|mirror| format!("'{}'", mirror.source_topic));
        let named = phrases::capped(names, NAMED_TOPICS_MAX, |more| format!("{more} more"));
        Err(CommandError::Illegal(format!(
            "the wave would split transactions between two clusters, because these topics belong together: {}; \
             promote them in one wave, or first {opt_out}",
            named.join(", ")
        )))
    }

    /// Notes that a transaction has used the mirror's source topic. A mirror that has caught up then waits for its
    /// first cut. Returns true if anything has changed.
    pub(crate) fn record_transactions(&mut self, topic: &str) -> bool {
        let is_transactional = self.is_transactional();
        let Some(mirror) = self.mirrors.get_mut(topic).filter(|mirror| !mirror.is_fenced()) else {
            return false;
        };
        let can_wait = is_transactional && (mirror.may_be_held() || mirror.cut.staging_topic.is_some());
        let next = match mirror.transactions {
            Transactions::Unseen if can_wait && mirror.ordering.holds_offsets() => Transactions::Awaited,
            Transactions::Awaited if can_wait => Transactions::Awaited,
            _ => Transactions::Copied,
        };
        if next == mirror.transactions {
            return false;
        }
        Arc::make_mut(mirror).transactions = next;
        self.transactions.has_any = true;
        true
    }

    /// Keeps staging the mirrors of a transactional link from before the records of transactions.
    pub(crate) fn keep_staging_all(&mut self) {
        if self.is_transactional() {
            self.transactions.has_any = true;
            self.mirrors
                .values_mut()
                .for_each(|mirror| Arc::make_mut(mirror).transactions = Transactions::Copied);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_that_share_a_topic_merge_and_outlast_the_topic_that_named_them() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(Arc::<str>::from);
        let mut sets = Companions::default();
        sets.join([&a]);
        assert_eq!(sets, Companions::default());
        sets.join([&a, &b]);
        sets.join([&c, &d]);
        assert_ne!(sets.0[&b], sets.0[&c]);
        sets.join([&b, &d]);
        sets.retain(|topic| topic != "a");
        assert_eq!(Vec::from_iter(sets.0.values()), [&b; 3]);
    }
}
