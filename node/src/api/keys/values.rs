//! Validates one value against the declared type of its key.

use actors::config::key::{AUTO, Key, ValueType};
use actors::config::topic;
use actors::lifecycle::start_offset::StartOffsetSpec;
use actors::sync::acls::filters::AclFilters;
use actors::sync::acls::settings::principals;
use actors::sync::filters::Filters;

use crate::api::error::{ApiError, ApiResult};
use crate::api::names::check_prefix;

pub fn check_value(key: &Key, value: &str) -> ApiResult<()> {
    let problem = match key.value_type {
        ValueType::Text => value.is_empty().then(|| "must not be empty".to_owned()),
        ValueType::AnyText => None,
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
        ValueType::Only(only) => (!value.eq_ignore_ascii_case(only))
            .then(|| format!("this version supports only '{only}'; omit the key")),
        ValueType::TopicConfigs => {
            value.split(',').map(str::trim).find(|name| topic::is_never_synced(name)).map(|name| {
                format!(
                    "'{name}' is never synced from the source, because it depends on the destination's \
                     brokers; remove it from the list"
                )
            })
        }
        ValueType::GroupFilters => Filters::parse_groups(value).err(),
        ValueType::AclFilters => AclFilters::parse(value).err(),
        ValueType::TopicFilters => Filters::parse_topics(value).err(),
        ValueType::Principals => principals(value).err(),
        ValueType::StartOffset => StartOffsetSpec::parse(value).err(),
        ValueType::TopicPrefix => return check_prefix(key.name, value),
        ValueType::SecretReference if ["file:/", "env:"].iter().any(|form| value.starts_with(form)) => None,
        ValueType::SecretReference => Some(
            "this version does not store secrets; use file:/PATH or env:NAME, which is read for each new \
             connection"
                .to_owned(),
        ),
        ValueType::Unsupported => Some("is not supported in this version; omit the key".to_owned()),
    };
    problem.map_or(Ok(()), |problem| Err(ApiError::invalid(key.name, problem)))
}
