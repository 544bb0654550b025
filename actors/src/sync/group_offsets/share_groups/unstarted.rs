//! Copies the configs of share groups that have not started. Such configs decide where a group will start.

use std::collections::BTreeSet;

use catalog::share_groups::ConfigHistory;
use catalog::stop::SHARE_GROUPS;
use kafka::api::{group_configs, share_groups};
use kafka::{Error, ErrorCode};
use offset_rules::arrivals::{self, ConfigReading, Standing};
use offset_rules::config_route::{self, ConfigRoute};
use offset_rules::share;

use super::cluster::Cluster;
use super::pass::Pass;
use super::records;
use super::unsynced::{Reason, Unsynced};
use crate::sync::group_offsets::requests::coordinators::{self, Listing};
use crate::sync::side::Side;

const NOT_LISTED: &str = "one that has not started gets its configs only if the filters name it, so grant Lockstep \
     DESCRIBE_CONFIGS on the source cluster, or name each group";

/// The result for the selected ids that have configs at the source, and no group there yet.
#[derive(Default)]
pub struct Unstarted {
    pub unsynced: Unsynced,
    /// The reason why the last attempt to list these ids has failed.
    pub remark: Option<String>,
    /// True if a pattern selects ids that Lockstep may not list, and the destination could run their groups.
    pub is_unlisted: bool,
}

/// Returns the remark about the `unsynced` groups, and about those that are [unlisted](Unstarted::is_unlisted).
pub fn remark(unsynced: &Unsynced, is_unlisted: bool) -> Option<String> {
    match unsynced.remark() {
        Some(named) if is_unlisted => Some(format!("{named}; {NOT_LISTED}")),
        None if is_unlisted => Some(format!("{SHARE_GROUPS}: {NOT_LISTED}")),
        named => named,
    }
}

/// Copies the configs of the groups that have not started. `is_passed` is true for those that read the link's topics.
///
/// # Errors
/// Returns the reason why those groups could not be listed.
pub(super) async fn sync(pass: &Pass<'_>, is_passed: impl Fn(&str) -> bool) -> Result<Unstarted, Reason> {
    let failed = |error| Reason::of_error(Side::Source, "DESCRIBE_CONFIGS", &error);
    let filters = &pass.settings.filters;
    let mut result = Unstarted::default();
    let (mut ids, is_listed) = match group_configs::list(&pass.source.any_broker().await.map_err(failed)?)
        .await
    {
        Ok(ids) => (ids.into_iter().filter(|id| filters.includes(id)).collect::<BTreeSet<_>>(), true),
        Err(Error::Broker { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED, .. }) => {
            result.is_unlisted = !filters.has_only_literal_names() && are_offered_by_both(pass).await?;
            (filters.literal_names().filter(|id| filters.includes(id)).map(str::to_owned).collect(), false)
        }
        Err(error) => return Err(failed(error)),
    };
    // The source may no longer list an id whose last config was deleted.
    let mut known = records::groups(pass.context);
    known.retain(|group| records::get(pass.context, group).configs != ConfigHistory::default());
    ids.extend(known.iter().filter_map(|group| pass.settings.at_source(group)).map(str::to_owned));
    let route = |id: &str| config_route::of(&pass.context.applied.catalog, pass.link, id);
    ids.retain(|id| route(id) != ConfigRoute::Returns);
    if ids.is_empty() {
        return Ok(result);
    }
    let existing = list(Side::Source, pass, |id| ids.contains(id)).await?;
    let mut unpassed =
        Vec::from_iter(existing.share_groups.iter().map(|id| pass.settings.at_destination(id)));
    unpassed.retain(|group| !is_passed(group));
    let used = Cluster::source(pass.source, pass.link).read_topics(&unpassed, &mut result.unsynced).await;
    let others = existing.confirmed.values().flatten().chain(existing.unconfirmed.keys());
    for id in others.chain(&existing.share_groups) {
        ids.remove(id);
    }
    // A group that has started on other topics gets no more configs, but its earlier copies may do harm.
    let mut elsewhere = BTreeSet::new();
    for (group, topics) in used {
        let has_started = arrivals::has_started(&pass.context.applied.catalog, pass.link, &topics);
        if !has_started || !records::get(pass.context, &group).configs.written.is_empty() {
            ids.extend(pass.settings.at_source(&group).map(str::to_owned));
            elsewhere.extend(has_started.then_some(group));
        }
    }
    let ids: Vec<String> = ids.iter().map(|id| pass.settings.at_destination(id)).collect();
    let mut unread = Unsynced::default();
    let mut at_source = Cluster::source(pass.source, pass.link).configs(&ids, &mut unread).await;
    // Without the list, nothing suggests that a named group has any config.
    if is_listed {
        result.unsynced = unread;
    }
    at_source.retain(|group, configs| share::has_needed_config(configs) || known.contains(group.as_str()));
    let circles = |group: &str| pass.settings.at_source(group).map(route) == Some(ConfigRoute::Circles);
    for (group, _) in at_source.extract_if(.., |group, _| circles(group)) {
        result.unsynced.add(&group, Reason::Circles);
    }
    let ids: Vec<String> = at_source.keys().cloned().collect();
    if ids.is_empty() {
        return Ok(result);
    }
    let at_destination = match list_destination(pass, &ids).await {
        Ok(listing) => listing,
        Err(reason) => {
            result.unsynced.add_all(&ids, &reason);
            return Ok(result);
        }
    };
    let running = Vec::from_iter(at_destination.share_groups.iter().cloned());
    let topics = Cluster::destination(pass.destination).read_topics(&running, &mut result.unsynced).await;
    let unknown = BTreeSet::new();
    for (group, current) in Cluster::destination(pass.destination).configs(&ids, &mut result.unsynced).await {
        let Some(wanted) = at_source.get(&group) else { continue };
        let reading = ConfigReading { at_source: wanted, at_destination: &current };
        let topics =
            at_destination.share_groups.contains(&group).then(|| topics.get(&group).unwrap_or(&unknown));
        let standing = Standing::of_unstarted(&pass.context.applied.catalog, pass.link, topics);
        let copied = if elsewhere.contains(&group) {
            records::update(pass.context, &group, |record| {
                reading.observe(&mut record.configs);
                arrivals::copy_in_own_group(&record.configs, standing).map_or(Ok(()), |copy| Err(copy.into()))
            })
        } else {
            let mirrors = pass.mirrors.iter().take(1).map(|mirror| (mirror.name.clone(), mirror.producer));
            pass.copy_configs(&group, reading, standing, mirrors.collect()).await
        };
        if let Err(reason) = copied {
            result.unsynced.add(&group, reason);
        }
    }
    records::save(pass.context).await;
    Ok(result)
}

/// The printed grants include the list of configs under the same condition.
async fn are_offered_by_both(pass: &Pass<'_>) -> Result<bool, Reason> {
    for (side, client) in [(Side::Source, pass.source), (Side::Destination, pass.destination)] {
        let connection =
            client.any_broker().await.map_err(|error| Reason::of_error(side, "DESCRIBE", &error))?;
        if !share_groups::are_offered(&connection) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn list_destination(pass: &Pass<'_>, sorted_ids: &[String]) -> Result<Listing, Reason> {
    let connection = pass.destination.any_broker().await;
    let connection = connection.map_err(|error| Reason::of_error(Side::Destination, "DESCRIBE", &error))?;
    if !group_configs::are_offered(&connection) {
        return Err(Reason::Unsupported(Side::Destination.name()));
    }
    list(Side::Destination, pass, |id| sorted_ids.binary_search_by(|known| known.as_str().cmp(id)).is_ok())
        .await
}

async fn list(side: Side, pass: &Pass<'_>, is_wanted: impl Fn(&str) -> bool) -> Result<Listing, Reason> {
    let client = match side {
        Side::Source => pass.source,
        Side::Destination => pass.destination,
    };
    let failed = |error| Reason::of_error(side, "DESCRIBE", &error);
    let brokers = client.metadata(Some(&[])).await.map_err(failed)?;
    let mut listing = coordinators::list(client, &brokers, is_wanted).await;
    match listing.failures.pop_first() {
        Some((_, error)) => Err(failed(error)),
        None => Ok(listing),
    }
}
