//! Keeps secrets out of a recovery record, and keeps a record from naming a file or variable of its reader.

use api_model::error::InvalidRequest;
use api_model::names::{check_name, check_topic};
use catalog::LinkId;
use catalog::recovery::{LinkRecord, RecordError};
use kafka::ClientConfig;
use settings::cluster_keys::{BOOTSTRAP_SERVERS, REGISTRY_URL, RELAY};
use settings::link_keys;

/// Returns true for a link's own settings and for the source's addresses. No reference is resolved in any of them.
pub fn is_recorded(name: &str, value: &str) -> bool {
    if name == REGISTRY_URL.name {
        return value.split(',').all(|url| is_plain_url(url.trim()));
    }
    name == BOOTSTRAP_SERVERS.name || name == RELAY.name || link_keys::all().any(|key| key.name == name)
}

/// A registry's address can also be a reference, or hold a password.
fn is_plain_url(url: &str) -> bool {
    (url.starts_with("http://") || url.starts_with("https://")) && !url.contains(['$', '@', '?', '#'])
}

/// Decodes and checks the bytes from the topic of the link `id`.
///
/// # Errors
/// Refuses a record that this version would not have written.
pub fn read(id: &LinkId, bytes: &[u8]) -> Result<LinkRecord, RecordError> {
    let record = LinkRecord::decode(bytes)?;
    check(id, &record).map_err(RecordError::Damaged)?;
    Ok(record)
}

fn check(id: &LinkId, record: &LinkRecord) -> Result<(), String> {
    if record.link().id != *id {
        return Err("it belongs to another link than its topic".into());
    }
    check_names(record).map_err(|error| error.message)?;
    let mut configs = record.link().configs.iter().chain(record.source_configs());
    if let Some((name, _)) = configs.find(|(name, value)| !is_recorded(name, value)) {
        return Err(format!("it sets {name:?} in a way that this version never records"));
    }
    ClientConfig::from_configs(record.source_configs()).map(drop).map_err(|error| error.to_string())
}

fn check_names(record: &LinkRecord) -> Result<(), InvalidRequest> {
    let link = record.link();
    check_name("link_name", &link.name)?;
    if let Some(source) = &link.source {
        check_name("source_cluster", source)?;
    }
    for mirror in link.mirrors.values().chain(link.kept_copies.values()) {
        check_topic("mirror_topic_name", &mirror.name)?;
        check_topic("source_topic_name", &mirror.source_topic)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::recovery::ConfigFilter;
    use catalog::{Catalog, Cluster, Link};

    use super::*;

    /// Writes and reads the record of a link whose source has one more config.
    fn round_trip(
        name: &str,
        value: &str,
        is_registered: bool,
        keeps: ConfigFilter,
    ) -> Result<LinkRecord, RecordError> {
        let mut source = Cluster { name: "east".into(), ..Cluster::default() };
        source.configs.insert("bootstrap.servers".into(), "east:9092".into());
        source.configs.insert(name.into(), value.into());
        let mut link = Link { name: "east-west".into(), ..Link::default() };
        let mut catalog = Catalog::default();
        if is_registered {
            link.source = Some(source.name.clone());
            catalog.clusters.insert(source.name.clone(), Arc::new(source));
        } else {
            link.configs = source.configs;
        }
        read(&link.id, &LinkRecord::of(&catalog, &link, keeps, &mut Default::default()).encode()?)
    }

    #[test]
    fn logins_and_references_are_neither_written_nor_accepted() {
        for (name, value) in [
            ("sasl.password", "lockstep-encrypted:1:abc"),
            ("sasl.password", "env:PASSWORD"),
            ("sasl.mechanism", "AWS_MSK_IAM"),
            ("ssl.truststore.location", "/keys/ca.pem"),
            ("schema.registry.url", "file:/keys/url"),
            ("schema.registry.url", "https://registry/${env:PASSWORD}"),
            ("schema.registry.url", "https://one,https://user:password@two"),
            ("a.later.key", "value"),
        ] {
            for is_registered in [true, false] {
                let written = round_trip(name, value, is_registered, is_recorded).expect(name);
                assert_eq!(Vec::from_iter(written.source_configs().keys()), ["bootstrap.servers"]);
                let refusal =
                    round_trip(name, value, is_registered, |_, _| true).expect_err(name).to_string();
                assert!(refusal.contains(name) && !refusal.contains(value), "{refusal}");
            }
        }
    }

    #[test]
    fn only_literal_addresses_are_accepted() {
        let record = round_trip("schema.registry.url", "https://a:8081", true, is_recorded).expect("valid");
        assert_eq!(record.source_configs()["schema.registry.url"], "https://a:8081");
        assert!(round_trip("bootstrap.servers", "env:BROKERS", true, is_recorded).is_err());
    }
}
