//! Profiles make the cluster behave like a Kafka service or implementation other than Apache Kafka.
//!
//! - This module holds the profile, its request versions and its quirks.
//! - `services` lists the named profiles.
//! - `config_rules` applies a profile's rules for topic configs.
//! - `mutation_quota` rations partition creations.

mod config_rules;
mod mutation_quota;
mod services;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

pub use config_rules::ConfigRule;

/// The differences between a cluster and Apache Kafka. The default profile has none, and any can be combined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The lowest and highest version by API key. `None` removes the request.
    versions: BTreeMap<i16, Option<(i16, i16)>>,
    quirks: Vec<Quirk>,
    config_rules: Vec<ConfigRule>,
    client_id_prefix: &'static str,
}

/// One difference in behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Quirk {
    /// ListOffsets treats replica -2 as a consumer, so the log end offset cannot be read.
    IgnoresDebuggingReplica,
    /// DescribeProducers lists only producers that have an open transaction.
    DescribesOnlyOpenTransactions,
    /// InitProducerId refuses every transactional id with `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
    NoTransactions,
    /// InitProducerId always fails with `CLUSTER_AUTHORIZATION_FAILED`.
    NoIdempotence,
    /// A leader appends a batch whatever its producer epoch and sequence.
    NoDeduplication,
    /// A leader refuses an unknown producer with `UNKNOWN_PRODUCER_ID` unless its sequence is 0.
    FirstSequenceMustBeZero,
    /// For this long after a partition's creation, its leader refuses an unknown producer with
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER` unless its sequence is 0.
    AwaitsSequenceZero(Duration),
    /// CreateTopics gives each topic one replica and `min.insync.replicas=1`, whatever the request says.
    OneReplica,
    /// A DeleteTopics request with an unknown topic id fails as a whole, with `UNKNOWN_SERVER_ERROR`.
    FailsToDeleteUnknownIds,
    /// InitProducerId without a transactional id needs IDEMPOTENT_WRITE on the cluster.
    NeedsIdempotentWrite,
    /// The authorizer counts every denial for `State::take_denials`, also where Kafka asks it for silence.
    AuditsDenials,
    /// DescribeAcls, CreateAcls and DeleteAcls fail with `UNKNOWN_SERVER_ERROR`. The ACLs are still enforced.
    FailsAclRequests,
    /// Only CreateAcls and DeleteAcls fail in that way.
    FailsAclChanges,
    /// The ACLs are stored, and a fixed policy allows everything except changes of the brokers' configs.
    IgnoresAcls,
    /// Every batch gets the time of its append, whatever `message.timestamp.type` says.
    OverwritesTimestamps,
    /// WriteTxnMarkers fails with `CLUSTER_AUTHORIZATION_FAILED`.
    RefusesMarkers,
    /// DescribeConfigs for a broker fails with `CLUSTER_AUTHORIZATION_FAILED`.
    HidesBrokerConfigs,
    /// One offset that no fetch returns precedes the first batch of each transaction.
    HoleBeforeTransactions,
    /// Fetch lists aborted transactions from the newest to the oldest.
    UnsortedAbortedTransactions,
    /// Every broker serves every partition, and Metadata names another leader every ten seconds.
    AnyBrokerLeads,
    /// A larger request closes its connection.
    RequestBytesMax(usize),
    /// A connection that was idle for this long stays open and never responds again.
    DropsIdleConnections(Duration),
    /// A request on an older connection closes it, as when a login has expired.
    SessionLifetime(Duration),
    /// CreateTopics and CreatePartitions share a controller mutation quota (KIP-599).
    MutationQuota { partitions_per_s: u32, burst: u32 },
    /// Each connection carries this many bytes a second.
    SlowLink { bytes_per_s: u32 },
    /// All but the newest `local_offsets` of a log are in slow remote storage. A fetch that asks for more than
    /// `bytes_max` of them waits 500 ms, and gets no records and no error.
    RemoteReadsExpire { local_offsets: i64, bytes_max: usize },
}

impl Profile {
    /// Removes these requests.
    pub fn without(mut self, keys: &[ApiKey]) -> Self {
        self.versions.extend(keys.iter().map(|key| (*key as i16, None)));
        self
    }

    /// Removes the requests of transactions, and refuses transactional ids.
    pub fn without_transactions(self) -> Self {
        self.with(Quirk::NoTransactions).without(&[
            ApiKey::AddPartitionsToTxn,
            ApiKey::AddOffsetsToTxn,
            ApiKey::EndTxn,
            ApiKey::WriteTxnMarkers,
            ApiKey::TxnOffsetCommit,
            ApiKey::DescribeTransactions,
            ApiKey::ListTransactions,
        ])
    }

    /// Limits a request to these versions, in place of any earlier limit.
    pub fn with_versions(mut self, key: ApiKey, versions: RangeInclusive<i16>) -> Self {
        self.versions.insert(key as i16, Some(versions.into_inner()));
        self
    }

    pub fn with(mut self, quirk: Quirk) -> Self {
        self.quirks.push(quirk);
        self
    }

    pub fn with_config_rule(mut self, rule: ConfigRule) -> Self {
        self.config_rules.push(rule);
        self
    }

    /// Limits only clients whose id starts with `prefix`. Other clients, such as a test's own, get every request
    /// version, producer ids, fast reads and reliable connections. They still see the same logs and configs.
    pub fn limiting_only(mut self, prefix: &'static str) -> Self {
        self.client_id_prefix = prefix;
        self
    }

    /// Returns the part of a broker's version range that the profile leaves, if there is one.
    pub fn mask(&self, key: i16, offered: (i16, i16)) -> Option<(i16, i16)> {
        let limit = self.versions.get(&key).copied().unwrap_or(Some(offered))?;
        Some((offered.0.max(limit.0), offered.1.min(limit.1))).filter(|(lowest, highest)| lowest <= highest)
    }

    /// Returns true unless the profile removes the request.
    pub fn offers(&self, key: ApiKey) -> bool {
        self.mask(key as i16, (0, i16::MAX)).is_some()
    }

    pub fn offers_version(&self, key: ApiKey, version: i16) -> bool {
        self.mask(key as i16, (version, version)).is_some()
    }

    pub fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }

    pub fn fails_acl_changes(&self) -> bool {
        self.has(Quirk::FailsAclRequests) || self.has(Quirk::FailsAclChanges)
    }

    pub(crate) fn quirks(&self) -> impl Iterator<Item = Quirk> {
        self.quirks.iter().copied()
    }

    /// Returns the profile whose limits apply to this client.
    pub(crate) fn for_client(&self, client_id: &str) -> &Self {
        static UNLIMITED: Profile = Profile {
            versions: BTreeMap::new(),
            quirks: Vec::new(),
            config_rules: Vec::new(),
            client_id_prefix: "",
        };
        if client_id.starts_with(self.client_id_prefix) { self } else { &UNLIMITED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_only_narrows_a_range() {
        let profile = Profile::default().with_versions(ApiKey::Produce, 0..=7).without(&[ApiKey::Fetch]);
        assert_eq!(profile.mask(ApiKey::Produce as i16, (3, 13)), Some((3, 7)));
        assert_eq!(profile.mask(ApiKey::Produce as i16, (8, 13)), None);
        assert_eq!(profile.mask(ApiKey::Fetch as i16, (4, 18)), None);
        assert_eq!(profile.mask(ApiKey::Metadata as i16, (0, 12)), Some((0, 12)));
    }
}
