//! Lists every request that Lockstep sends, and compares its versions with those that a broker offers.
//!
//! Each request prefers the version that is tested against Apache Kafka. The other versions are for brokers
//! that do not offer that one.

pub use kafka_protocol::messages::ApiKey;

use super::{
    acls, alter_configs, create_topics, fetch, groups, log_dirs, offsets, produce, producers, share_groups,
    subscriptions, topics, transactions, users,
};
use crate::auth::sasl;
use crate::client::{coordinator, metadata};
use crate::net::connection::versions::API_VERSIONS;
pub use crate::net::connection::versions::Offered;
use crate::net::connection::{Api, Connection};

static SPOKEN: &[&Api] = &[
    &produce::PRODUCE,
    &fetch::FETCH,
    &offsets::LIST_OFFSETS,
    &metadata::METADATA,
    &groups::OFFSET_COMMIT,
    &groups::OFFSET_FETCH,
    &coordinator::FIND_COORDINATOR,
    &groups::LIST_GROUPS,
    &sasl::HANDSHAKE,
    &API_VERSIONS,
    &create_topics::CREATE_TOPICS,
    &super::delete_topics::DELETE_TOPICS,
    &offsets::DELETE_RECORDS,
    &producers::INIT_PRODUCER_ID,
    &offsets::OFFSET_FOR_LEADER_EPOCH,
    &transactions::ADD_PARTITIONS_TO_TXN,
    &transactions::END_TXN,
    &transactions::WRITE_TXN_MARKERS,
    &acls::DESCRIBE_ACLS,
    &acls::CREATE_ACLS,
    &acls::DELETE_ACLS,
    &topics::DESCRIBE_CONFIGS,
    &alter_configs::ALTER_CONFIGS,
    &log_dirs::DESCRIBE_LOG_DIRS,
    &sasl::AUTHENTICATE,
    &topics::CREATE_PARTITIONS,
    &alter_configs::INCREMENTAL_ALTER_CONFIGS,
    &super::reassignments::ALTER_PARTITION_REASSIGNMENTS,
    &producers::DESCRIBE_PRODUCERS,
    &subscriptions::DESCRIBE_GROUPS,
    &subscriptions::CONSUMER_GROUP_DESCRIBE,
    &subscriptions::SHARE_GROUP_DESCRIBE,
    &share_groups::DESCRIBE_OFFSETS,
    &share_groups::ALTER_OFFSETS,
    &users::DESCRIBE_SCRAM_CREDENTIALS,
    &users::DESCRIBE_CLIENT_QUOTAS,
    &super::group_configs::LIST_CONFIG_RESOURCES,
];

/// Returns every request that Lockstep sends, except StreamsGroupDescribe, which does not use the codec.
pub fn spoken() -> &'static [&'static Api] {
    SPOKEN
}

/// Returns the versions that the broker of this connection offers.
pub fn offered(connection: &Connection) -> Offered {
    connection.offered().cloned().unwrap_or_default()
}

/// Returns the version of a request that Lockstep would send to brokers with these versions.
///
/// # Errors
/// Returns a phrase that names the request and says why no version can be used.
pub fn check(offered: &Offered, key: ApiKey) -> Result<i16, String> {
    let Some((min, max)) = offered.get(&(key as i16)) else {
        return Err(format!("the brokers do not offer {key:?}"));
    };
    let Some(api) = SPOKEN.iter().find(|api| api.key == key as i16) else {
        return Err(format!("lockstep does not send {key:?}"));
    };
    api.choose(offered).map(|(version, ..)| version).ok_or_else(|| {
        let needed = api.format_versions();
        format!(
            "the brokers offer {key:?} only in versions {min} to {max}, and lockstep needs version {needed}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(key: ApiKey, min: i16, max: i16) -> Result<i16, String> {
        check(&[(key as i16, (min, max))].into(), key)
    }

    #[test]
    fn the_version_that_is_tested_against_apache_kafka_is_preferred() {
        use ApiKey::*;
        for (key, version) in [(Produce, 8), (Fetch, 13), (ListOffsets, 5), (Metadata, 12), (EndTxn, 1)] {
            assert_eq!(chosen(key, 0, 99), Ok(version), "{key:?}");
        }
        assert_eq!(chosen(Fetch, 0, 12), Ok(11));
        assert_eq!(chosen(Fetch, 4, 6), Ok(6));
        assert_eq!(chosen(Metadata, 7, 11), Ok(11));
    }

    #[test]
    fn a_refusal_names_the_request_and_both_ranges() {
        let missing = check(&Offered::new(), ApiKey::WriteTxnMarkers);
        assert_eq!(missing.unwrap_err(), "the brokers do not offer WriteTxnMarkers");
        assert_eq!(
            chosen(ApiKey::Metadata, 0, 3).unwrap_err(),
            "the brokers offer Metadata only in versions 0 to 3, and lockstep needs version 4 to 12"
        );
    }

    #[test]
    fn every_version_is_flexible_exactly_if_the_codec_says_so() {
        for api in spoken() {
            let key = ApiKey::try_from(api.key).unwrap();
            for (version, is_flexible, _) in api.versions {
                assert_eq!(*is_flexible, key.request_header_version(*version) == 2, "{key:?} {version}");
            }
        }
    }
}
