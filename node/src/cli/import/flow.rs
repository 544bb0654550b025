//! Turns one of MirrorMaker 2's flows into a link.

use actors::config::link::synced_topic_configs;
use actors::config::link_keys as link;
use actors::sync::name_regex::NameRegex;
use serde_json::{Value, json};

use super::patterns;
use super::settings::Settings;
use crate::cli::declarative::file::{LinkSpec, MirrorSpec, Values};

const TOPICS_EXCLUDED: &str = r"mm2.*\.internal, .*\.replica, __.*";
const GROUPS_EXCLUDED: &str = "console-consumer-.*, connect-.*, __.*";
/// MirrorMaker 2's own topics mean nothing without it.
const OWN_TOPICS: &str = r"(.*\.)?heartbeats, .*\.checkpoints\.internal, mm2-.*\.internal";
const PACKAGE: &str = "org.apache.kafka.connect.mirror.";

pub struct Flow<'a> {
    pub settings: &'a mut Settings,
    pub source: &'a str,
    pub target: &'a str,
}

impl Flow<'_> {
    /// Returns the value and the place of the first of `names` that is set, for this flow or else for all flows.
    fn take(&mut self, names: &[&str], outcome: &str) -> Option<(String, String)> {
        let own = names.iter().map(|name| format!("{}->{}.{name}", self.source, self.target));
        let keys: Vec<String> = own.chain(names.iter().map(|name| (*name).to_owned())).collect();
        self.settings.take(&keys, outcome)
    }

    pub fn flag(&mut self, name: &str, default: bool, outcome: &str) -> bool {
        let Some((value, label)) = self.take(&[name], outcome) else { return default };
        value.to_ascii_lowercase().parse().unwrap_or_else(|_| {
            self.settings.refusals.push(format!("{label}: must be true or false"));
            default
        })
    }

    fn warn(&mut self, text: &str) {
        self.settings.warnings.push(format!("link '{}-{}': {text}", self.source, self.target));
    }

    pub fn import(mut self) -> LinkSpec {
        self.refuse_changed_records();
        let mut link = LinkSpec {
            name: format!("{}-{}", self.source, self.target),
            source: Some(self.source.to_owned()),
            destination: self.target.to_owned(),
            configs: Values::new(),
            mirrors: Vec::new(),
        };
        let named = self.import_topics(&mut link);
        self.import_groups(&mut link.configs);
        self.import_acls(&mut link.configs, named.as_deref());
        self.import_intervals(&mut link.configs);
        self.import_topic_configs(&mut link.configs);
        self.import_consumer(&mut link.configs);
        if self.flag(link::PAUSED.name, false, &mapped_to(link::PAUSED.name)) {
            link.configs.insert(link::PAUSED.name.into(), json!(true));
        }
        link
    }

    /// Selects the link's topics. Returns them if the flow names them all, without a pattern.
    fn import_topics(&mut self, link: &mut LinkSpec) -> Option<Vec<String>> {
        let mut own_topics = OWN_TOPICS.to_owned();
        if let Some(separator) = self.separator() {
            link.configs.insert(link::TOPIC_PREFIX.name.into(), json!(format!("{}{separator}", self.source)));
            // The default policy never returns a topic to a cluster that its name contains.
            let (separator, target) = (regex::escape(&separator), regex::escape(self.target));
            own_topics += &format!(",(.*{separator})?{target}{separator}.*");
        }
        let mut filters = self.filters("topics", TOPICS_EXCLUDED, &mapped_to(link::AUTO_CREATE_FILTERS.name));
        filters.extend(patterns::filters(&own_topics, "EXCLUDE"));
        let named = patterns::named_topics(&filters);
        let outcome = if named.is_some() { "mapped to the link's mirrors" } else { "not mapped" };
        let replication_factor = self.replication_factor(outcome);
        let refreshes = self.flag("refresh.topics.enabled", true, outcome);
        match &named {
            Some(topics) if replication_factor.is_some() || !refreshes => {
                let mirror = |topic| MirrorSpec { topic, replication_factor, ..MirrorSpec::default() };
                link.mirrors = topics.iter().cloned().map(mirror).collect();
            }
            Some(_) => {}
            None => {
                if replication_factor.is_some() {
                    self.warn(
                        "replication.factor: mirrors that a pattern selects get the destination's default; list them \
                         with replication_factor",
                    );
                }
                if !refreshes {
                    self.warn(
                        "refresh.topics.enabled: the link always mirrors new topics that match a pattern",
                    );
                }
            }
        }
        if refreshes || named.is_none() {
            link.configs.insert(link::AUTO_CREATE_ENABLE.name.into(), json!(true));
            link.configs.insert(link::AUTO_CREATE_FILTERS.name.into(), json!({ "topicFilters": filters }));
        }
        named
    }

    /// Returns the replication factor, unless the flow leaves it to the destination.
    fn replication_factor(&mut self, outcome: &str) -> Option<i16> {
        let (value, label) = self.take(&["replication.factor"], outcome)?;
        match value.parse() {
            Ok(factor @ 1..) => return Some(factor),
            Ok(-1) => drop(self.take(&["replication.factor"], "not needed")),
            _ => self.settings.refusals.push(format!("{label}: must be a positive integer or -1")),
        }
        None
    }

    fn import_groups(&mut self, configs: &mut Values) {
        let filters = self.filters("groups", GROUPS_EXCLUDED, &mapped_to(link::OFFSET_GROUP_FILTERS.name));
        configs.insert(link::OFFSET_GROUP_FILTERS.name.into(), json!({ "groupFilters": filters }));
        let syncs = self.flag("sync.group.offsets.enabled", false, &mapped_to(link::OFFSET_SYNC_ENABLE.name));
        configs.insert(link::OFFSET_SYNC_ENABLE.name.into(), json!(syncs));
        if !syncs {
            self.warn("committed offsets are not synced; set consumer.offset.sync.enable to move consumers");
        }
    }

    /// Syncs the ACLs of the `named` topics. An ACL filter has no patterns, so it otherwise selects all topics.
    fn import_acls(&mut self, configs: &mut Values, named: Option<&[String]>) {
        let syncs = self.flag("sync.topic.acls.enabled", true, &mapped_to(link::ACL_SYNC_ENABLE.name));
        if !syncs || named.is_some_and(<[String]>::is_empty) {
            return;
        }
        let filter = |name: &str| {
            let resource = json!({ "resourceType": "topic", "patternType": "LITERAL", "name": name });
            json!({ "resourceFilter": resource, "accessFilter": {} })
        };
        let filters: Vec<Value> = named
            .map_or_else(|| vec![filter("*")], |topics| topics.iter().map(|topic| filter(topic)).collect());
        configs.insert(link::ACL_SYNC_ENABLE.name.into(), json!(true));
        configs.insert(link::ACL_FILTERS.name.into(), json!({ "aclFilters": filters }));
        self.warn(
            "unlike MirrorMaker 2, the ACL sync grants WRITE on a mirror when it stops; remove acl.sync.enable if \
             the clusters have no authorizer",
        );
        if named.is_none() {
            self.warn(
                "the ACL sync also copies all ACLs of topics that are not mirrored; narrow acl.filters",
            );
        }
    }

    fn import_intervals(&mut self, configs: &mut Values) {
        for (name, key) in [
            ("sync.group.offsets", link::OFFSET_SYNC_MS.name),
            ("sync.topic.acls", link::ACL_SYNC_MS.name),
            ("sync.topic.configs", link::TOPIC_CONFIG_SYNC_MS.name),
            ("refresh.topics", link::METADATA_MAX_AGE_MS.name),
        ] {
            let Some((seconds, label)) = self.take(&[&format!("{name}.interval.seconds")], &mapped_to(key))
            else {
                continue;
            };
            match seconds.parse::<u32>() {
                Ok(seconds @ 1..) => drop(configs.insert(key.into(), json!(u64::from(seconds) * 1000))),
                _ => self
                    .settings
                    .refusals
                    .push(format!("{label}: must be a positive integer; or set {name}.enabled=false")),
            }
        }
    }

    fn import_topic_configs(&mut self, configs: &mut Values) {
        let (names, key) = (
            ["config.properties.exclude", "config.properties.blacklist"],
            link::TOPIC_CONFIG_SYNC_INCLUDE.name,
        );
        if let Some((list, label)) = self.take(&names, &mapped_to(key)) {
            let (mut synced, excluded) =
                (synced_topic_configs(&Default::default()), self.compile(&list, &label));
            synced.retain(|name| !excluded.iter().any(|regex| regex.matches(name)));
            configs.insert(key.into(), json!(Vec::from_iter(synced).join(",")));
        }
        if !self.flag("sync.topic.configs.enabled", true, "not mapped") {
            self.warn(&format!("sync.topic.configs.enabled: the link always syncs the configs in {key}"));
        }
    }

    fn import_consumer(&mut self, configs: &mut Values) {
        let mut is_set = |key: &str, value: &str, outcome: &str| {
            let names = ["source.consumer", "consumer", &format!("{}.consumer", self.source)];
            let names = names.map(|scope| format!("{scope}.{key}"));
            let found = self.take(&names.each_ref().map(String::as_str), outcome);
            found.is_some_and(|(found, _)| found.eq_ignore_ascii_case(value))
        };
        if is_set("auto.offset.reset", "latest", &mapped_to(link::START_OFFSET.name)) {
            configs.insert(link::START_OFFSET.name.into(), json!("latest"));
        }
        if !is_set("isolation.level", "read_committed", "not needed") {
            self.warn("unlike this flow, the link does not copy the records of aborted or open transactions");
        }
    }

    /// Returns the separator after the source's alias in topic names, or `None` if topics keep their names.
    fn separator(&mut self) -> Option<String> {
        let outcome = mapped_to(link::TOPIC_PREFIX.name);
        if let Some((class, label)) = self.take(&["replication.policy.class"], &outcome) {
            match class.strip_prefix(PACKAGE).or(class.strip_prefix("io.strimzi.kafka.connect.mirror.")) {
                Some("DefaultReplicationPolicy") => {}
                Some("IdentityReplicationPolicy" | "LegacyReplicationPolicy") => return None,
                _ => self
                    .settings
                    .refusals
                    .push(format!("{label}: only the default and the identity policy can be imported")),
            }
        }
        Some(
            self.take(&["replication.policy.separator"], &outcome)
                .map_or(".".to_owned(), |(separator, _)| separator),
        )
    }

    fn refuse_changed_records(&mut self) {
        let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";
        let converters = ["key.converter", "value.converter", "header.converter"];
        for name in converters.into_iter().chain(["transforms", "topic.filter.class", "group.filter.class"]) {
            let is_default = |value: &str| {
                value.is_empty() || value == bytes || value.starts_with(&format!("{PACKAGE}Default"))
            };
            if let Some((_, label)) = self.take(&[name], "not needed").filter(|(value, _)| !is_default(value))
            {
                self.settings.refusals.push(format!(
                    "{label}: Lockstep copies records unchanged and runs no Java class; remove the key"
                ));
            }
        }
    }

    fn compile(&mut self, list: &str, label: &str) -> Vec<NameRegex> {
        let refuse = |cause| {
            self.settings.refusals.push(format!("{label}: is not a supported regular expression: {cause}"))
        };
        patterns::split(list)
            .map(NameRegex::new)
            .collect::<Result<_, _>>()
            .map_err(refuse)
            .unwrap_or_default()
    }

    fn filters(&mut self, kind: &str, excluded: &str, outcome: &str) -> Vec<Value> {
        let (exclude, older, mut filters) =
            (format!("{kind}.exclude"), format!("{kind}.blacklist"), Vec::new());
        for (names, default, filter_type) in
            [(vec![kind], ".*", "INCLUDE"), (vec![&*exclude, &*older], excluded, "EXCLUDE")]
        {
            let (list, label) = self.take(&names, outcome).unwrap_or((default.to_owned(), String::new()));
            self.compile(&list, &label);
            filters.extend(patterns::filters(&list, filter_type));
        }
        filters
    }
}

fn mapped_to(key: &str) -> String {
    format!("mapped to {key}")
}
