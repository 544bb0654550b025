//! Plans the commits with which one group follows the source, from its positions and their authors.

use catalog::positions::SavedPosition;
use catalog::routes::Hop;
use catalog::{Catalog, Link};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};
use tokio::time::Instant;

use crate::ledger::Ledger;
use crate::plan::{self, Author, CommitPlan, OffsetSyncPolicy, Rules, Targets};
use crate::settings::OffsetSettings;

#[derive(Clone, Copy)]
pub struct Follower<'a> {
    /// The catalog before any position was read.
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    /// True after the fence of a stop, when no rewind follows any more.
    pub is_final: bool,
    pub now: Instant,
}

/// Returns true if a link to a third cluster has synced the position back from its copy of the mirror, where the group
/// runs. That link saves a position only after it has stopped changing, so a lower saved offset counts too.
pub fn is_from_next_hop(
    catalog: &Catalog,
    link: &Link,
    group: &str,
    at: &TopicPartition,
    found: &GroupOffset,
) -> bool {
    let has_synced_back = |hop: Hop<'_>| {
        let settings = OffsetSettings::of(&hop.link.configs).filter(|settings| settings.syncs_back)?;
        let key = hop.link.key(&hop.mirror.name);
        let record = catalog.saved_position(&key, &settings.at_destination(group), at.partition)?.fingerprint;
        // Applied to a saved record, `synced_back` returns the committed offset. Lockstep's own yields a negative one.
        Some((0..=found.offset).contains(&record.synced_back().offset))
    };
    !found.has_leader_epoch
        && catalog.routes().next_hops(link, &at.topic).any(|hop| has_synced_back(hop) == Some(true))
}

impl Follower<'_> {
    fn record(self, group: &str, at: &TopicPartition) -> Option<SavedPosition> {
        self.catalog.saved_position(&self.link.key(&at.topic), group, at.partition)
    }

    /// Enters the destination's `current` positions into the ledger, and returns the commits that lead to `targets`.
    pub fn plan(
        self,
        ledger: &mut Ledger,
        group: &str,
        targets: &Targets,
        rules: Rules,
        current: &GroupOffsets,
    ) -> CommitPlan {
        for at in targets.keys().filter(|at| !current.contains_key(*at)) {
            ledger.set_missing(group, at);
        }
        let carrying = self
            .link
            .carried_groups
            .contains(group)
            .then(|| OffsetSettings::of(&self.link.configs))
            .flatten();
        let awaits_wave =
            carrying.as_ref().is_some_and(|settings| settings.awaits_wave(self.catalog, self.link, group));
        let has_arrived =
            carrying.is_some_and(|settings| settings.has_arrived(self.catalog, self.link, group));
        let mut taken_over = Vec::new();
        let mut plan = plan::plan(targets, current, rules, |at, found| {
            let record = self.record(group, at);
            let predates_arrival = (awaits_wave || has_arrived)
                && ledger.predates_arrival((group, has_arrived), at, found, record, self.now);
            let author = ledger.observe(group, at, found, record, self.now);
            let may_be_left = !awaits_wave && self.may_predate_reversal(group, at, found);
            if author == Author::Other && (may_be_left || rules.policy == OffsetSyncPolicy::KeepDestination) {
                ledger.set_foreign(group, at, self.now);
            }
            let is_inherited = matches!(author, Author::BeforeMirror | Author::Unknown);
            if is_inherited && may_be_left {
                taken_over.push(at.clone());
                return Author::Lockstep;
            }
            // The last commit before a crash, or one whose response was lost, has no record.
            if author == Author::Unknown && targets.get(at) == Some(found) {
                ledger.adopt(group, at, found, self.now);
                return author;
            }
            let is_restored = ledger.is_restored(group, at, found, record);
            let may_rewind = (is_inherited && (is_restored || self.rewinds_inherited(at)))
                || (has_arrived && author == Author::SyncedBack);
            // A failover has kept the group's last commit on the mirror from going back, and the group has read on since.
            let is_overtaken =
                predates_arrival && targets.get(at).is_some_and(|target| target.offset > found.offset);
            if may_rewind || is_overtaken { Author::Lockstep } else { author }
        });
        plan.kept.retain(|kept| {
            !is_from_next_hop(self.catalog, self.link, group, &kept.partition, &current[&kept.partition])
        });
        if self.is_final {
            plan.complete_metadata(targets, current);
        } else {
            plan.take_over(taken_over, targets, current);
        }
        plan
    }

    /// Returns true if a group may have left this position when the topic was still the source. The catalog gets a
    /// record once the sync has taken the position over, or has seen another client change it.
    fn may_predate_reversal(self, group: &str, at: &TopicPartition, found: &GroupOffset) -> bool {
        let mirror = self.link.mirrors.get(&at.topic);
        let Some(former) = mirror.and_then(|mirror| mirror.former_source.as_ref()) else { return false };
        former.topic.ends.get(at.partition as usize).is_some_and(|end| found.offset <= *end)
            && self.record(group, at).is_none()
    }

    /// Returns true for a reversed topic of a link with cuts. It keeps the offsets of the transactions that the failover
    /// has lost, while the failback has removed their results from the other topics.
    fn rewinds_inherited(self, at: &TopicPartition) -> bool {
        let has_cuts =
            |link: &Link| link.asks_for_cuts() || (link.is_transactional() && link.transactions.has_any);
        (has_cuts(self.link) || self.catalog.routes().opposite(self.link).any(has_cuts))
            && self.link.mirrors.get(&at.topic).is_some_and(|mirror| mirror.former_source.is_some())
    }
}
