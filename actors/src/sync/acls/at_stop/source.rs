//! Reads the source's ACLs for a set of promotions.

use std::collections::{BTreeMap, BTreeSet};

use catalog::Link;
use catalog::acls::AclState;
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::{host, inquiry};

use super::topic::SetInput;
use super::{link_and_settings, principals};
use crate::sync::acls::access::facts::knows_ranges;
use crate::sync::acls::attempt::{Failure, within};
use crate::sync::acls::deny_overlap::MissingDenies;
use crate::sync::acls::mirrors::grants_write_by_pattern;
use crate::sync::acls::plan::{is_bounded, is_mass_removal};
use crate::sync::acls::read::{acls_from_destination, read, read_topics};
use crate::sync::acls::record;
use crate::sync::acls::scope::Scope;
use crate::sync::acls::settings::AclSettings;
use crate::sync::group_offsets::read::Side;
use crate::sync::stop_set::{ByTopic, StopSet};

/// Brings the catalog's record of the topics' ACLs up to date, so that any node can finish the stop without the source.
pub async fn read_before_fence(set: &StopSet<'_>) -> ByTopic<()> {
    let Some((link, settings)) = link_and_settings(set.context) else { return set.all(&Ok(())) };
    match Box::pin(update_record(set, &link, &settings)).await {
        // The step after the fence meets the same refusal, and reports it.
        Ok(()) | Err(Failure::Refused(_)) => set.all(&Ok(())),
        Err(failure) => set.all(&Err(failure.into_wait(Side::Source))),
    }
}

async fn update_record(set: &StopSet<'_>, link: &Link, settings: &AclSettings) -> Result<(), Failure> {
    // The changes name the states from before the read, so they cannot undo what a later round has recorded.
    let applied = set.context.catalog.applied();
    let catalog = &applied.catalog;
    let at_source = current_acls(set, settings).await?;
    let own_principals = principals(set, set.context.clusters.source(), settings).await?;
    let input =
        SetInput { catalog, link, settings, at_source: Some(&at_source), own_principals: &own_principals };
    let mut needed = BTreeSet::new();
    let mut gone = BTreeSet::new();
    for mirror in set.mirrors {
        let topic = input.topic(mirror);
        needed.extend(topic.plan().needed_in_record());
        gone.extend(topic.plan().obsolete_in_record());
    }
    needed.extend(input.denies_limiting(&needed));
    needed.retain(|acl| is_bounded(acl) && record::state(catalog, &link.id, &record::binding(acl)).is_none());
    let total = catalog.acls.get(&link.id).map_or(0, |record| record.acls.len());
    if is_mass_removal(gone.len(), total, settings.delete_max_percent) {
        gone.clear();
    }
    let before: BTreeMap<_, _> = gone.iter().map(|acl| (acl.clone(), AclState::Withheld)).collect();
    let added = needed.into_iter().map(|acl| (acl, Some(AclState::Withheld)));
    let changes = record::changes(&before, gone.into_iter().map(|acl| (acl, None)).chain(added));
    Ok(record::record(&*set.context.catalog, &link.id, changes).await?)
}

impl SetInput<'_> {
    /// Returns the source's known DENY ACLs that limit a write pattern among `acls`, on any topic.
    pub(super) fn denies_limiting(&self, acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let patterns = Vec::from_iter(acls.iter().filter(|acl| grants_write_by_pattern(acl)));
        if patterns.is_empty() {
            return BTreeSet::new();
        }
        let mut denies = match self.at_source {
            Some(all) => all - &acls_from_destination(self.catalog, self.link),
            None => record::denies(self.catalog, &self.link.id),
        };
        denies.retain(|acl| {
            acl.permission == Permission::Deny && !self.own_principals.contains(&*acl.principal)
        });
        let denies: MissingDenies<'_> = denies.iter().collect();
        patterns.into_iter().flat_map(|pattern| denies.limiting(pattern)).cloned().collect()
    }
}

/// Returns the source's ACLs for the topics and its DENY ACLs for all topics, in their destination form.
pub(super) async fn current_acls(
    set: &StopSet<'_>,
    settings: &AclSettings,
) -> Result<BTreeSet<Acl>, Failure> {
    let mut acls = read_broker(set, settings, set.attempt).await?;
    // One broker's view may be stale, so an ACL counts as revoked only if a second list lacks it too.
    if lacks_withheld(set, &acls) {
        acls.extend(read_broker(set, settings, set.attempt + 1).await?);
    }
    Ok(acls)
}

async fn read_broker(
    set: &StopSet<'_>,
    settings: &AclSettings,
    broker: usize,
) -> Result<BTreeSet<Acl>, Failure> {
    let clusters = &set.context.clusters;
    let topics: Option<Vec<&str>> =
        set.mirrors.iter().map(|mirror| settings.prefix.topic_at_source(&mirror.name)).collect();
    let response = match topics {
        Some(topics) => {
            within(Side::Source, set.limit, read_topics(clusters.source(), &topics, broker)).await?
        }
        None => within(Side::Source, set.limit, read(clusters.source(), &Scope::Topics, broker)).await?,
    };
    let mut acls = response.described.acls;
    // A range that the source ignores must not come into effect at the destination.
    if inquiry::has_ranges(&acls)
        && !within(Side::Source, set.limit, inquiry::knows_ranges(&response.connection)).await?
        && within(Side::Destination, set.limit, knows_ranges(clusters.destination())).await?
    {
        acls.retain(|acl| !host::is_range(&acl.host));
    }
    Ok(settings.prefix.at_destination(&acls))
}

/// Returns true if `list` lacks a withheld ACL that can affect one of the topics.
fn lacks_withheld(set: &StopSet<'_>, list: &BTreeSet<Acl>) -> bool {
    let applied = set.context.catalog.applied();
    let mut recorded = set
        .mirrors
        .iter()
        .flat_map(|mirror| record::recorded_for(&applied.catalog, &set.context.link, &mirror.name));
    recorded.any(|(acl, state)| state == AclState::Withheld && !list.contains(&acl))
}
