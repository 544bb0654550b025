//! Validates the configuration keys and values of links and registered clusters against the tables in
//! [`actors::config`].
//!
//! Unknown and unsupported keys are rejected, so that no user relies on a setting that does nothing. Kafka
//! client keys that are irrelevant to Lockstep are ignored with a warning, so that a pasted properties file
//! works.

#[cfg(test)]
mod default_tests;
mod values;

use std::collections::BTreeMap;

use actors::config::cluster_keys::{self, CLIENT_KEYS, WITHOUT_EFFECT};
use actors::config::key::Key;
use actors::config::link_keys;
use catalog::Link;
use kafka::ClientConfig;

use self::values::check_value;
use super::error::{ApiError, ApiResult};
use super::types::ConfigEntry;

pub const SOURCE_CLUSTER: &str = link_keys::SOURCE_CLUSTER.name;

const ENTRIES_MAX: usize = 200;
/// The maximum size of a value. A certificate chain needs a few KiB.
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The maximum edit distance at which an error suggests a known key with "did you mean".
const NEAREST_EDITS_MAX: usize = 4;

/// Validated configs that can be stored, and a warning for each ignored key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ValidatedConfigs {
    pub configs: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// Validates the configs of a registered cluster.
pub fn check_cluster(entries: &[ConfigEntry]) -> ApiResult<ValidatedConfigs> {
    let checked = check(entries, cluster_key)?;
    ClientConfig::from_configs(&checked.configs).map_err(|e| ApiError::invalid(&e.key, e.message))?;
    Ok(checked)
}

pub fn is_client_key(name: &str) -> bool {
    CLIENT_KEYS.contains(name)
}

/// Looks up a link's config key. Returns `None` for a Kafka client key that has no effect in Lockstep.
pub fn link_key(name: &str) -> ApiResult<Option<&'static Key>> {
    find(name, link_keys::all().chain(CLIENT_KEYS.keys), "a link")
}

/// Looks up a registered cluster's config key. Returns `None` for a Kafka client key that has no effect in
/// Lockstep.
pub fn cluster_key(name: &str) -> ApiResult<Option<&'static Key>> {
    find(name, cluster_keys::all(), "a cluster")
}

/// Validates the configs of a link. Also returns the value of `source.cluster`, which is removed from the
/// configs.
pub fn check_link(entries: &[ConfigEntry]) -> ApiResult<(ValidatedConfigs, Option<String>)> {
    let mut checked = check(entries, link_key)?;
    let source = checked.configs.remove(SOURCE_CLUSTER);
    if let Some(source) = &source {
        if let Some(key) = checked.configs.keys().find(|key| is_client_key(key)) {
            let message = format!(
                "belongs to the registered cluster '{source}'; set it on that cluster, or omit \
                 {SOURCE_CLUSTER}"
            );
            return Err(ApiError::invalid(key, message));
        }
    } else if checked.configs.contains_key("bootstrap.servers") {
        ClientConfig::from_configs(&checked.configs).map_err(|e| ApiError::invalid(&e.key, e.message))?;
    } else {
        let message = "is required; set it to a registered cluster, or set bootstrap.servers";
        return Err(ApiError::invalid(SOURCE_CLUSTER, message));
    }
    if link_keys::GROUP_PREFIX_ENABLE.is_enabled(&checked.configs)
        && !checked.configs.contains_key(Link::PREFIX_KEY)
    {
        let message = format!("requires a prefix for the group names; set {}", Link::PREFIX_KEY);
        return Err(ApiError::invalid(Link::GROUP_PREFIX_KEY, message));
    }
    if is_bidirectional(&checked.configs) {
        if source.is_none() {
            let message = "a BIDIRECTIONAL link writes to both clusters; register the source and set source.cluster \
                 to its name";
            return Err(ApiError::invalid(Link::MODE_KEY, message));
        }
        if checked.configs.contains_key(Link::PREFIX_KEY) {
            let message = "is not allowed on a BIDIRECTIONAL link, because its topics swap roles and need the same \
                 name on both clusters; omit the key";
            return Err(ApiError::invalid(Link::PREFIX_KEY, message));
        }
        if link_keys::ACL_SYNC_MODE.keyword(&checked.configs) == "mirror" {
            let message = "on a BIDIRECTIONAL link, each direction would delete the ACLs that the other has not \
                 copied yet; use owned or additive";
            return Err(ApiError::invalid(link_keys::ACL_SYNC_MODE.name, message));
        }
    }
    Ok((checked, source))
}

/// Returns true if the configs belong to one direction of a bidirectional link.
pub fn is_bidirectional(configs: &BTreeMap<String, String>) -> bool {
    link_keys::LINK_MODE.keyword(configs) == Link::MODES[1]
}

/// Converts entries to a map and trims the values. Rejects duplicate names, too many entries and oversized
/// values.
pub fn to_map(entries: &[ConfigEntry]) -> ApiResult<BTreeMap<String, String>> {
    if entries.len() > ENTRIES_MAX {
        return Err(ApiError::invalid("configs", format!("must have at most {ENTRIES_MAX} entries")));
    }
    let mut map = BTreeMap::new();
    for ConfigEntry { name, value } in entries {
        if value.len() > VALUE_BYTES_MAX {
            return Err(ApiError::invalid(name, format!("the value is longer than {VALUE_BYTES_MAX} bytes")));
        }
        if map.insert(name.clone(), value.trim().to_owned()).is_some() {
            return Err(ApiError::invalid(name, "appears more than once; specify it once"));
        }
    }
    Ok(map)
}

fn check(
    entries: &[ConfigEntry],
    key: impl Fn(&str) -> ApiResult<Option<&'static Key>>,
) -> ApiResult<ValidatedConfigs> {
    let mut checked = ValidatedConfigs::default();
    for (name, value) in to_map(entries)? {
        match key(&name)? {
            Some(key) => {
                check_value(key, &value)?;
                if !key.is_unset_by(&value) {
                    checked.configs.insert(name, value);
                }
            }
            None => checked.warnings.push(format!("{name}: has no effect in Lockstep and was ignored")),
        }
    }
    Ok(checked)
}

fn find(
    name: &str,
    known: impl Iterator<Item = &'static Key>,
    owner: &str,
) -> ApiResult<Option<&'static Key>> {
    let known: Vec<_> = known.collect();
    if let Some(key) = known.iter().copied().find(|key| key.name == name) {
        return Ok(Some(key));
    }
    if WITHOUT_EFFECT.contains(&name) {
        return Ok(None);
    }
    let nearest = known.iter().map(|key| (strsim::levenshtein(name, key.name), key.name)).min();
    let hint = match nearest {
        Some((edits, known)) if edits <= NEAREST_EDITS_MAX => format!("; did you mean '{known}'?"),
        Some((_, known)) => format!("; the nearest known key is '{known}'"),
        None => String::new(),
    };
    Err(ApiError::invalid(name, format!("is not a configuration key of {owner}{hint}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(pairs: &[(&str, &str)]) -> Vec<ConfigEntry> {
        pairs.iter().map(|(n, v)| ConfigEntry { name: (*n).into(), value: (*v).into() }).collect()
    }

    fn link(pairs: &[(&str, &str)]) -> Result<(ValidatedConfigs, Option<String>), String> {
        check_link(&entries(pairs)).map_err(|e| e.message)
    }

    #[test]
    fn a_pasted_properties_file_works_with_warnings() {
        let pasted = [("bootstrap.servers", " a:9092 "), ("acks", "all"), ("security.protocol", "PLAINTEXT")];
        let checked = check_cluster(&entries(&pasted)).expect("valid configs");
        let kept: Vec<_> = checked.configs.iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(kept, ["bootstrap.servers=a:9092", "security.protocol=PLAINTEXT"]);
        assert_eq!(checked.warnings, ["acks: has no effect in Lockstep and was ignored"]);
    }

    #[test]
    fn the_source_is_a_registered_cluster_or_client_keys() {
        let (checked, source) =
            link(&[("source.cluster", "east"), ("link.mode", "destination")]).expect("ok");
        assert_eq!((checked.configs.len(), source.as_deref()), (1, Some("east")));
        let (checked, source) = link(&[("bootstrap.servers", "a:1")]).expect("ok");
        assert_eq!((checked.configs.len(), source), (1, None));
    }

    #[test]
    fn an_invalid_config_is_rejected_with_its_key_and_a_next_step() {
        let source = ("source.cluster", "east");
        for (pairs, message) in [
            (vec![], "source.cluster: is required; set it to a registered cluster, or set bootstrap.servers"),
            (
                vec![source, ("replica.fetch.maxbytes", "1")],
                "replica.fetch.maxbytes: is not a configuration key of a link; \
                 did you mean 'replica.fetch.max.bytes'?",
            ),
            (
                vec![source, ("client.id", "x")],
                "client.id: belongs to the registered cluster 'east'; set it on that cluster, or omit \
                 source.cluster",
            ),
            (
                vec![source, ("replica.fetch.min.bytes", "lots")],
                "replica.fetch.min.bytes: must be an integer from 1 to 2147483647",
            ),
            (
                vec![source, ("consumer.group.prefix.enable", "true")],
                "consumer.group.prefix.enable: requires a prefix for the group names; set \
                 cluster.link.prefix",
            ),
            (
                vec![source, ("connection.mode", "INBOUND")],
                "connection.mode: this version supports only 'OUTBOUND'; omit the key",
            ),
            (
                vec![source, ("cluster.link.prefix", "east/")],
                "cluster.link.prefix: must be 1 to 200 of the characters a-z A-Z 0-9 . _ -",
            ),
            (
                vec![source, ("auto.create.mirror.topics.filters", r#"{"groupFilters":[]}"#)],
                "auto.create.mirror.topics.filters: unknown field `groupFilters`, expected `topicFilters` at line 1 \
                 column 15; give it as \
                 {\"topicFilters\":[{\"name\":\"*\",\"patternType\":\"LITERAL\",\"filterType\":\"INCLUDE\"}]}",
            ),
            (
                vec![source, ("consumer.offset.sync.policy", "newest")],
                "consumer.offset.sync.policy: must be one of: no-rewind, source",
            ),
            (
                vec![source, ("consumer.offset.group.filters", r#"{"groupFilters":[{"name":"a"}]}"#)],
                "consumer.offset.group.filters: missing field `patternType` at line 1 column 29; give it as \
                 {\"groupFilters\":[{\"name\":\"*\",\"patternType\":\"LITERAL\",\"filterType\":\"INCLUDE\"}]}",
            ),
            (
                vec![source, ("acl.sync.own.principals", "mirror")],
                "acl.sync.own.principals: 'mirror' is not a principal; use User:NAME, and separate several \
                 with ';'",
            ),
            (
                vec![source, ("acl.sync.delete.max.percent", "0")],
                "acl.sync.delete.max.percent: must be an integer from 1 to 100",
            ),
            (vec![source, ("acl.sync.ms", "500")], "acl.sync.ms: must be an integer from 1000 to 86400000"),
            (vec![source, ("batch.coalesce", "always")], "batch.coalesce: must be one of: auto, off"),
            (vec![source, ("gap.fill", "markers")], "gap.fill: must be one of: auto, control, record, fail"),
            (
                vec![("bootstrap.servers", "a:1"), ("link.mode", "BIDIRECTIONAL")],
                "link.mode: a BIDIRECTIONAL link writes to both clusters; register the source and set \
                 source.cluster to its name",
            ),
            (
                vec![source, ("link.mode", "bidirectional"), ("cluster.link.prefix", "east.")],
                "cluster.link.prefix: is not allowed on a BIDIRECTIONAL link, because its topics swap \
                 roles and need the same name on both clusters; omit the key",
            ),
            (
                vec![source, ("link.mode", "BIDIRECTIONAL"), ("acl.sync.mode", "mirror")],
                "acl.sync.mode: on a BIDIRECTIONAL link, each direction would delete the ACLs that the \
                 other has not copied yet; use owned or additive",
            ),
            (vec![source, source], "source.cluster: appears more than once; specify it once"),
            (vec![("source.cluster", " ")], "source.cluster: must not be empty"),
        ] {
            assert_eq!(link(&pairs).expect_err("wrong"), message);
        }
        let error = check_cluster(&entries(&[("sasl.password", "hunter2")])).expect_err("a literal secret");
        assert_eq!(
            error.message,
            "sasl.password: this version does not store secrets; use file:/PATH or env:NAME, which is read \
             for each new connection"
        );
        let error = check_cluster(&entries(&[("sasl.oauthbearer.scope", "x")])).expect_err("not yet");
        assert_eq!(error.message, "sasl.oauthbearer.scope: is not supported in this version; omit the key");
    }

    #[test]
    fn documented_acl_filters_are_accepted_and_errors_show_the_format() {
        let form = actors::sync::acls::filters::EXAMPLE;
        for filters in [
            form,
            r#"{"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}"#,
        ] {
            link(&[("source.cluster", "east"), ("acl.filters", filters), ("acl.sync.enable", "true")])
                .expect("valid filters");
        }
        let wrong = link(&[("source.cluster", "east"), ("acl.filters", "{}")]).expect_err("no filters");
        assert!(
            wrong.starts_with("acl.filters: missing field `aclFilters`") && wrong.contains(form),
            "{wrong}"
        );
    }

    #[test]
    fn credentials_are_accepted_as_references() {
        let login = [
            ("bootstrap.servers", "a:9092"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", "mirror"),
            ("sasl.password", "env:WEST_PASSWORD"),
            ("ssl.truststore.location", "/etc/kafka/ca.pem"),
        ];
        assert_eq!(check_cluster(&entries(&login)).expect("valid configs").configs.len(), login.len());
    }

    #[test]
    fn each_key_is_listed_once_and_has_a_valid_default() {
        let mut names: Vec<&str> = link_keys::all().chain(cluster_keys::all()).map(|k| k.name).collect();
        names.extend(WITHOUT_EFFECT);
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        for key in link_keys::all().chain(cluster_keys::all()) {
            if let Some(default) = key.default_text() {
                assert!(check_value(key, &default).is_ok(), "{}", key.name);
            }
        }
    }
}
