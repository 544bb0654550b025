//! Adds the configs of a request's selection to the request's own configs, and plans what they select.

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::auto_create::preview;
use actors::sync::acls::prerequisites::{self, AclSyncObstacle};
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{ConfigChange, ConfigOperation, CreateLinkRequest, LinkPlan, Selection, text};
use catalog::{Action, Catalog, Feature, Link, defaults};
use data_path::config::auto_create::filters_of;
use settings::filters::Filters;
use settings::link_keys::{ACL_SYNC_ENABLE, ACL_SYNC_KEYS, AUTO_CREATE_FILTERS};
use settings::selection::{self, SelectedConfigs};
use tokio::time::{Instant, timeout};

use crate::api::Api;
use crate::api::preflight::{CHECK_TIMEOUT, no_response};
use crate::error::ApiResult;
use crate::views::fills::Preparing;
use crate::views::link_plan;

/// With the other checks of a new link, this stays below the minute for which the CLI waits.
const DRY_RUN_PLAN_TIMEOUT: Duration = Duration::from_secs(30);
/// The plan of a real creation delays the protection, and the link checks every topic again.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);

pub fn add_to_creation(catalog: &Catalog, body: &mut CreateLinkRequest) -> ApiResult<SelectedConfigs> {
    let selection = &body.selection.clone().unwrap_or_default();
    let overridden: Vec<&str> = body.configs.iter().map(|entry| entry.name.as_str()).collect();
    let mut selected = selection::for_new_link(selection, &overridden)?;
    let configs = body.configs.iter().map(|entry| (entry.name.clone(), entry.value.clone())).collect();
    if !catalog.supports(Feature::SafeDefaults) && (selection.all || Link::is_transactional_by(&configs)) {
        // During an upgrade, such a link must not get less than version 0.5.0 gives it.
        let is_wanted = |name: &str| {
            (selection.all && ![Link::READ_ONLY_KEY, Link::TOPIC_CONFIGS_KEY].contains(&name))
                || name == Link::PURGE_SYNC_KEY
        };
        for (name, value) in defaults::all().filter(|(name, _)| is_wanted(name)) {
            if selected.configs.iter().all(|entry| entry.name != name) {
                selected.set(name, value, &overridden);
            }
        }
    }
    body.configs.extend(selected.configs.iter().cloned());
    Ok(selected)
}

/// Extends `changes`, and returns the warnings.
pub fn add_to_changes(
    link: &Link,
    selection: Option<&Selection>,
    changes: &mut Vec<ConfigChange>,
) -> ApiResult<Vec<String>> {
    let Some(selection) = selection else { return Ok(Vec::from_iter(still_mirrored(link, changes))) };
    let overridden: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
    let SelectedConfigs { configs, mut warnings } =
        selection::for_existing_link(selection, &overridden, &link.configs)?;
    changes.extend(configs.into_iter().map(|entry| ConfigChange {
        name: entry.name,
        value: Some(entry.value),
        operation: ConfigOperation::Set,
    }));
    warnings.extend(still_mirrored(link, changes));
    Ok(warnings)
}

/// Returns the command that lets auto-create mirror the topics whose mirrors were deleted, if `altered` selects them again
/// or newly names them.
pub fn forget_deletions(catalog: &Catalog, link: &Link, altered: &Link) -> Option<Action> {
    let [before, after] = [link, altered].map(|link| {
        let json = AUTO_CREATE_FILTERS.configured(&link.configs);
        json.and_then(|json| Filters::parse_topics(json).ok()).unwrap_or_default()
    });
    let is_named = |filters: &Filters, topic: &str| filters.literal_names().any(|name| name == topic);
    let is_selected_again = |topic: &&Arc<str>| {
        after.includes(topic)
            && (!before.includes(topic) || (is_named(&after, topic) && !is_named(&before, topic)))
    };
    // After a failback, the link's former source topics are mirrors of its former mirrors.
    let topics = catalog.deleted_mirrors.get(&link.id)?.iter().filter(is_selected_again);
    let topics = topics.filter(|topic| !catalog.routes().is_mirrored_back(link, topic));
    let excluded = Vec::from_iter(topics.map(|topic| (topic.clone(), link.deleted_mirror_id(topic))));
    (!excluded.is_empty()).then(|| Action::ForgetTopics {
        link: link.id.clone(),
        excluded,
        stopped: Vec::new(),
    })
}

/// Names the running mirrors whose topics the changes newly exclude.
fn still_mirrored(link: &Link, changes: &[ConfigChange]) -> Option<String> {
    let change = changes.iter().find(|change| change.name == AUTO_CREATE_FILTERS.name)?;
    // The value has not been validated yet.
    let json = change.value.as_deref().filter(|json| settings::filters::check_lengths(json).is_ok())?;
    let filters = Filters::parse_topics(json).ok()?;
    let before = filters_of(link).unwrap_or_default();
    let running = link.mirrors.values().filter(|mirror| mirror.stop.is_none());
    let topics = running.map(|mirror| &mirror.source_topic);
    let mut excluded = topics.filter(|topic| filters.excludes(topic) && !before.excludes(topic)).peekable();
    excluded.peek()?;
    Some(format!(
        "the link still mirrors {}, because an exclusion ends no mirror; to end one, run \
         'lockstep mirror delete TOPIC --link {}'",
        text::named("topic", excluded, MESSAGE_NAMES_MAX),
        link.name
    ))
}

/// Takes the selected ACL sync out of a new link if a cluster has no authorizer. After any other obstacle the sync
/// stays on, so that the link's status keeps reporting the ACLs that are not copied.
pub async fn check_acl_sync(
    api: &Api,
    catalog: &Catalog,
    link: &mut Link,
    selected: &mut SelectedConfigs,
    should_probe: bool,
) {
    let is_selected = selected.configs.iter().any(|entry| ACL_SYNC_KEYS.contains(&entry.name));
    if !ACL_SYNC_ENABLE.is_enabled(&link.configs) {
        return;
    }
    if !should_probe {
        if is_selected {
            selected.warnings.push(format!(
                "the clusters were not checked for an authorizer; if one has none, set \
             {ACL_SYNC_ENABLE} to false"
            ));
        }
        return;
    }
    let checked = timeout(CHECK_TIMEOUT, prerequisites::check(&api.clients, catalog, link)).await;
    let obstacle = match checked.unwrap_or_else(|_| Err(AclSyncObstacle::Other(no_response(CHECK_TIMEOUT)))) {
        Ok(warnings) => return selected.warnings.extend(warnings),
        Err(obstacle) => obstacle,
    };
    let is_explicit = selected.configs.iter().all(|entry| entry.name != ACL_SYNC_ENABLE.name);
    selected.warnings.push(match obstacle {
        AclSyncObstacle::NoAuthorizer { side } => {
            for entry in
                selected.configs.extract_if(.., |entry| !is_explicit && ACL_SYNC_KEYS.contains(&entry.name))
            {
                link.configs.remove(&entry.name);
            }
            format!("ACLs are not synced, because the {side} has no authorizer")
        }
        AclSyncObstacle::Other(why) => format!("the ACL sync is on, but cannot copy anything yet: {why}"),
    });
}

/// Returns what a new link does with the source's topics, unless it selects none.
pub async fn plan(api: &Api, catalog: &Catalog, link: &Link, validate_only: bool) -> Option<LinkPlan> {
    let filters = filters_of(link).filter(|filters| !filters.is_empty())?;
    let deadline = Instant::now() + if validate_only { DRY_RUN_PLAN_TIMEOUT } else { PLAN_TIMEOUT };
    Some(match preview::read(&api.clients, catalog, link, &filters, deadline).await {
        Ok(preview) => link_plan::row(&preview, Preparing::new(&link.name, link.is_preparing, validate_only)),
        Err(why) => link_plan::unknown(&why),
    })
}
