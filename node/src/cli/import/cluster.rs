//! Collects the client keys of one of MirrorMaker 2's clusters.

use actors::config::cluster_keys::CLIENT_KEYS;
use actors::config::other_keys::ALIASES;
use kafka::config::secret::is_reference;

use super::settings::Settings;
use crate::api::keys::{self, providers::Providers};
use crate::api::secrets::redact;
use crate::api::types::ConfigEntry;
use crate::cli::declarative::file::{self, ClusterSpec};

/// Returns the cluster `alias`, with the keys that the flow with the prefix `flow` uses for it.
pub fn import(settings: &mut Settings, alias: &str, flow: &str, is_source: bool) -> ClusterSpec {
    let (side, role) = if is_source { ("source", "consumer") } else { ("target", "producer") };
    let own = format!("{alias}.");
    let scopes = [
        format!("{flow}{side}.{role}."),
        format!("{flow}{role}.override."),
        format!("{flow}{role}."),
        format!("{flow}{side}.cluster."),
        format!("{own}{role}."),
        own.clone(),
        format!("{own}admin."),
        String::new(),
    ];
    let providers = Providers::new(
        settings.all.iter().map(|s| (s.key.strip_prefix(&own).unwrap_or(&s.key), s.value.as_str())),
    );
    let (mut entries, mut variables) = (Vec::new(), Vec::new());
    for name in CLIENT_KEYS.keys.iter().map(|key| key.name).chain(ALIASES.iter().map(|(alias, _)| *alias)) {
        let keys = scopes.each_ref().map(|scope| format!("{scope}{name}"));
        let Some((value, label)) = settings.take(&keys, "mapped to the cluster's configs") else { continue };
        let mut value = providers.normalize(&value).unwrap_or_else(|problem| {
            settings.refusals.push(format!("{label}: {problem}"));
            String::new()
        });
        // A JAAS line without options names only the login module.
        let is_public = value.is_empty() || (name == "sasl.jaas.config" && !value.contains('='));
        if !is_public && redact(name, &value) != value {
            let variable = file::variable_for(alias, name);
            settings.warnings.push(format!(
                "{label}: is a secret; put its value into the variable {variable} for 'lockstep apply'"
            ));
            value = format!("env:{variable}");
            variables.push((value.clone(), variable));
        } else if value.contains("${") && !is_reference(&value) {
            settings.refusals.push(format!("{label}: has a placeholder; write the value out"));
        }
        entries.push(ConfigEntry { name: name.to_owned(), value });
    }
    let checked = keys::check_cluster(&entries).unwrap_or_else(|error| {
        settings.refusals.extend(error.message.lines().map(|line| format!("cluster '{alias}': {line}")));
        keys::ValidatedConfigs::default()
    });
    settings.warnings.extend(checked.warnings.iter().map(|warning| format!("cluster '{alias}': {warning}")));
    let value = |value: String| match variables.iter().find(|(reference, _)| *reference == value) {
        Some((_, variable)) => file::from_env(variable),
        None => value.into(),
    };
    ClusterSpec {
        name: alias.to_owned(),
        configs: checked.configs.into_iter().map(|(name, text)| (name, value(text))).collect(),
    }
}
