//! Compares the syncs of a link with those of its reverse link. A failback brings only what the reverse link syncs.

use std::collections::{BTreeMap, BTreeSet};

use catalog::following::{ACL_KEYS, CUT_KEYS, LOG_START_KEYS, OFFSET_KEYS, SCHEMA_KEYS};
use catalog::{Catalog, Link};
use serde_json::Value;
use settings::filters::{EVERY_GROUP, EVERY_SUBJECT};
use settings::key::Key;
use settings::link_keys::*;
use settings::topic::synced_topic_configs;

use crate::actions::following;
use crate::shell::{flag, lockstep};

struct LinkSync {
    subject: &'static str,
    enable: &'static Key,
    filters: Option<&'static Key>,
    /// All keys that the reverse link should share.
    keys: &'static [&'static str],
    consequence: &'static str,
}

static SYNCS: [LinkSync; 4] = [
    LinkSync {
        subject: "consumer offsets",
        enable: &OFFSET_SYNC_ENABLE,
        filters: Some(&OFFSET_GROUP_FILTERS),
        keys: OFFSET_KEYS,
        consequence: "consumers that return find an old offset or none",
    },
    LinkSync {
        subject: "ACLs",
        enable: &ACL_SYNC_ENABLE,
        filters: Some(&ACL_FILTERS),
        keys: ACL_KEYS,
        consequence: "clients that return find old permissions",
    },
    LinkSync {
        subject: "log start offsets",
        enable: &LOG_START_SYNC_ENABLE,
        filters: None,
        keys: LOG_START_KEYS,
        consequence: "deleted records stay in the new mirrors",
    },
    LinkSync {
        subject: "schemas",
        enable: &SCHEMA_SYNC_ENABLE,
        // Without filters, this sync selects everything.
        filters: None,
        keys: SCHEMA_KEYS,
        consequence: "consumers that return cannot decode records with newer schemas",
    },
];

impl LinkSync {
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

/// Returns the flags that set these keys to their `values`.
fn flags<'a>(mut values: BTreeMap<String, String>, keys: impl IntoIterator<Item = &'a str>) -> String {
    let entries = keys.into_iter().filter_map(|key| values.remove_entry(key));
    entries.map(|(key, value)| flag("config", &format!("{key}={value}"))).collect()
}

/// Returns the configs of a new reverse link for the whole of `link`.
pub fn configs(catalog: &Catalog, link: &Link) -> BTreeMap<String, String> {
    let mut configs = link.reverse_configs();
    configs.extend(visible_fillers(catalog, link));
    // This key does not follow later, because only a request can remove a record.
    configs.extend(link.own_configs().remove_entry(RECOVERY_RECORD_ENABLE.name));
    configs.insert(SOURCE_CLUSTER.name.to_owned(), link.destination.to_string());
    configs
}

/// Returns `gap.fill=record` for a link that writes to the source of `link`. That value was usually chosen for the
/// destination, so the source gets it only if it takes no markers.
pub(super) fn visible_fillers(catalog: &Catalog, link: &Link) -> Option<(String, String)> {
    catalog.capabilities.get(&link.source_cluster_id)?.marker_obstacle()?;
    Link::fills_gaps_by(&link.configs, "record").then(|| (GAP_FILL.name.to_owned(), "record".to_owned()))
}

/// Returns the flags that give a new reverse link the syncs of `link`.
pub fn create_flags(link: &Link) -> String {
    let syncs = SYNCS.iter().filter(|sync| sync.runs_on(link)).flat_map(|sync| sync.keys);
    let always = [TOPIC_CONFIG_SYNC_INCLUDE.name, OFFSET_SYNC_ENABLE.name];
    flags(link.reverse_configs(), syncs.chain(CUT_KEYS).copied().chain(always))
}

fn returns_schemas(link: &Link, back: &Link) -> bool {
    let [forward, reverse] = [link, back]
        .map(|link| entries(SCHEMA_SUBJECT_FILTERS.configured(&link.configs).unwrap_or(EVERY_SUBJECT)));
    covers(&reverse, &forward)
        && back.schema_context() == link.source_schema_context()
        && back.source_schema_context() == link.schema_context()
}

/// Returns the keys through which `back` brings home less than `link` has taken away, apart from a sync that is off.
fn lacking_keys(link: &Link, back: &Link) -> BTreeSet<String> {
    let mut keys = Vec::new();
    for sync in SYNCS.iter().filter(|sync| sync.runs_on(link) && sync.runs_on(back)) {
        keys.extend(sync.filters.filter(|_| !covers(&sync.filters_of(back), &sync.filters_of(link))));
    }
    if link.prefix().is_empty()
        && AUTO_CREATE_ENABLE.is_enabled(&link.configs)
        && link.operations.has_ended_auto_create
    {
        let [forward, reverse] = [link, back]
            .map(|link| AUTO_CREATE_FILTERS.configured(&link.configs).map(entries).unwrap_or_default());
        if !AUTO_CREATE_ENABLE.is_enabled(&back.configs) || !covers(&reverse, &forward) {
            keys.extend([&AUTO_CREATE_ENABLE, &AUTO_CREATE_FILTERS]);
        }
    }
    if link.syncs_schemas() && back.syncs_schemas() {
        if !returns_schemas(link, back) {
            keys.extend([&SCHEMA_SUBJECT_FILTERS, &SCHEMA_CONTEXT, &SCHEMA_SOURCE_CONTEXT]);
        }
        keys.extend(
            (link.releases_subjects_by_topic() && !back.releases_subjects_by_topic())
                .then_some(&SCHEMA_RELEASE),
        );
    }
    keys.extend((link.is_transactional() && !back.is_transactional()).then_some(&FAILOVER_CONSISTENCY));
    if !synced_topic_configs(&link.configs).is_subset(&synced_topic_configs(&back.configs)) {
        keys.push(&TOPIC_CONFIG_SYNC_INCLUDE);
    }
    let wanted = link.reverse_values();
    let names = keys.into_iter().map(|key| key.name.to_owned());
    names.filter(|name| wanted.get(name) != back.configs.get(name)).collect()
}

/// Returns true if `back` would bring home less than `link` has taken away, or keep it less safe.
pub fn is_weaker(link: &Link, back: &Link) -> bool {
    SYNCS.iter().any(|sync| sync.runs_on(link) && !sync.runs_on(back))
        || (link.orders_offsets() && !back.orders_offsets())
        || !lacking_keys(link, back).is_empty()
}

/// Returns the command that gives `back` the values of `link` in these keys.
fn command(link: &Link, back: &Link, keys: &BTreeSet<String>) -> String {
    if back.following.as_ref().is_some_and(|of| of.original == link.id && keys.is_subset(&of.own_keys)) {
        return following::follow_command(back, keys);
    }
    let wanted = link.reverse_values();
    let unset = keys.iter().filter(|key| !wanted.contains_key(*key)).map(|key| flag("delete-config", key));
    let changes = flags(wanted.clone(), keys.iter().map(String::as_str)) + &unset.collect::<String>();
    lockstep("link update", &back.name, &(flag("cluster", &back.destination) + &changes))
}

/// Returns warnings about what `link` syncs and the reverse link `back` does not. A link that follows `link` lacks only
/// what an operator has changed on it.
pub fn warnings(link: &Link, back: &Link) -> Vec<String> {
    let forward = format!("link '{}'", link.name);
    let reverse = format!("the reverse link '{}'", back.name);
    let mut warnings = Vec::new();
    for sync in SYNCS.iter().filter(|sync| sync.runs_on(link) && !sync.runs_on(back)) {
        let LinkSync { subject, consequence, .. } = sync;
        let flags =
            flag("cluster", &back.destination) + &flags(link.reverse_values(), sync.keys.iter().copied());
        warnings.push(format!(
            "{forward} syncs {subject} and {reverse} does not, so {consequence}; turn the sync on with: {}",
            lockstep("link update", &back.name, &flags)
        ));
    }
    let lacking = lacking_keys(link, back);
    if !lacking.is_empty() {
        warnings.push(format!(
            "{reverse} may bring back less than {forward} has copied, because it has another {}; to match them, run: {}",
            following::list(&lacking),
            command(link, back, &lacking)
        ));
    }
    let prefixes = [back, link].map(|link| Link::group_prefix(&link.configs)).concat();
    if !prefixes.is_empty() && OFFSET_SYNC_ENABLE.is_enabled(&link.configs) {
        warnings.push(format!(
            "{reverse} removes no group prefix, so the offsets of a group return under the id \
             '{prefixes}GROUP'; start its consumers with that id"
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
        assert!(warnings(&all, &one)[0].contains("another consumer.offset.group.filters; to match them"));
        assert!(warnings(&one, &all).is_empty() && warnings(&one, &one).is_empty());
    }

    #[test]
    fn the_catalog_follows_only_declared_keys_that_can_change() {
        for name in catalog::following::keys() {
            assert!(all().any(|key| key.name == name) && !is_immutable(name), "{name}");
        }
    }

    #[test]
    fn the_way_back_keeps_the_cuts_without_an_offset_sync() {
        let forward = link(&[
            (&FAILOVER_CONSISTENCY, "transactional"),
            (&CUT_TIMEOUT_MS, "5000"),
            (&STAGING_MAX_BYTES, "2000000"),
        ]);
        let mut back = configs(&Catalog::default(), &forward);
        back.remove(SOURCE_CLUSTER.name);
        assert_eq!(back, forward.configs);
        assert!(warnings(&forward, &link(&[]))[0].ends_with("--config failover.consistency=transactional"));
    }

    #[test]
    fn the_way_back_swaps_the_schema_contexts() {
        let forward = link(&[(&SCHEMA_SYNC_ENABLE, "true"), (&SCHEMA_CONTEXT, ".east")]);
        let back = Link { configs: configs(&Catalog::default(), &forward), ..Link::default() };
        assert_eq!(
            (back.syncs_schemas(), back.source_schema_context(), back.schema_context()),
            (true, "east", "")
        );
        assert!(warnings(&forward, &back).is_empty());
        assert!(warnings(&forward, &forward)[0].ends_with("--delete-config schema.sync.context"));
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
