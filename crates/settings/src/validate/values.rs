//! Normalizes one value, and validates it against the declared type of its key.

use api_model::names::check_prefix;
use catalog::Link;
use kafka::config::{REQUEST_TIMEOUT_MAX_MS, REQUEST_TIMEOUT_MIN_MS};

use super::providers::{Providers, takes_references};
use crate::acl_filters::AclFilters;
use crate::cluster_keys::{BOOTSTRAP_SERVERS, REQUEST_TIMEOUT_MS};
use crate::filters::{self, Filters};
use crate::key::{AUTO, Key, ValueType};
use crate::other_keys::PATH_ALIASES;
use crate::principals::principals;
use crate::start_offset::StartOffsetSpec;

/// A node does not resolve such a reference, because any reader of the config would then see the result.
const NO_REFERENCE: &str = "a node resolves config providers only in credentials and certificates; write the \
     value out, or pass the file to the lockstep command, which resolves the reference once";

/// The response to the source's half of a source-initiated link. It is one line, like every problem.
const USE_A_RELAY: &str = "a source needs no link of its own, because a relay dials out for it; run 'lockstep \
     relay create NAME > relay.token', then beside the source 'lockstep relay run --connect NODE:PORT --token \
     file:relay.token --allow BROKER:PORT', then 'lockstep cluster create SOURCE --bootstrap-server BROKER:PORT \
     --relay NAME', and create the link without link.mode";

/// Returns the value to store for `key`, or `None` if the value means "not set". Also returns the warnings
/// about the value. `name` is the name under which the value was given, and may be an alias.
pub fn normalize(
    name: &str,
    key: &Key,
    value: &str,
    providers: &Providers,
) -> Result<(Option<String>, Vec<String>), String> {
    // With `probe`, librdkafka looks for the system's CAs, which Lockstep trusts by default.
    if key.is_unset_by(value) || (name, value) == ("ssl.ca.location", "probe") {
        return Ok((None, Vec::new()));
    }
    let is_path = PATH_ALIASES.contains(&name);
    let value = match takes_references(name, key) {
        true => providers.normalize(value)?,
        false => providers.replace(value, |_| Err(NO_REFERENCE.to_owned()))?,
    };
    let (value, mut warnings) = match key.value_type {
        ValueType::GroupFilters | ValueType::TopicFilters | ValueType::SubjectFilters => {
            let (value, warnings) = filters::normalize(&value);
            crate::filters::check_lengths(&value)?;
            (value, warnings)
        }
        _ if is_path && !value.starts_with("file:") => (format!("file:{value}"), Vec::new()),
        _ if key.name == BOOTSTRAP_SERVERS.name => (bootstrap_list(value), Vec::new()),
        _ if key.name == REQUEST_TIMEOUT_MS.name => request_timeout(value),
        _ => (value, Vec::new()),
    };
    warnings.extend(check_value(key, &value)?);
    if key.name == BOOTSTRAP_SERVERS.name && !value.is_empty() {
        kafka::config::check_bootstrap(&value).map_err(|error| error.message)?;
    }
    Ok((Some(value), warnings))
}

/// Removes listener prefixes such as `SASL_SSL://` and empty entries, and separates the addresses by commas.
/// A list that has only addresses and commas keeps its spacing.
fn bootstrap_list(list: String) -> String {
    let entries = list.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty());
    let addresses: Vec<&str> =
        entries.map(|entry| entry.split_once("://").map_or(entry, |(_, address)| address)).collect();
    let is_normal = list.split(',').map(str::trim).eq(addresses.iter().copied());
    if is_normal { list } else { addresses.join(",") }
}

/// Moves a timeout that other clients accept into Lockstep's range.
fn request_timeout(value: String) -> (String, Vec<String>) {
    let range = REQUEST_TIMEOUT_MIN_MS..=REQUEST_TIMEOUT_MAX_MS;
    match value.parse::<u64>() {
        Ok(ms) if ms > 0 && !range.contains(&ms) => {
            let used = ms.clamp(REQUEST_TIMEOUT_MIN_MS, REQUEST_TIMEOUT_MAX_MS);
            (used.to_string(), vec![format!("is outside the supported range, so {used} is used")])
        }
        _ => (value, Vec::new()),
    }
}

/// Validates a normalized value, and returns the warnings about it.
pub fn check_value(key: &Key, value: &str) -> Result<Vec<String>, String> {
    let problem = match key.value_type {
        ValueType::Text | ValueType::AnyText | ValueType::SecretReference => None,
        ValueType::OneOf(_) if key.name == Link::MODE_KEY && value.eq_ignore_ascii_case("SOURCE") => {
            Some(USE_A_RELAY.to_owned())
        }
        ValueType::Boolean | ValueType::OneOf(_) => key
            .parse_keyword(value)
            .is_none()
            .then(|| format!("must be one of: {}", key.keywords().join(", "))),
        ValueType::Integer { min, max } => {
            key.parse_integer(value).is_none().then(|| format!("must be an integer from {min} to {max}"))
        }
        ValueType::IntegerOrAuto { min, max } => (key.parse_integer(value).is_none()
            && !key.is_unset_by(value))
        .then(|| format!("must be an integer from {min} to {max}, or {AUTO}")),
        ValueType::TopicConfigs => {
            value.split(',').map(str::trim).find(|name| crate::topic::is_never_synced(name)).map(|name| {
                format!(
                    "'{name}' cannot be copied as it is, because it depends on the destination's \
                     brokers; remove it from the list"
                )
            })
        }
        ValueType::GroupFilters => return Ok(Filters::parse_groups(value)?.warnings()),
        ValueType::AclFilters => return Ok(AclFilters::parse(value)?.warnings()),
        ValueType::TopicFilters => {
            let filters = Filters::parse_topics(value)?;
            let idle = filters.0.iter().filter_map(crate::tool_topics::never_selected);
            return Ok(filters.warnings().into_iter().chain(idle).collect());
        }
        ValueType::SubjectFilters => return Ok(Filters::parse_subjects(value)?.warnings()),
        ValueType::SchemaContext if value.starts_with("..") => {
            Some("must not start with two dots".to_owned())
        }
        ValueType::Principals => principals(value).err(),
        ValueType::StrictPrincipals => crate::principals::strict_principals(value).err(),
        ValueType::StartOffset => StartOffsetSpec::parse(value).err(),
        ValueType::ReplicationFactor => crate::topic::LinkFactor::parse(value)
            .is_none()
            .then(|| format!("must be an integer from 1 to {}, or source", i16::MAX)),
        ValueType::TopicPrefix | ValueType::SchemaContext => check_prefix(key.name, value)
            .err()
            .map(|error| error.message.replacen(&format!("{key}: "), "", 1)),
    };
    problem.map_or(Ok(Vec::new()), Err)
}
