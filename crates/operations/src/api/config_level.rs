//! Refuses link configs that a member of the fleet could not parse.

use std::collections::BTreeMap;

use catalog::Feature;
use catalog::fillers::FIRST_COPY;
use offset_rules::settings::KEEP_DESTINATION;
use settings::acl_filters::AclFilters;
use settings::filters::Filters;
use settings::link_keys::{
    ACL_ACCEPTED_READERS, ACL_DESTINATION_CLOSED, ACL_FILTERS, AUTO_CREATE_CHAINED, AUTO_CREATE_DETECT_TOOLS,
    AUTO_CREATE_FILTERS, CUT_TIMEOUT_MS, DELETED_TOPIC_MAX_PERCENT, DELETED_TOPIC_RETENTION_MS,
    FAILOVER_CONSISTENCY, GAP_FILL, GAP_FILL_PREFIX, OFFSET_GROUP_FILTERS, OFFSET_SYNC_BACK_ENABLE,
    OFFSET_SYNC_POLICY, PURGE_SYNC_ENABLE, RECOVERY_RECORD_ENABLE, REPLICATION_FACTOR, SCHEMA_RELEASE,
    SCHEMA_SYNC_KEYS, STAGING_MAX_BYTES,
};

use crate::error::{ApiError, ApiResult};

/// Checks a link's validated configs against the command level of the fleet.
pub fn check_level(configs: &BTreeMap<String, String>, level: u32) -> ApiResult<()> {
    let key = |name: &'static str, from| (name, from, "this key", configs.contains_key(name));
    let keeps_destination = OFFSET_SYNC_POLICY.keyword(configs) == KEEP_DESTINATION;
    let acl_filters = configs.get(ACL_FILTERS.name).and_then(|json| AclFilters::parse(json).ok());
    let has_exact_name = acl_filters.is_some_and(|filters| filters.has_exact_name());
    let schema_key = configs.keys().find(|name| SCHEMA_SYNC_KEYS.contains(name));
    for (name, from, feature, is_used) in [
        (
            schema_key.map_or("", String::as_str),
            Feature::Schemas.level(),
            "the schema sync",
            schema_key.is_some(),
        ),
        key(ACL_ACCEPTED_READERS.name, Feature::AccessChecks.level()),
        key(ACL_DESTINATION_CLOSED.name, Feature::AccessChecks.level()),
        key(catalog::Link::READ_ONLY_KEY, Feature::ReadOnlyMirrors.level()),
        key(REPLICATION_FACTOR.name, Feature::ReplicationFactorKey.level()),
        key(FAILOVER_CONSISTENCY.name, Feature::OrderedOffsets.level()),
        key(DELETED_TOPIC_RETENTION_MS.name, Feature::DeletedTopics.level()),
        key(DELETED_TOPIC_MAX_PERCENT.name, Feature::DeletedTopics.level()),
        key(PURGE_SYNC_ENABLE.name, Feature::RepartitionPurges.level()),
        key(AUTO_CREATE_DETECT_TOOLS.name, Feature::SkippedTopics.level()),
        key(AUTO_CREATE_CHAINED.name, Feature::Routes.level()),
        key(RECOVERY_RECORD_ENABLE.name, Feature::Ownership.level()),
        key(SCHEMA_RELEASE.name, Feature::SchemaScope.level()),
        key(CUT_TIMEOUT_MS.name, Feature::Cuts.level()),
        key(STAGING_MAX_BYTES.name, Feature::Cuts.level()),
        (GAP_FILL.name, Feature::FirstCopy.level(), FIRST_COPY, GAP_FILL.keyword(configs) == FIRST_COPY),
        key(GAP_FILL_PREFIX.name, Feature::PrefixFillKey.level()),
        key(OFFSET_SYNC_BACK_ENABLE.name, Feature::OffsetSyncOptions.level()),
        (OFFSET_SYNC_POLICY.name, Feature::OffsetSyncOptions.level(), "this setting", keeps_destination),
        (ACL_FILTERS.name, Feature::AclExactName.level(), "exactName", has_exact_name),
    ] {
        if is_used && level < from {
            let message = format!(
                "a node runs a version of lockstep that does not know {feature}; finish the upgrade of all nodes first"
            );
            return Err(ApiError::invalid(name, message));
        }
    }
    if level >= Feature::RegexFilters.level() {
        return Ok(());
    }
    let topics = AUTO_CREATE_FILTERS.name;
    let groups = OFFSET_GROUP_FILTERS.name;
    for (key, filters) in [
        (topics, configs.get(topics).map(|json| Filters::parse_topics(json))),
        (groups, configs.get(groups).map(|json| Filters::parse_groups(json))),
    ] {
        if filters.and_then(Result::ok).is_some_and(|filters| filters.has_regex()) {
            let message = "a node runs a version of lockstep that does not know REGEX filters; finish the upgrade \
                 of all nodes first, or use LITERAL and PREFIXED";
            return Err(ApiError::invalid(key, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use settings::filters::{EVERY_GROUP, EVERY_TOPIC};

    use super::*;

    #[test]
    fn accepting_prefix_fillers_needs_an_upgraded_fleet() {
        let configs = BTreeMap::from([(GAP_FILL_PREFIX.name.to_owned(), "record".to_owned())]);
        assert_eq!([18, 19].map(|level| check_level(&configs, level).is_ok()), [false, true]);
    }

    #[test]
    fn the_schema_sync_needs_an_upgraded_fleet() {
        let configs = BTreeMap::from([("schema.sync.enable".to_owned(), "true".to_owned())]);
        assert_eq!([18, 19].map(|level| check_level(&configs, level).is_ok()), [false, true]);
    }

    #[test]
    fn a_replication_factor_needs_an_upgraded_fleet() {
        let configs = BTreeMap::from([(REPLICATION_FACTOR.name.to_owned(), "source".to_owned())]);
        assert_eq!([18, 19].map(|level| check_level(&configs, level).is_ok()), [false, true]);
    }

    #[test]
    fn an_exact_name_in_an_acl_filter_needs_an_upgraded_fleet() {
        let json = r#"{"aclFilters":[{"resourceFilter":{"exactName":"any"},"accessFilter":{}}]}"#;
        let configs = BTreeMap::from([(ACL_FILTERS.name.to_owned(), json.to_owned())]);
        assert_eq!([18, 19].map(|level| check_level(&configs, level).is_ok()), [false, true]);
    }

    #[test]
    fn a_regex_filter_needs_an_upgraded_fleet() {
        for (key, every) in
            [(AUTO_CREATE_FILTERS.name, EVERY_TOPIC), (OFFSET_GROUP_FILTERS.name, EVERY_GROUP)]
        {
            let configs = |json: &str| BTreeMap::from([(key.to_owned(), json.to_owned())]);
            let regex = configs(&every.replace('*', ".*").replace("LITERAL", "REGEX"));
            let error = check_level(&regex, Feature::RegexFilters.level() - 1).expect_err("an older node");
            assert!(error.message.starts_with(key), "{}", error.message);
            assert!(check_level(&regex, catalog::fleet::LEVEL).is_ok());
            assert!(check_level(&configs(every), Feature::RegexFilters.level() - 1).is_ok());
        }
    }

    #[test]
    fn syncing_back_and_keeping_the_destination_need_an_upgraded_fleet() {
        for (key, value) in [
            (OFFSET_SYNC_BACK_ENABLE.name, "true"),
            (GAP_FILL.name, "first-copy"),
            (FAILOVER_CONSISTENCY.name, "ordered"),
            (FAILOVER_CONSISTENCY.name, "transactional"),
            (CUT_TIMEOUT_MS.name, "5000"),
            (STAGING_MAX_BYTES.name, "2000000"),
            (OFFSET_SYNC_POLICY.name, KEEP_DESTINATION),
        ] {
            let configs = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            assert_eq!([18, 19].map(|level| check_level(&configs, level).is_ok()), [false, true]);
        }
    }
}
