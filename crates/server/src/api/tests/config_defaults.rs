//! Compares each default that the API shows with what the engine does when the key is unset.

use std::collections::BTreeMap;

use access_rules::settings::AclSettings;
use api_model::ConfigEntry;
use catalog::{Cluster, Link};
use data_path::clusters::temporary_cleanup_policy;
use data_path::config::link::LinkSettings;
use data_path::config::log_starts;
use data_path::support::fixture;
use kafka::ClientConfig;
use offset_rules::settings::OffsetSettings;
use settings::start_offset::StartOffsetSpec;
use settings::topic::ALWAYS;
use settings::validate::lookup::Owner;
use settings::validate::values::check_value;
use settings::validate::{check_each, is_bidirectional, link_key};
use settings::{cluster_keys, link_keys};

type Configs = BTreeMap<String, String>;

/// Returns everything that the engine reads from these configs.
fn effect(configs: &Configs) -> (String, ClientConfig) {
    let link = Link { configs: configs.clone(), ..fixture::link(&[]) }.with_defaults();
    let configs = &link.configs;
    let cluster = Cluster { name: "west".into(), cluster_id: "b".into(), configs: configs.clone() };
    let mut synced = settings::topic::synced_topic_configs(configs);
    synced.extend(ALWAYS.map(String::from));
    let read = (
        (LinkSettings::from_configs(configs), synced, OffsetSettings::of(configs), AclSettings::of(configs)),
        (
            StartOffsetSpec::from_configs(configs),
            settings::topic::LinkFactor::from_configs(configs),
            temporary_cleanup_policy::markers_max(configs),
            link_keys::GAP_FILL_PREFIX.keyword(configs),
            link_keys::GAP_FILL_SINGLE_REPLICA_MS.number(configs),
            link_keys::GAP_FILL_CLEANER_SEGMENT_MS.number(configs),
            (
                log_starts::is_enabled(configs),
                log_starts::follows_all(configs),
                link_keys::PURGE_SYNC_ENABLE.is_enabled(configs),
            ),
            link_keys::CUT_TIMEOUT_MS.number(configs),
            link_keys::STAGING_MAX_BYTES.number(configs),
        ),
        (
            link.is_paused(),
            link.keeps_record(),
            link.auto_creates_mirrors(),
            link_keys::AUTO_CREATE_DETECT_TOOLS.is_enabled(configs),
            link_keys::AUTO_CREATE_CHAINED.is_enabled(configs),
            Link::group_prefix(configs),
            is_bidirectional(configs),
        ),
        (
            link.syncs_schemas(),
            link.releases_subjects_by_topic(),
            link_keys::SCHEMA_SYNC_MS.number(configs),
            link_keys::SCHEMA_REQUEST_RATE.number(configs),
        ),
        (
            link_keys::DELETED_TOPIC_RETENTION_MS.number(configs),
            link_keys::DELETED_TOPIC_MAX_PERCENT.number(configs),
            (link.deletion_delay_ms(), link.follows_early_deletions()),
        ),
        (
            [link_keys::CLIENT_WRITES_FIRST, link_keys::SOURCE_CLIENTS_FIRST]
                .map(|key| key.is_enabled(configs)),
            cluster.links_max(),
            (link.is_read_only(), link_keys::PROMOTION_BLOCK_WRITES.is_enabled(configs)),
        ),
    );
    (format!("{read:?}"), ClientConfig::from_configs(configs).expect("valid client keys"))
}

/// Returns configs that switch every feature on, with `key` set as the API stores `value`, or unset.
fn configs(key: &str, value: Option<&str>) -> Configs {
    let base = [
        ("bootstrap.servers", "east:9092"),
        ("security.protocol", "SSL"),
        (Link::PREFIX_KEY, "east."),
        ("connection.relay", "dc"),
        (link_keys::OFFSET_SYNC_ENABLE.name, "true"),
        (link_keys::ACL_SYNC_ENABLE.name, "true"),
    ];
    let mut configs: Configs = base.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    if key.starts_with("sasl.oauthbearer.") {
        let credential = match key.contains(".assertion.") {
            true => ("sasl.oauthbearer.assertion.private.key.file", "/keys/client.pem"),
            false => ("sasl.oauthbearer.client.secret", "env:SECRET"),
        };
        let login = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.oauthbearer.token.endpoint.url", "https://login.example/token"),
            ("sasl.oauthbearer.client.id", "lockstep"),
            credential,
        ];
        configs.extend(login.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    configs.remove(key);
    let entry = value.map(|value| ConfigEntry { name: key.to_owned(), value: value.to_owned() });
    let owner = if link_key(key).is_ok() { Owner::Link } else { Owner::Cluster };
    configs.extend(check_each(owner, entry.as_slice()).expect("a valid value").configs);
    configs
}

#[test]
fn setting_a_key_to_its_shown_default_changes_nothing() {
    let other_values = [
        "true",
        "false",
        "2",
        "70000",
        "BIDIRECTIONAL",
        "mirror",
        "copy",
        "off",
        "source",
        "record",
        "latest",
        "ordered",
    ];
    for key in link_keys::all().chain(cluster_keys::all()) {
        let Some(default) = key.default_text() else { continue };
        let name = key.name;
        let unset = effect(&configs(key.name, None));
        assert_eq!(effect(&configs(name, Some(&default))), unset, "{name}={default}");
        let candidates: &[&str] = match name {
            // The key is only compared with the source's relay when a link is created.
            "connection.mode" => continue,
            "request.timeout.ms" | "connections.max.idle.ms" => &["70000"],
            "failover.staging.max.bytes" => &["2000000"],
            "security.protocol" => &["SSL"],
            "ssl.endpoint.identification.algorithm" => &["none"],
            "sasl.oauthbearer.assertion.algorithm" => &["ES256"],
            _ if name.ends_with(".seconds") => &["2"],
            "schema.sync.release" => &["link"],
            "failover.consistency" => &["partition"],
            "consumer.offset.group.filters" => &[r#"{"groupFilters":[]}"#],
            _ => &other_values,
        };
        let mut legal = candidates.iter().filter(|value| check_value(key, value).is_ok());
        let is_read = legal.any(|value| effect(&configs(name, Some(value))) != unset);
        assert!(is_read, "no value of {name} has an effect here: add the code that reads it to `effect`");
    }
}
