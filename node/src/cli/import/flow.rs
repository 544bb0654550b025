//! Turns one of MirrorMaker 2's flows into a link.

use actors::config::link::synced_topic_configs;
use actors::config::link_keys as link;
use actors::sync::name_regex::NameRegex;
use serde_json::{Value, json};

use super::settings::Settings;
use crate::cli::declarative::file::{LinkSpec, Values};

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
        let (source, target, mut configs) = (self.source, self.target, Values::new());
        let mut set = |key: &str, value: Value| drop(configs.insert(key.to_owned(), value));
        let to = |key: &str| format!("mapped to {key}");
        self.refuse_changed_records();
        let mut own_topics = OWN_TOPICS.to_owned();
        if let Some(separator) = self.separator() {
            set(link::TOPIC_PREFIX.name, json!(format!("{source}{separator}")));
            // The default policy never returns a topic to a cluster that its name contains.
            let (separator, target) = (regex::escape(&separator), regex::escape(target));
            own_topics += &format!(",(.*{separator})?{target}{separator}.*");
        }
        let mut topics = self.filters("topics", TOPICS_EXCLUDED, &to(link::AUTO_CREATE_FILTERS.name));
        topics.extend(patterns(&own_topics).map(|pattern| filter(pattern, "EXCLUDE")));
        set(link::AUTO_CREATE_ENABLE.name, json!(true));
        set(link::AUTO_CREATE_FILTERS.name, json!({ "topicFilters": topics }));
        let groups = self.filters("groups", GROUPS_EXCLUDED, &to(link::OFFSET_GROUP_FILTERS.name));
        set(link::OFFSET_GROUP_FILTERS.name, json!({ "groupFilters": groups }));
        let syncs_offsets =
            self.flag("sync.group.offsets.enabled", false, &to(link::OFFSET_SYNC_ENABLE.name));
        set(link::OFFSET_SYNC_ENABLE.name, json!(syncs_offsets));
        if !syncs_offsets {
            self.warn("committed offsets are not synced; set consumer.offset.sync.enable to move consumers");
        }
        if self.flag("sync.topic.acls.enabled", true, &to(link::ACL_SYNC_ENABLE.name)) {
            let resource = json!({ "resourceType": "topic", "patternType": "LITERAL" });
            set(link::ACL_SYNC_ENABLE.name, json!(true));
            set(
                link::ACL_FILTERS.name,
                json!({ "aclFilters": [{ "resourceFilter": resource, "accessFilter": {} }] }),
            );
            self.warn(
                "unlike MirrorMaker 2, the ACL sync also covers topics that are not mirrored, and copies WRITE (for a \
                 mirror, when it stops); narrow acl.filters, or remove acl.sync.enable if the clusters have no authorizer",
            );
        }
        if self.flag(link::PAUSED.name, false, &to(link::PAUSED.name)) {
            set(link::PAUSED.name, json!(true));
        }
        for (name, key) in [
            ("sync.group.offsets", link::OFFSET_SYNC_MS.name),
            ("sync.topic.acls", link::ACL_SYNC_MS.name),
            ("sync.topic.configs", link::TOPIC_CONFIG_SYNC_MS.name),
            ("refresh.topics", link::METADATA_MAX_AGE_MS.name),
        ] {
            let Some((seconds, label)) = self.take(&[&format!("{name}.interval.seconds")], &to(key)) else {
                continue;
            };
            match seconds.parse::<u32>() {
                Ok(seconds @ 1..) => set(key, json!(u64::from(seconds) * 1000)),
                _ => self
                    .settings
                    .refusals
                    .push(format!("{label}: must be a positive integer; or set {name}.enabled=false")),
            }
        }
        let names = ["config.properties.exclude", "config.properties.blacklist"];
        if let Some((list, label)) = self.take(&names, &to(link::TOPIC_CONFIG_SYNC_INCLUDE.name)) {
            let (mut synced, excluded) =
                (synced_topic_configs(&Default::default()), self.compile(&list, &label));
            synced.retain(|key| !excluded.iter().any(|regex| regex.matches(key)));
            set(link::TOPIC_CONFIG_SYNC_INCLUDE.name, json!(Vec::from_iter(synced).join(",")));
        }
        let reset = format!("{source}.consumer.auto.offset.reset");
        let names = ["source.consumer.auto.offset.reset", "consumer.auto.offset.reset", &reset];
        if self
            .take(&names, &to(link::START_OFFSET.name))
            .is_some_and(|(value, _)| value.eq_ignore_ascii_case("latest"))
        {
            set(link::START_OFFSET.name, json!("latest"));
        }
        for (name, difference) in [
            (
                "replication.factor",
                "mirrors get the destination's default, unless you list them with replication_factor",
            ),
            ("refresh.topics.enabled", "the link always mirrors new topics that match"),
            ("sync.topic.configs.enabled", "the link always syncs the configs in topic.config.sync.include"),
        ] {
            if let Some((_, label)) =
                self.take(&[name], "not mapped").filter(|(value, _)| !["true", "-1"].contains(&&**value))
            {
                self.warn(&format!("{label}: {difference}"));
            }
        }
        let name = format!("{source}-{target}");
        LinkSpec {
            name,
            source: Some(source.to_owned()),
            destination: target.to_owned(),
            configs,
            mirrors: Vec::new(),
        }
    }

    /// Returns the separator after the source's alias in topic names, or `None` if topics keep their names.
    fn separator(&mut self) -> Option<String> {
        let outcome = format!("mapped to {}", link::TOPIC_PREFIX.name);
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
        patterns(list).map(NameRegex::new).collect::<Result<_, _>>().map_err(refuse).unwrap_or_default()
    }

    fn filters(&mut self, kind: &str, excluded: &str, outcome: &str) -> Vec<Value> {
        let (exclude, older, mut filters) =
            (format!("{kind}.exclude"), format!("{kind}.blacklist"), Vec::new());
        for (names, default, filter_type) in
            [(vec![kind], ".*", "INCLUDE"), (vec![&*exclude, &*older], excluded, "EXCLUDE")]
        {
            let (list, label) = self.take(&names, outcome).unwrap_or((default.to_owned(), String::new()));
            self.compile(&list, &label);
            filters.extend(patterns(&list).map(|pattern| filter(pattern, filter_type)));
        }
        filters
    }
}

fn patterns(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty())
}

/// Returns the simplest filter that matches the same names as `pattern`.
fn filter(pattern: &str, filter_type: &str) -> Value {
    let literal = |text: &str| {
        let is_plain =
            text.replace(r"\.", "").chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
        is_plain.then(|| text.replace('\\', ""))
    };
    let (name, pattern_type) = match (literal(pattern), pattern.strip_suffix(".*").and_then(literal)) {
        _ if pattern == ".*" => ("*".to_owned(), "LITERAL"),
        (Some(name), _) => (name, "LITERAL"),
        (_, Some(prefix)) => (prefix, "PREFIXED"),
        _ => (pattern.to_owned(), "REGEX"),
    };
    json!({ "name": name, "patternType": pattern_type, "filterType": filter_type })
}
