//! Withholds write access to the topics that auto-create is about to mirror.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::grants::{grants_change, grants_change_by_pattern, grants_write, matching};
use access_rules::plan::AclPlan;
use access_rules::record;
use access_rules::settings::{AclSettings, WriteOnMirrors};
use catalog::acls::AclState;
use catalog::{Catalog, Link};
use data_path::config::auto_create::{filters_of, select_topics};
use kafka::Error;
use kafka::api::acls::Acl;
use settings::filters::Filters;

use super::authorizers::Clusters;

/// This many names make a request of at most 250 KB. A longer list is replaced by a request for all topics.
const NAMES_MAX: usize = 1_000;

/// Turns the planned creation of such ACLs into their record as withheld. It reads nothing if the plan has none.
pub(super) async fn withhold(
    clusters: Clusters<'_>,
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    plan: &mut AclPlan,
) {
    let Some(filters) = filters_of(link) else { return };
    let selected_topic = |acl: &Acl| {
        settings.prefix.topic_at_source(&acl.resource_name).is_some_and(|name| filters.includes(name))
    };
    let may_open = |acl: &&Acl| grants_change_by_pattern(acl) || (grants_change(acl) && selected_topic(acl));
    let grants: Vec<Acl> = plan.create.iter().filter(may_open).cloned().collect();
    if grants.is_empty() || settings.write_on_mirrors != WriteOnMirrors::AtStop {
        return;
    }
    let upcoming = Box::pin(upcoming_mirrors(clusters, catalog, link, settings, &filters, &grants)).await;
    for acl in grants {
        let why = match upcoming.as_ref().map(|topics| matching(topics, &acl).next()) {
            Ok(Some(topic)) => format!(
                "allows {} topic '{topic}', which is about to be mirrored: it is withheld until the promotion or failover",
                if grants_write(&acl) { "writes to" } else { "changes of" }
            ),
            Ok(None) => continue,
            // A retry would fail too. A later round deletes the ACL if its topic becomes a mirror.
            Err(error) if error.is_beyond_limits() => continue,
            Err(error) => format!("waits for the list of the topics that are about to be mirrored: {error}"),
        };
        plan.create.remove(&acl);
        // The list may be older than the ACL, which must stay Lockstep's until a round can delete it.
        if record::state(catalog, &link.id, &record::binding(&acl)) != Some(AclState::Written) {
            plan.record.insert(acl.clone(), Some(AclState::Withheld));
        }
        plan.remarks.insert(acl, why);
    }
}

/// Returns the names of the future mirrors that the grants cover.
async fn upcoming_mirrors(
    clusters: Clusters<'_>,
    catalog: &Catalog,
    link: &Link,
    settings: &AclSettings,
    filters: &Filters,
    grants: &[Acl],
) -> Result<BTreeSet<Arc<str>>, Error> {
    let named: BTreeSet<&str> =
        grants.iter().filter_map(|acl| settings.prefix.topic_at_source(&acl.resource_name)).collect();
    let named = Vec::from_iter(named);
    let asks_by_name = named.len() <= NAMES_MAX && !grants.iter().any(grants_change_by_pattern);
    // The list may be large, and must not delay other requests.
    let source = clusters.source.with_own_connections(clusters.source.request_timeout());
    let at_source = source.metadata(asks_by_name.then_some(&named[..])).await?;
    let plan = select_topics(catalog, link, filters, &at_source);
    let selected = plan.topics.iter().chain(plan.on_other_links.keys());
    let selected: BTreeSet<Arc<str>> = selected.map(|topic| link.mirror_name(topic).into()).collect();
    let mut upcoming: BTreeSet<Arc<str>> =
        grants.iter().flat_map(|acl| matching(&selected, acl)).cloned().collect();
    // Auto-create takes over no topic that the destination already has.
    for chunk in Vec::from_iter(upcoming.clone()).chunks(NAMES_MAX) {
        let names: Vec<&str> = chunk.iter().map(|name| &**name).collect();
        for (name, topic) in clusters.destination.metadata(Some(&names)).await?.topics {
            if topic.is_ok() {
                upcoming.remove(name.as_str());
            }
        }
    }
    Ok(upcoming)
}
