//! Reads and changes a link's configs.

use std::collections::BTreeMap;

use actors::sync::acls::preview::preview;
use api_model::error::InvalidRequest;
use api_model::states::ConfigSource;
use api_model::{ConfigChange, InheritedConfig, LinkConfigRow, Resource, Selection};
use catalog::{Action, Catalog, Link};
use futures_util::future::BoxFuture;
use settings::link_keys;
use settings::validate::{self, Dialect, lookup, spelling};

use super::clusters::check_cluster_id;
use super::{ChangeOptions, following, links, schema_sync, selection};
use crate::api::preflight::{CHECK_TIMEOUT, no_response};
use crate::api::{Api, alter, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views;

pub const KIND: &str = "KafkaLinkConfigData";

/// The result of a change to a link's configs.
pub struct AlteredLink {
    /// The link with its new configs.
    pub link: Link,
    /// The requested changes, and those of the selection.
    pub changes: Vec<ConfigChange>,
    pub warnings: Vec<String>,
}

/// Validates and submits `changes` and the configs of `selection`. They apply atomically.
pub fn change<'a>(
    api: &'a Api,
    cluster: &'a str,
    link: &'a str,
    mut changes: Vec<ConfigChange>,
    selection: Option<&'a Selection>,
    options: ChangeOptions,
    dialect: Dialect,
) -> BoxFuture<'a, ApiResult<AlteredLink>> {
    Box::pin(async move {
        let left_out = api.caller.leave_out_tolerated(&mut changes, ConfigChange::name_and_value);
        api.caller.require_link_keys(changes.iter().map(|change| change.name.as_str()))?;
        api.caller.require_inline_values(changes.iter().map(ConfigChange::name_and_value))?;
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, link)?;
        let warnings = selection::add_to_changes(link, selection, &mut changes)?;
        let as_reverse = following::of_reverse_link(&applied.catalog, link, &mut changes);
        let mut checked = alter::link(link, &changes)?;
        checked.warnings.extend([left_out, warnings, as_reverse.warnings].concat());
        // The filters decide which groups receive commits at the source.
        if changes.iter().any(|change| link_keys::OFFSET_SYNC_KEYS.contains(&change.name))
            && links::check_sync_back(&applied.catalog, link.source.as_deref(), &checked.configs)?
        {
            api.caller.require_source(&applied.catalog, link)?;
        }
        api.check_secrets(&checked.configs, &link.configs).await?;
        let changes_client_keys = changes
            .iter()
            .any(|change| validate::is_client_key(&change.name) && !lookup::is_registry_key(&change.name));
        if changes_client_keys && options.should_probe {
            let info = api.probe("source", &checked.configs).await.map_err(ApiError::from_probe)?;
            check_cluster_id("bootstrap.servers", Some(&link.source_cluster_id), &info.cluster_id)?;
        }
        api.encrypt_secrets(&mut checked.configs, &link.configs, options.validate_only).await?;
        if dialect == Dialect::Confluent {
            let sent = changes.iter().map(|change| (change.name.as_str(), change.value.as_deref()));
            spelling::remember(&mut checked.configs, sent);
        }
        let action = Action::AlterLinkConfigs {
            link: link.id.clone(),
            expected: link.own_configs(),
            configs: checked.configs.clone(),
        };
        let altered = link.with_own_configs(checked.configs);
        checked.warnings.extend(
            schema_sync::check_link(api, &applied.catalog, Some(link), &altered, options.should_probe)
                .await?,
        );
        if options.should_probe && !link.keeps_record() {
            checked.warnings.extend(super::recovery::creation_warning(api, &applied.catalog, &altered).await);
        }
        if link.keeps_record() && !altered.keeps_record() {
            super::recovery::check_not_taken(api, &applied.catalog, link).await?;
        }
        let may_change_source = api.caller.require_source(&applied.catalog, link).is_ok();
        let as_original = following::of_original(&applied.catalog, link, &altered, may_change_source);
        checked.warnings.extend(as_original.warnings);
        let selected_again = selection::forget_deletions(&applied.catalog, link, &altered);
        let mut actions = vec![action];
        if changes.iter().any(|change| change.name == link_keys::START_OFFSET.name) {
            actions.extend(super::latest::record(api, &applied.catalog, &altered).await?);
        }
        if link.awaits_confirmation() && resumes(&changes, &altered) {
            if options.validate_only {
                actions.clear();
            }
            api.submit(Action::ConfirmLink { link: link.id.clone() }, options.validate_only).await?;
        }
        for action in
            as_original.actions.into_iter().chain(actions).chain(as_reverse.actions).chain(selected_again)
        {
            api.submit(action, options.validate_only).await?;
        }
        if !options.validate_only && !altered.keeps_record() {
            checked.warnings.extend(super::recovery::remove(api, &applied.catalog, link).await);
        }
        if options.validate_only
            && changes.iter().any(|change| link_keys::ACL_SYNC_KEYS.contains(&change.name))
        {
            checked.warnings.extend(preview_acl_sync(api, &applied.catalog, &altered).await);
        }
        if altered.is_read_only() && !link.is_read_only() {
            let topics = altered.mirrors.keys().filter(|topic| altered.may_close(topic)).cloned().collect();
            checked
                .warnings
                .extend(super::read_only::warnings(api, &applied.catalog, &altered, topics).await);
        }
        Ok(AlteredLink { link: altered, changes, warnings: checked.warnings })
    })
}

fn resumes(changes: &[ConfigChange], altered: &Link) -> bool {
    matches!(changes, [only] if only.name == Link::PAUSED_KEY) && !altered.is_paused()
}

/// Returns one line for each change that the ACL sync would make with the link's configs, or a line that explains why
/// the preview failed.
async fn preview_acl_sync(api: &Api, catalog: &Catalog, link: &Link) -> Vec<String> {
    let previewed = tokio::time::timeout(CHECK_TIMEOUT, preview(&api.clients, catalog, link)).await;
    match previewed.unwrap_or_else(|_| Err(no_response(CHECK_TIMEOUT))) {
        Ok(preview) => preview.lines,
        Err(error) => vec![format!("cannot preview the changes of AclSync: {error}")],
    }
}

/// Works like [`change`] for one key, but refuses a key that has no effect.
pub async fn change_one(
    api: &Api,
    cluster: &str,
    link: &str,
    change: ConfigChange,
    options: ChangeOptions,
) -> ApiResult<AlteredLink> {
    if validate::link_key(&change.name)?.is_none() {
        return Err(ApiError::invalid(&change.name, "has no effect in Lockstep"));
    }
    self::change(api, cluster, link, vec![change], None, options, Dialect::Lockstep).await
}

/// Returns one config of a link.
pub fn describe(api: &Api, cluster: &str, link: &str, name: &str) -> ApiResult<Resource<LinkConfigRow>> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, link)?;
    if let Some(row) =
        config_rows_with_origins(&applied.catalog, link).into_iter().find(|row| row.body.name == name)
    {
        return Ok(row);
    }
    let unknown = |error: InvalidRequest| ApiError::not_found(error.message);
    validate::link_key(name).map_err(unknown)?;
    let message = format!("'{name}' is not set on link '{}' and has no default", link.name);
    Err(ApiError::not_found(message))
}

/// Returns the keys that were set, and the defaults of the other link keys.
pub fn config_rows(link: &Link) -> Vec<Resource<LinkConfigRow>> {
    let defaults: Vec<_> =
        link_keys::all().filter_map(|key| Some((key.name, key.text_if_absent()?))).collect();
    let mut values: BTreeMap<&str, (&str, bool)> = BTreeMap::new();
    values.extend(defaults.iter().map(|(name, default)| (*name, (default.as_str(), false))));
    values.extend(link.source.as_deref().map(|source| (validate::SOURCE_CLUSTER, (source, true))));
    let set = link.configs.iter().filter(|(key, _)| !spelling::is_spelling(key));
    values.extend(set.map(|(key, value)| (key.as_str(), (value.as_str(), !link.is_defaulted(key)))));
    values.into_iter().map(|(name, (value, was_set))| config_row(link, name, value, was_set)).collect()
}

/// Works like [`config_rows`], and marks the values that a reverse link has from its original.
pub fn config_rows_with_origins(catalog: &Catalog, link: &Link) -> Vec<Resource<LinkConfigRow>> {
    let mut rows = config_rows(link);
    let Some(following) = &link.following else { return rows };
    let link_name = catalog.original_of(link).map(|(original, _)| original.name.to_string());
    for row in rows.iter_mut().filter(|row| !row.body.is_default && following.follows(&row.body.name)) {
        row.body.inherited = Some(InheritedConfig { link_name: link_name.clone() });
    }
    rows
}

pub fn config_row(link: &Link, name: &str, value: &str, was_set: bool) -> Resource<LinkConfigRow> {
    let read_only = link_keys::is_immutable(name);
    let value = settings::secrets::redact(name, value);
    let sensitive = settings::secrets::is_sensitive(name) || value == settings::secrets::HIDDEN;
    let row = LinkConfigRow {
        cluster_id: link.destination_cluster_id.to_string(),
        link_name: link.name.to_string(),
        name: name.to_owned(),
        value,
        read_only,
        sensitive,
        is_default: !was_set,
        is_read_only: read_only,
        is_sensitive: sensitive,
        source: if was_set { ConfigSource::DynamicClusterLinkConfig } else { ConfigSource::DefaultConfig },
        synonyms: Vec::new(),
        inherited: None,
    };
    views::resource(KIND, format!("{}/configs/{name}", views::link_path(link)), row)
}
