//! Reads the source's ACLs for a set of promotions.

use std::collections::{BTreeMap, BTreeSet};

use access_rules::plan::{is_bounded, is_mass_removal};
use access_rules::record;
use access_rules::scope::Scope;
use access_rules::settings::AclSettings;
use access_rules::stop::topic::SetInput;
use access_rules::upstream;
use catalog::Link;
use catalog::acls::AclState;
use kafka::api::acls::Acl;
use kafka::authorizer::{host, inquiry};

use super::{link_and_settings, principals};
use crate::sync::acls::attempt::{Failure, within};
use crate::sync::acls::authorizers::knows_ranges;
use crate::sync::acls::read::{read, read_topics};
use crate::sync::acls::writer::record_changes;
use crate::sync::side::Side;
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
    if is_mass_removal(gone.len(), total, settings.mass_percent()) {
        gone.clear();
    }
    let before: BTreeMap<_, _> = gone.iter().map(|acl| (acl.clone(), AclState::Withheld)).collect();
    let added = needed.into_iter().map(|acl| (acl, Some(AclState::Withheld)));
    let changes = record::changes(&before, gone.into_iter().map(|acl| (acl, None)).chain(added));
    Ok(record_changes(&*set.context.catalog, &link.id, changes).await?)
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
    let applied = set.context.catalog.applied();
    let link = applied.catalog.links.get(&set.context.link).ok_or(Failure::NotSent)?;
    Ok(settings.prefix.at_destination(&upstream::origin_acls(&applied.catalog, link, &acls).acls))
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
