//! Collects the client keys of MirrorMaker 2's clusters, and lists each cluster once.

use std::collections::BTreeSet;

use api_model::ConfigEntry;
use api_model::names::check_name;
use kafka::config::secret::is_reference;
use settings::cluster_keys::CLIENT_KEYS;
use settings::other_keys::ALIASES;
use settings::secrets::redact;
use settings::validate;
use settings::validate::providers::Providers;

use super::settings::{FlowKeys, Setting, Settings};
use crate::declarative::file::{self, ClusterSpec, Variables, unique_name};

#[derive(Default)]
pub struct Clusters {
    known: Vec<Cluster>,
    names: BTreeSet<String>,
}

struct Cluster {
    name: String,
    alias: String,
    keys: Vec<Setting>,
}

impl Clusters {
    /// Adds the source and the target of a flow, and returns their names. The addresses identify a cluster, because
    /// two connectors or resources may use one alias for different clusters.
    pub fn add(&mut self, settings: &mut Settings, flow: &FlowKeys) -> [String; 2] {
        let mut other_end = String::new();
        [(&flow.source, "source", "consumer"), (&flow.target, "target", "producer")].map(
            |(alias, side, role)| {
                let keys = client_keys(
                    settings,
                    &format!("{}{alias}.", flow.clusters_scope),
                    &flow.scope,
                    side,
                    role,
                );
                let is_same = |known: &&Cluster| match addresses(&keys) {
                    wanted if wanted.is_empty() => known.alias == *alias,
                    wanted => !wanted.is_disjoint(&addresses(&known.keys)),
                };
                let candidates = self.known.iter().filter(|known| known.name != other_end).filter(is_same);
                other_end = match candidates.min_by_key(|known| known.alias != *alias) {
                    Some(known) => {
                        let differs = |new: &&Setting| {
                            !known.keys.iter().any(|old| old.key == new.key && old.value == new.value)
                        };
                        settings.warnings.extend(keys.iter().filter(differs).map(|new| {
                            format!(
                                "{}: is left out, because cluster '{}' has the configs of an earlier flow",
                                new.label, known.name
                            )
                        }));
                        known.name.clone()
                    }
                    None => {
                        let wanted = if check_name("alias", alias).is_ok() { alias.as_str() } else { side };
                        let name = unique_name(&mut self.names, wanted, '-');
                        self.known.push(Cluster { name: name.clone(), alias: alias.clone(), keys });
                        name
                    }
                };
                other_end.clone()
            },
        )
    }

    pub fn finish(self, settings: &mut Settings) -> Vec<ClusterSpec> {
        let mut variables = Variables::default();
        self.known.into_iter().map(|cluster| write(cluster, settings, &mut variables)).collect()
    }
}

fn addresses(keys: &[Setting]) -> BTreeSet<&str> {
    let lists = keys.iter().filter(|setting| setting.key == "bootstrap.servers");
    lists
        .flat_map(|list| list.value.split(','))
        .map(str::trim)
        .filter(|address| !address.is_empty())
        .collect()
}

/// Returns the keys that a flow uses for one of its clusters. `own` and `flow` are the prefixes of their keys.
fn client_keys(settings: &mut Settings, own: &str, flow: &str, side: &str, role: &str) -> Vec<Setting> {
    let scopes = [
        format!("{flow}{side}.{role}."),
        format!("{flow}{role}.override."),
        format!("{flow}{role}."),
        format!("{flow}{side}.cluster."),
        format!("{own}{role}."),
        own.to_owned(),
        format!("{own}admin."),
        String::new(),
    ];
    let providers = Providers::new(
        settings.all.iter().map(|s| (s.key.strip_prefix(own).unwrap_or(&s.key), s.value.as_str())),
    );
    let mut found = Vec::new();
    for name in CLIENT_KEYS.keys.iter().map(|key| key.name).chain(ALIASES.iter().map(|(alias, _)| *alias)) {
        let keys = scopes.each_ref().map(|scope| format!("{scope}{name}"));
        let Some((value, label)) = settings.take(&keys, "mapped to the cluster's configs") else { continue };
        let value = providers.normalize(&value).unwrap_or_else(|problem| {
            settings.refusals.push(format!("{label}: {problem}"));
            String::new()
        });
        found.push(Setting::new(name.to_owned(), &value, label));
    }
    found
}

/// Validates a cluster, and replaces its secrets with variables.
fn write(cluster: Cluster, settings: &mut Settings, names: &mut Variables) -> ClusterSpec {
    let (alias, mut entries, mut variables) = (cluster.name.as_str(), Vec::new(), Vec::new());
    for Setting { key: name, mut value, label, .. } in cluster.keys {
        // A JAAS line without options names only the login module.
        let is_public = value.is_empty() || (name == "sasl.jaas.config" && !value.contains('='));
        if !is_public && redact(&name, &value) != value {
            let variable = names.assign(alias, &name);
            settings.warnings.push(format!(
                "{label}: is a secret; put its value into the variable {variable} for 'lockstep apply'"
            ));
            value = format!("env:{variable}");
            variables.push((value.clone(), variable));
        } else if value.contains("${") && !is_reference(&value) {
            settings.refusals.push(format!("{label}: has a placeholder; write the value out"));
        }
        entries.push(ConfigEntry { name, value });
    }
    let checked = validate::check_cluster(&entries).unwrap_or_else(|error| {
        settings.refusals.extend(error.message.lines().map(|line| format!("cluster '{alias}': {line}")));
        validate::ValidatedConfigs::default()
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
