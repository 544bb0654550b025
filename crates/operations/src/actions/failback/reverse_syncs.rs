//! Compares the syncs of a link with those of its reverse link. A failback brings only what the reverse link syncs.

use std::collections::BTreeMap;

use catalog::Link;
use serde_json::Value;
use settings::filters::{EVERY_GROUP, EVERY_SUBJECT};
use settings::key::Key;
use settings::link_keys::*;
use settings::topic::synced_topic_configs;

use crate::shell::{flag, lockstep};

struct LinkSync {
    subject: &'static str,
    enable: &'static Key,
    filters: Option<&'static Key>,
    /// The other keys that the reverse link should share.
    settings: &'static [&'static Key],
    consequence: &'static str,
}

static SYNCS: [LinkSync; 4] = [
    LinkSync {
        subject: "consumer offsets",
        enable: &OFFSET_SYNC_ENABLE,
        filters: Some(&OFFSET_GROUP_FILTERS),
        settings: &[&OFFSET_SYNC_MS, &OFFSET_SYNC_POLICY, &FAILOVER_CONSISTENCY],
        consequence: "consumers that return find an old offset or none",
    },
    LinkSync {
        subject: "ACLs",
        enable: &ACL_SYNC_ENABLE,
        filters: Some(&ACL_FILTERS),
        settings: &[&ACL_SYNC_MS, &ACL_SYNC_MODE, &ACL_WRITE_ON_MIRRORS, &ACL_OWN_PRINCIPALS],
        consequence: "clients that return find old permissions",
    },
    LinkSync {
        subject: "log start offsets",
        enable: &LOG_START_SYNC_ENABLE,
        filters: None,
        settings: &[],
        consequence: "deleted records stay in the new mirrors",
    },
    LinkSync {
        subject: "schemas",
        enable: &SCHEMA_SYNC_ENABLE,
        // Without filters, this sync selects everything.
        filters: None,
        settings: &[
            &SCHEMA_SYNC_MS,
            &SCHEMA_RELEASE,
            &SCHEMA_SUBJECT_FILTERS,
            &SCHEMA_CONTEXT,
            &SCHEMA_SOURCE_CONTEXT,
            &SCHEMA_REQUEST_RATE,
        ],
        consequence: "consumers that return cannot decode records with newer schemas",
    },
];

/// Returns the keys of a link's cuts that no sync carries. A Connect source needs cuts without an offset sync.
fn cut_keys(link: &Link) -> Vec<&'static Key> {
    if !link.is_transactional() {
        return Vec::new();
    }
    let [offsets, ..] = &SYNCS;
    let consistency = (!offsets.runs_on(link)).then_some(&FAILOVER_CONSISTENCY);
    consistency.into_iter().chain([&CUT_TIMEOUT_MS, &STAGING_MAX_BYTES]).collect()
}

impl LinkSync {
    fn keys(&self) -> impl Iterator<Item = &'static Key> {
        [self.enable].into_iter().chain(self.filters).chain(self.settings.iter().copied())
    }

    fn flags(&self, link: &Link) -> String {
        self.keys().filter_map(|key| config_flag(key, link)).collect()
    }

    /// Returns the entries of the link's filters.
    fn filters_of(&self, link: &Link) -> Vec<Value> {
        self.filters.and_then(|key| key.configured(&link.configs)).map(entries).unwrap_or_default()
    }

    fn runs_on(&self, link: &Link) -> bool {
        self.enable.is_enabled(&link.configs) && (self.filters.is_none() || !self.filters_of(link).is_empty())
    }
}

fn entries(filters: &str) -> Vec<Value> {
    let lists: serde_json::Map<String, Value> = serde_json::from_str(filters).unwrap_or_default();
    lists.values().filter_map(Value::as_array).flatten().cloned().collect()
}

/// Returns true if the entries of `back` alone show that it selects all that `forward` selects.
fn covers(back: &[Value], forward: &[Value]) -> bool {
    let excludes =
        |entry: &Value| entry["filterType"].as_str().is_some_and(|t| t.eq_ignore_ascii_case("EXCLUDE"));
    let includes_all = entries(EVERY_GROUP).iter().all(|every| back.contains(every));
    forward.iter().all(|entry| includes_all || excludes(entry) || back.contains(entry))
        && back.iter().all(|entry| !excludes(entry) || forward.contains(entry))
}

fn config_flag(key: &Key, link: &Link) -> Option<String> {
    Some(flag("config", &format!("{}={}", key.name, reverse_value(key, link)?)))
}

/// Returns the configs of a new reverse link for the whole of `link`.
pub fn configs(link: &Link) -> BTreeMap<String, String> {
    let syncs = SYNCS.iter().filter(|sync| sync.runs_on(link)).flat_map(LinkSync::keys);
    // The filters of a link with a prefix do not match the names at its destination.
    let topics = if link.prefix().is_empty() {
        vec![&AUTO_CREATE_ENABLE, &AUTO_CREATE_FILTERS, &AUTO_CREATE_DETECT_TOOLS]
    } else {
        Vec::new()
    };
    // A number of replicas was chosen for the other cluster.
    let follows_replicas = REPLICATION_FACTOR
        .configured(&link.configs)
        .is_some_and(|value| value.trim().parse::<i16>().is_err());
    // A restore copies a whole topic again. The other methods were chosen for the other cluster.
    let has_first_copies = Link::fills_gaps_by(&link.configs, catalog::fillers::FIRST_COPY);
    let others = [
        &TOPIC_CONFIG_SYNC_INCLUDE,
        &TOPIC_CONFIG_SYNC_MS,
        &METADATA_MAX_AGE_MS,
        &PURGE_SYNC_ENABLE,
        &RECOVERY_RECORD_ENABLE,
    ];
    let keys = syncs
        .chain(topics)
        .chain(others)
        .chain(cut_keys(link))
        .chain(has_first_copies.then_some(&GAP_FILL))
        .chain(follows_replicas.then_some(&REPLICATION_FACTOR));
    let values = keys.filter_map(|key| Some((key.name, reverse_value(key, link)?)));
    values
        .chain([(SOURCE_CLUSTER.name, &*link.destination)])
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn reverse_value<'a>(key: &Key, link: &'a Link) -> Option<&'a str> {
    let key = match key.name {
        name if name == SCHEMA_CONTEXT.name => &SCHEMA_SOURCE_CONTEXT,
        name if name == SCHEMA_SOURCE_CONTEXT.name => &SCHEMA_CONTEXT,
        _ => key,
    };
    let value = key.configured(&link.configs)?;
    // On the way back, this mode would delete the former source's own ACLs.
    let deletes_acls = key.name == ACL_SYNC_MODE.name && ACL_SYNC_MODE.keyword(&link.configs) == "mirror";
    (!deletes_acls).then_some(value)
}

/// Returns the flags that give a new reverse link the syncs of `link`.
pub fn create_flags(link: &Link) -> String {
    let syncs = SYNCS.iter().filter(|sync| sync.runs_on(link)).map(|sync| sync.flags(link));
    let others = cut_keys(link).into_iter().chain([&TOPIC_CONFIG_SYNC_INCLUDE]);
    syncs.chain(others.filter_map(|key| config_flag(key, link))).collect()
}

fn returns_schemas(link: &Link, back: &Link) -> bool {
    let [forward, reverse] = [link, back]
        .map(|link| entries(SCHEMA_SUBJECT_FILTERS.configured(&link.configs).unwrap_or(EVERY_SUBJECT)));
    covers(&reverse, &forward)
        && back.schema_context() == link.source_schema_context()
        && back.source_schema_context() == link.schema_context()
}

/// Returns a warning for each sync of `link` that the reverse link `back` lacks.
pub fn warnings(link: &Link, back: &Link) -> Vec<String> {
    let forward = format!("link '{}'", link.name);
    let reverse = format!("the reverse link '{}'", back.name);
    let mut warnings = Vec::new();
    for sync in SYNCS.iter().filter(|sync| sync.runs_on(link)) {
        let LinkSync { subject, consequence, .. } = sync;
        if !sync.runs_on(back) {
            let flags = flag("cluster", &back.destination) + &sync.flags(link);
            warnings.push(format!(
                "{forward} syncs {subject} and {reverse} does not, so {consequence}; turn the sync on \
                 with: {}",
                lockstep("link update", &back.name, &flags)
            ));
        } else if let Some(key) = sync.filters
            && !covers(&sync.filters_of(back), &sync.filters_of(link))
        {
            warnings.push(format!(
                "{reverse} may sync fewer {subject} than {forward}, in which case {consequence}; \
                 compare their {key}"
            ));
        }
    }
    if link.prefix().is_empty()
        && AUTO_CREATE_ENABLE.is_enabled(&link.configs)
        && !AUTO_CREATE_ENABLE.is_enabled(&back.configs)
        && link.operations.has_ended_auto_create
    {
        warnings.push(format!(
            "{forward} mirrors new topics and {reverse} does not; select them with \
             'lockstep link update {} --cluster {} --topics NAMES' (NAMES replaces any earlier selection)",
            back.name, back.destination
        ));
    }
    if link.syncs_schemas() && back.syncs_schemas() && !returns_schemas(link, back) {
        warnings.push(format!(
            "{reverse} may not return all schemas to the context that {forward} reads; compare their \
             {SCHEMA_SUBJECT_FILTERS}, and swap {SCHEMA_CONTEXT} and {SCHEMA_SOURCE_CONTEXT}"
        ));
    }
    if link.syncs_schemas()
        && back.syncs_schemas()
        && link.releases_subjects_by_topic()
        && !back.releases_subjects_by_topic()
    {
        warnings.push(format!("{reverse} copies only one context, and nothing until {forward} has stopped; set its {SCHEMA_RELEASE} to topic"));
    }
    if link.is_transactional() && !back.is_transactional() {
        warnings.push(format!(
            "{forward} fails over to a consistent cut and {reverse} does not; set its \
             {FAILOVER_CONSISTENCY} to {}",
            Link::TRANSACTIONAL
        ));
    }
    let prefixes = [back, link].map(|link| Link::group_prefix(&link.configs)).concat();
    if !prefixes.is_empty() && OFFSET_SYNC_ENABLE.is_enabled(&link.configs) {
        warnings.push(format!(
            "{reverse} removes no group prefix, so the offsets of a group return under the id \
             '{prefixes}GROUP'; start its consumers with that id"
        ));
    }
    let missing = &synced_topic_configs(&link.configs) - &synced_topic_configs(&back.configs);
    if !missing.is_empty() {
        warnings.push(format!(
            "{forward} syncs the topic configs {} and {reverse} does not; add them to its \
             {TOPIC_CONFIG_SYNC_INCLUDE}",
            Vec::from_iter(missing).join(", ")
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(configs: &[(&Key, &str)]) -> Link {
        let configs = configs.iter().map(|(key, value)| (key.name.to_owned(), (*value).to_owned())).collect();
        Link { configs, ..Link::default() }
    }

    #[test]
    fn a_reverse_link_that_syncs_less_gets_a_warning() {
        let syncing =
            |filters: &str| link(&[(&OFFSET_SYNC_ENABLE, "true"), (&OFFSET_GROUP_FILTERS, filters)]);
        let all = syncing(EVERY_GROUP);
        let one = syncing(&EVERY_GROUP.replace('*', "app"));
        for lacking in [link(&[]), link(&[(&OFFSET_SYNC_ENABLE, "true")])] {
            assert!(warnings(&all, &lacking)[0].ends_with(&create_flags(&all)));
            assert!(warnings(&lacking, &all).is_empty());
        }
        assert!(warnings(&all, &one)[0].contains("may sync fewer consumer offsets"));
        assert!(warnings(&one, &all).is_empty() && warnings(&one, &one).is_empty());
    }

    #[test]
    fn the_way_back_keeps_the_cuts_without_an_offset_sync() {
        let forward = link(&[
            (&FAILOVER_CONSISTENCY, "transactional"),
            (&CUT_TIMEOUT_MS, "5000"),
            (&STAGING_MAX_BYTES, "2000000"),
        ]);
        let mut back = configs(&forward);
        back.remove(SOURCE_CLUSTER.name);
        assert_eq!(back, forward.configs);
        assert!(warnings(&forward, &link(&[]))[0].contains("consistent cut"));
    }

    #[test]
    fn the_way_back_swaps_the_schema_contexts() {
        let forward = link(&[(&SCHEMA_SYNC_ENABLE, "true"), (&SCHEMA_CONTEXT, ".east")]);
        let back = Link { configs: configs(&forward), ..Link::default() };
        assert_eq!(
            (back.syncs_schemas(), back.source_schema_context(), back.schema_context()),
            (true, "east", "")
        );
        assert!(warnings(&forward, &back).is_empty());
        assert!(warnings(&forward, &forward)[0].contains("may not return all schemas"));
        assert!(warnings(&forward, &link(&[]))[0].ends_with("schema.sync.source.context=.east"));
    }

    #[test]
    fn the_way_back_never_deletes_foreign_acls() {
        let acls = [
            (&ACL_SYNC_ENABLE, "true"),
            (&ACL_FILTERS, r#"{"aclFilters":[{}]}"#),
            (&ACL_SYNC_MODE, "mirror"),
        ];
        let flags = r#" --config acl.sync.enable=true --config 'acl.filters={"aclFilters":[{}]}'"#;
        assert_eq!(create_flags(&link(&acls)), flags);
    }
}
