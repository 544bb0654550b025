//! Merges flows that one link can serve, and writes the link's filters and mirrors.

use serde_json::{Value, json};
use settings::link_keys as keys;
use settings::validate::VALUE_BYTES_MAX;

use super::filters::{self, distinct};
use super::patterns::{Selection, dotted_name, literal, remove_matches};
use crate::declarative::file::{LinkSpec, MirrorSpec, Values};

/// A link whose topics and groups are still patterns.
#[derive(Default)]
pub struct Draft {
    pub source: String,
    pub destination: String,
    pub configs: Values,
    pub topics: Selection,
    pub groups: Selection,
    pub replication_factor: Option<i16>,
    pub refreshes_topics: bool,
    pub syncs_acls: bool,
    pub warnings: Vec<String>,
}

impl Draft {
    /// Adds this draft to `drafts`. It is merged into one that differs only in the names that it includes.
    pub fn add_to(self, drafts: &mut Vec<Self>) {
        let is_alike = |other: &Self| {
            (&self.source, &self.destination, &self.configs)
                == (&other.source, &other.destination, &other.configs)
                && self.topics.excluded == other.topics.excluded
                && self.groups.excluded == other.groups.excluded
                && self.replication_factor == other.replication_factor
                && (self.refreshes_topics, self.syncs_acls) == (other.refreshes_topics, other.syncs_acls)
        };
        let Some(index) = drafts.iter().position(is_alike) else { return drafts.push(self) };
        drafts[index].topics.included.extend(self.topics.included);
        drafts[index].groups.included.extend(self.groups.included);
        drafts[index].warnings.extend(self.warnings);
    }

    /// Returns the link and its warnings.
    pub fn finish(mut self, name: String) -> Result<(LinkSpec, Vec<String>), String> {
        let named: Option<Vec<String>> =
            self.topics.included.iter().map(|pattern| literal(pattern)).collect();
        let named = named.map(|names| self.without_excluded(&names)).transpose()?;
        let listed = self.write_topics(named.as_deref())?;
        let groups = filters::write(&self.groups, "groupFilters").ok_or_else(|| too_long("groups"))?;
        self.configs.insert(keys::OFFSET_GROUP_FILTERS.name.into(), groups);
        if self.syncs_acls && !named.as_ref().is_some_and(Vec::is_empty) {
            self.write_acls(named.as_deref());
        }
        let Self { source, destination, configs, replication_factor, warnings, .. } = self;
        let mirror = |topic| MirrorSpec { topic, replication_factor, ..MirrorSpec::default() };
        let mirrors = listed.into_iter().map(mirror).collect();
        Ok((LinkSpec { name, source: Some(source), destination, configs, mirrors }, warnings))
    }

    fn warn(&mut self, text: &str) {
        self.warnings.push(text.to_owned());
    }

    fn without_excluded(&self, names: &[String]) -> Result<Vec<String>, String> {
        let mut names = distinct(names);
        remove_matches(&mut names, &self.topics.excluded)?;
        Ok(names)
    }

    /// Writes the topic filters, and returns the topics to list as mirrors. `named` are all topics of a flow that
    /// has no pattern.
    fn write_topics(&mut self, named: Option<&[String]>) -> Result<Vec<String>, String> {
        let mut listed = match named {
            Some(topics) if !self.refreshes_topics => return Ok(topics.to_vec()),
            Some(topics) if self.replication_factor.is_some() => topics.to_vec(),
            _ => Vec::new(),
        };
        let mut written = filters::write(&self.topics, "topicFilters");
        if written.is_none() {
            let names: Vec<String> =
                self.topics.included.iter().filter_map(|pattern| dotted_name(pattern)).collect();
            listed = self.without_excluded(&names)?;
            self.topics.included.retain(|pattern| dotted_name(pattern).is_none());
            self.warn(
                "topics: the names do not fit into filters, so they are listed as mirrors; each of these topics must \
                 exist, and a dot in its name matches only a dot",
            );
            if self.topics.included.is_empty() {
                return Ok(listed);
            }
            written = filters::write(&self.topics, "topicFilters");
        }
        self.configs.insert(keys::AUTO_CREATE_ENABLE.name.into(), json!(true));
        self.configs
            .insert(keys::AUTO_CREATE_FILTERS.name.into(), written.ok_or_else(|| too_long("topics"))?);
        if let Some(factor) = self.replication_factor.filter(|_| named.is_none()) {
            self.configs.insert(keys::REPLICATION_FACTOR.name.into(), json!(factor));
        }
        if !self.refreshes_topics {
            self.warn("refresh.topics.enabled: the link always mirrors new topics that match a pattern");
        }
        Ok(listed)
    }

    /// Syncs the ACLs of the `named` topics if their filters fit. An ACL filter has no patterns, so it otherwise
    /// selects all topics.
    fn write_acls(&mut self, named: Option<&[String]>) {
        let filter = |name: &String| {
            let field = if name.eq_ignore_ascii_case("any") { "exactName" } else { "name" };
            let resource = json!({ "resourceType": "topic", "patternType": "LITERAL", field: name });
            json!({ "resourceFilter": resource, "accessFilter": {} })
        };
        let value = |names: &[String]| json!({ "aclFilters": names.iter().map(filter).collect::<Value>() });
        self.warn(
            "unlike MirrorMaker 2, the ACL sync grants WRITE on a mirror when it stops; remove acl.sync.enable if \
             the clusters have no authorizer",
        );
        let exact = named.map(value).filter(filters::fits);
        if exact.is_none() {
            self.warn(
                "the ACL sync also copies all ACLs of topics that are not mirrored; narrow acl.filters",
            );
        }
        self.configs.insert(keys::ACL_SYNC_ENABLE.name.into(), json!(true));
        self.configs.insert(keys::ACL_FILTERS.name.into(), exact.unwrap_or_else(|| value(&["*".into()])));
    }
}

fn too_long(kind: &str) -> String {
    format!(
        "{kind} and {kind}.exclude do not fit into filters of {VALUE_BYTES_MAX} bytes; replace similar names with a \
         pattern such as 'orders-.*'"
    )
}
