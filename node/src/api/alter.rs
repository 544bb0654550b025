//! Applies `SET` and `DELETE` changes to an existing configuration.
//!
//! The functions are pure. The result is validated in the same way as a new configuration.

use std::collections::{BTreeMap, BTreeSet};

use actors::config::key::Key;
use actors::config::{cluster_keys, link_keys};
use catalog::{Cluster, Link};

use super::error::{ApiError, ApiResult};
use super::keys::{self, SOURCE_CLUSTER, ValidatedConfigs};
use super::types::{ConfigChange, ConfigEntry, ConfigOperation};

const BOOTSTRAP: &str = cluster_keys::BOOTSTRAP_SERVERS.name;

/// Returns a link's configs after `changes`.
///
/// # Errors
/// Returns 400 with the key's name if a key is unknown or immutable, or if its value is invalid.
pub fn link(link: &Link, changes: &[ConfigChange]) -> ApiResult<ValidatedConfigs> {
    let mut configs = link.configs.clone();
    configs.extend(link.source.as_ref().map(|source| (SOURCE_CLUSTER.to_owned(), source.to_string())));
    for change in changes.iter().filter(|change| link_keys::is_immutable(&change.name)) {
        let default = keys::link_key(&change.name)?.and_then(Key::default_text);
        let current = configs.get(&change.name).map(String::as_str).or(default.as_deref());
        let requested = change.value.as_deref().map(str::trim);
        if change.operation == ConfigOperation::Delete
            || current.zip(requested).is_none_or(|(a, b)| !a.eq_ignore_ascii_case(b))
        {
            let message = "cannot be changed on an existing link; create a new link";
            return Err(ApiError::invalid(&change.name, message));
        }
    }
    let merged = merge(configs, changes, keys::link_key)?;
    if link.source.is_none() && !merged.iter().any(|entry| entry.name == BOOTSTRAP) {
        let message = "cannot be deleted, because the link needs it to reach its source; set it to other brokers \
             instead";
        return Err(ApiError::invalid(BOOTSTRAP, message));
    }
    keys::check_link(&merged).map(|(checked, _)| checked)
}

/// Returns a registered cluster's configs after `changes`.
///
/// # Errors
/// Returns 400 with the key's name if a key is unknown or its value is invalid.
pub fn cluster(cluster: &Cluster, changes: &[ConfigChange]) -> ApiResult<ValidatedConfigs> {
    keys::check_cluster(&merge(cluster.configs.clone(), changes, keys::cluster_key)?)
}

fn merge(
    mut configs: BTreeMap<String, String>,
    changes: &[ConfigChange],
    key: impl Fn(&str) -> ApiResult<Option<&'static Key>>,
) -> ApiResult<Vec<ConfigEntry>> {
    if changes.is_empty() {
        return Err(ApiError::bad_request("request body: must contain at least one config change"));
    }
    let mut seen = BTreeSet::new();
    for ConfigChange { name, value, operation } in changes {
        key(name)?;
        if !seen.insert(name) {
            return Err(ApiError::invalid(name, "appears more than once; specify it once"));
        }
        match (operation, value) {
            (ConfigOperation::Set, Some(value)) => {
                configs.insert(name.clone(), value.clone());
            }
            (ConfigOperation::Set, None) => {
                return Err(ApiError::invalid(
                    name,
                    "SET requires a value; use DELETE to restore the default",
                ));
            }
            (ConfigOperation::Delete, None) => {
                configs.remove(name);
            }
            (ConfigOperation::Delete, Some(_)) => {
                return Err(ApiError::invalid(name, "DELETE does not take a value; omit the value"));
            }
        }
    }
    Ok(configs.into_iter().map(|(name, value)| ConfigEntry { name, value }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::LinkId;

    fn set(name: &str, value: &str) -> ConfigChange {
        ConfigChange { name: name.into(), value: Some(value.into()), operation: ConfigOperation::Set }
    }

    fn delete(name: &str) -> ConfigChange {
        ConfigChange { name: name.into(), value: None, operation: ConfigOperation::Delete }
    }

    /// Returns a link whose source is the registered cluster `source` or, for `None`, is defined by the
    /// link's own configs.
    fn existing_link(source: Option<&str>) -> Link {
        let bootstrap = source.is_none().then(|| (BOOTSTRAP.to_owned(), "east:9092".to_owned()));
        let wait = ("replica.fetch.wait.max.ms".to_owned(), "100".to_owned());
        Link {
            id: LinkId("l".into()),
            name: "east-west".into(),
            destination: "west".into(),
            source: source.map(Into::into),
            source_cluster_id: "e".into(),
            destination_cluster_id: "w".into(),
            configs: bootstrap.into_iter().chain([wait]).collect(),
            mirrors: BTreeMap::new(),
        }
    }

    fn altered(source: Option<&str>, changes: &[ConfigChange]) -> Result<Vec<String>, String> {
        let checked = link(&existing_link(source), changes).map_err(|error| error.message)?;
        Ok(checked.configs.iter().map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn keys_that_are_not_changed_keep_their_values() {
        let changes = [set("metadata.max.age.ms", " 1000 "), delete("replica.fetch.wait.max.ms")];
        assert_eq!(altered(Some("east"), &changes), Ok(vec!["metadata.max.age.ms=1000".into()]));
        let changes =
            [set("client.id", "x"), set("link.mode", "destination"), delete("replica.fetch.min.bytes")];
        let expected = [
            "bootstrap.servers=east:9092",
            "client.id=x",
            "link.mode=destination",
            "replica.fetch.wait.max.ms=100",
        ];
        assert_eq!(altered(None, &changes), Ok(expected.map(String::from).to_vec()));
    }

    #[test]
    fn a_key_without_effect_is_ignored_with_a_warning() {
        let checked = link(&existing_link(None), &[set("acks", "all")]).expect("a valid change");
        assert_eq!(checked.warnings, ["acks: has no effect in Lockstep and was ignored"]);
        assert_eq!(checked.configs, existing_link(None).configs);
    }

    #[test]
    fn an_invalid_change_is_rejected_with_the_name_of_its_key() {
        let immutable = "cannot be changed on an existing link; create a new link";
        for (source, changes, message) in [
            (Some("east"), vec![set("source.cluster", "north")], format!("source.cluster: {immutable}")),
            (Some("east"), vec![delete("source.cluster")], format!("source.cluster: {immutable}")),
            (None, vec![set("source.cluster", "north")], format!("source.cluster: {immutable}")),
            (None, vec![set("link.mode", "SOURCE")], format!("link.mode: {immutable}")),
            (None, vec![set("cluster.link.prefix", "x.")], format!("cluster.link.prefix: {immutable}")),
            (
                None,
                vec![delete("replica.fetch.waitmax.ms")],
                "replica.fetch.waitmax.ms: is not a configuration key of a link; did you mean \
                 'replica.fetch.wait.max.ms'?"
                    .into(),
            ),
            (
                None,
                vec![set("replica.fetch.wait.max.ms", "soon")],
                "replica.fetch.wait.max.ms: must be an integer from 0 to 30000".into(),
            ),
            (
                Some("east"),
                vec![set("client.id", "x")],
                "client.id: belongs to the registered cluster 'east'; set it on that cluster, or omit \
                 source.cluster"
                    .into(),
            ),
            (
                None,
                vec![delete("bootstrap.servers")],
                "bootstrap.servers: cannot be deleted, because the link needs it to reach its source; set \
                 it to other brokers instead"
                    .into(),
            ),
            (
                None,
                vec![set("client.id", "x"), delete("client.id")],
                "client.id: appears more than once; specify it once".into(),
            ),
            (
                None,
                vec![ConfigChange { value: None, ..set("client.id", "") }],
                "client.id: SET requires a value; use DELETE to restore the default".into(),
            ),
            (
                None,
                vec![ConfigChange { value: Some("x".into()), ..delete("client.id") }],
                "client.id: DELETE does not take a value; omit the value".into(),
            ),
            (None, vec![], "request body: must contain at least one config change".into()),
        ] {
            assert_eq!(altered(source, &changes), Err(message));
        }
    }
}
