//! The keys of a MirrorMaker 2 configuration, and the record of what became of each.

use std::collections::{BTreeMap, BTreeSet};

use kafka::config::properties;
use serde_json::Value;
use settings::validate::lookup::{Lookup, Owner, has_key_form};

/// Flows and connectors are compared with each other, so their number is limited.
pub const FLOWS_MAX: usize = 1_000;
/// The beginnings of the keys that configure MirrorMaker 2's own machinery.
const MACHINERY: &str = "tasks.max emit. offset.lag. offset-syncs. checkpoints. heartbeats. exactly.once. offset.storage. \
     config.storage. status.storage. offset.flush. refresh. sync. replication.policy. dedicated.mode. listeners rest. \
     group.id config.providers use.incremental. poll.timeout. timeout. key.converter value.converter header.converter \
     name plugin. errors.";

/// One key in the spelling of `mm2.properties`. The type has no `Debug`, because the value may be a secret.
#[derive(Clone)]
pub struct Setting {
    pub key: String,
    pub value: String,
    /// The place in the user's file.
    pub label: String,
    pub outcome: Option<String>,
}

impl Setting {
    pub fn new(key: String, value: &str, label: String) -> Self {
        Self { key, value: value.to_owned(), label, outcome: None }
    }
}

/// The aliases of a flow, and the prefixes under which its keys are found.
pub struct FlowKeys {
    pub source: String,
    pub target: String,
    /// The prefix of the flow's own keys.
    pub scope: String,
    /// The text before the alias in the keys of a cluster. It separates the resources of one file.
    pub clusters_scope: String,
    /// The major version of MirrorMaker 2's Kafka, if the file names it.
    pub kafka_major: Option<u32>,
}

#[derive(Default)]
pub struct Settings {
    pub all: Vec<Setting>,
    /// The positions of each key in `all`.
    positions: BTreeMap<String, Vec<usize>>,
    pub aliases: BTreeSet<String>,
    pub flows: Vec<FlowKeys>,
    /// The length of the lists of patterns that have been parsed.
    pub lists_bytes: usize,
    pub warnings: Vec<String>,
    pub refusals: Vec<String>,
}

impl Settings {
    pub fn from_properties(text: &str) -> Self {
        let (found, mut settings) = (properties::parse_text(text), Self::default());
        settings.refusals.extend(found.errors.iter().map(ToString::to_string));
        for entry in found.entries {
            let key = entry.key.trim();
            // Other text in the place of a key may be part of a secret.
            let is_shown =
                has_key_form(&key.replace("->", ".")) || ["clusters", "topics", "groups"].contains(&key);
            let label =
                if is_shown { format!("line {}: {key}", entry.line) } else { format!("line {}", entry.line) };
            settings.add(key.to_owned(), entry.value.trim(), label);
        }
        settings
    }

    pub fn add(&mut self, key: String, value: &str, label: String) {
        self.positions.entry(key.clone()).or_default().push(self.all.len());
        self.all.push(Setting::new(key, value, label));
    }

    /// Adds a flow whose aliases another flow may have too, and returns the prefix for its keys.
    pub fn add_flow(
        &mut self,
        source: &str,
        target: &str,
        clusters_scope: &str,
        kafka_major: Option<u32>,
    ) -> Result<String, String> {
        if self.flows.len() == FLOWS_MAX {
            return Err(format!("the file has more than {FLOWS_MAX} flows; split it into several files"));
        }
        let scope = format!("flow {}.", self.flows.len());
        self.aliases.extend([source.to_owned(), target.to_owned()]);
        self.flows.push(FlowKeys {
            source: source.into(),
            target: target.into(),
            scope: scope.clone(),
            clusters_scope: clusters_scope.into(),
            kafka_major,
        });
        Ok(scope)
    }

    /// Records a key that has no effect on what is copied.
    pub fn add_unused(&mut self, label: String) {
        self.all
            .push(Setting { outcome: Some("not needed".into()), ..Setting::new(String::new(), "", label) });
    }

    /// Returns the value of the first of `keys` that is set, and records its outcome. The last value of a key applies.
    pub fn take(&mut self, keys: &[String], outcome: &str) -> Option<(String, String)> {
        let index = *keys.iter().find_map(|key| self.positions.get(key)?.last())?;
        for position in keys.iter().filter_map(|key| self.positions.get(key)).flatten() {
            self.all[*position]
                .outcome
                .get_or_insert_with(|| "not needed: another key overrides it".to_owned());
        }
        let setting = &mut self.all[index];
        setting.outcome = Some(outcome.to_owned());
        Some((setting.value.clone(), setting.label.clone()))
    }

    /// Works like [`take`](Self::take) for a value that the import must understand. It refuses one that MirrorMaker 2
    /// or a template would still fill in.
    pub fn take_resolved(&mut self, keys: &[String], outcome: &str) -> Option<(String, String)> {
        let (value, label) = self.take(keys, outcome)?;
        if value.contains("${") {
            self.refusals.push(format!("{label}: has a reference or a placeholder; write the value out"));
            return None;
        }
        Some((value, label))
    }

    /// Returns one line for each key. `scopes` are the prefixes of the clusters and flows, and `off` are those of
    /// the unused ones.
    pub fn report(&self, scopes: &[String], off: &[String]) -> Vec<String> {
        let roles = ["source.", "target.", "cluster.", "consumer.", "producer.", "admin.", "override."];
        let line = |setting: &Setting| {
            let scope =
                scopes.iter().filter(|scope| setting.key.starts_with(*scope)).max_by_key(|scope| scope.len());
            let key = &setting.key[scope.map_or(0, String::len)..];
            let key = roles.iter().fold(key, |key, role| key.strip_prefix(role).unwrap_or(key));
            let is_known = MACHINERY.split_whitespace().any(|start| key.starts_with(start))
                || matches!(Owner::Cluster.lookup(key), Lookup::Declared(_) | Lookup::Ignored);
            let outcome = match &setting.outcome {
                Some(outcome) => outcome.as_str(),
                None if scope.is_some_and(|scope| off.contains(scope)) => {
                    "not needed: no enabled flow uses it"
                }
                None if is_known => "not needed",
                None => "unknown, and left out",
            };
            format!("{}: {outcome}", setting.label)
        };
        self.all.iter().map(line).collect()
    }
}

/// Returns the elements of a list, or none if `list` is something else.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns a YAML or JSON value as the text of a property.
pub fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.trim().to_owned(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}
