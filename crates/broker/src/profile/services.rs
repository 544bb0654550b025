//! The named profiles. They emulate what each service's documentation, source code or users report, and none has
//! been compared with a hosted service. The README lists what is assumed.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use super::{ConfigRule, Profile, Quirk};

const WEEK_MS: i64 = 7 * 86_400_000;
const EXPRESS_PROTECTED: &[&str] = &["unclean.*", "min.insync.replicas", "segment.*"];
const COMPACTION_LAG: &str = "max.compaction.lag.ms";

impl Profile {
    pub const NAMES: [&'static str; 13] = [
        "redpanda-24",
        "redpanda-26",
        "msk-express",
        "msk-express-silent",
        "msk-serverless",
        "confluent-cloud",
        "warpstream",
        "event-hubs",
        "kfake",
        "ranger",
        "automq",
        "aiven",
        "msk-iam",
    ];

    /// Returns the profile with one of [`Profile::NAMES`].
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "redpanda-24" => redpanda_24(),
            "redpanda-26" => redpanda_26(),
            "msk-express" => Self::default()
                .with_config_rule(ConfigRule::Refused(EXPRESS_PROTECTED))
                .with_config_rule(ConfigRule::Bounds { name: COMPACTION_LAG, min: WEEK_MS, max: i64::MAX }),
            "msk-express-silent" => Self::default()
                .with_config_rule(ConfigRule::Ignored(EXPRESS_PROTECTED))
                .with_config_rule(ConfigRule::Clamped { name: COMPACTION_LAG, min: WEEK_MS, max: i64::MAX }),
            "msk-serverless" => msk_serverless(),
            "confluent-cloud" => confluent_cloud(),
            "warpstream" => warpstream(),
            "event-hubs" => event_hubs(),
            "kfake" => Self::default().with(Quirk::DescribesOnlyOpenTransactions),
            "ranger" => Self::default()
                .with(Quirk::NeedsIdempotentWrite)
                .with(Quirk::AuditsDenials)
                .with(Quirk::FailsAclRequests),
            "automq" => Self::default()
                .with(Quirk::AwaitsSequenceZero(Duration::from_secs(120)))
                .with(Quirk::OneReplica)
                .with(Quirk::FailsToDeleteUnknownIds),
            "aiven" => Self::default().with(Quirk::FailsAclChanges),
            "msk-iam" => Self::default().with(Quirk::IgnoresAcls),
            _ => return None,
        })
    }
}

fn redpanda() -> Profile {
    Profile::default()
        .without(&[ApiKey::WriteTxnMarkers])
        .with_versions(ApiKey::Produce, 0..=7)
        .with_versions(ApiKey::Fetch, 4..=11)
        .with_versions(ApiKey::ListOffsets, 0..=4)
        .with_versions(ApiKey::Metadata, 0..=8)
        .with_versions(ApiKey::CreateTopics, 0..=6)
        .with_versions(ApiKey::DeleteTopics, 0..=5)
        .with(Quirk::IgnoresDebuggingReplica)
        .with(Quirk::HoleBeforeTransactions)
        .with(Quirk::UnsortedAbortedTransactions)
        .with_config_rule(ConfigRule::DescribedDefault { name: "delete.retention.ms", value: "-1" })
        .with_config_rule(ConfigRule::DescribedDefault { name: "segment.ms", value: "1209600000" })
}

fn redpanda_26() -> Profile {
    const BEFORE: &str = "message.timestamp.before.max.ms";
    // Redpanda stores a duration as 64 bits of nanoseconds.
    let clamped = |name| ConfigRule::Clamped { name, min: i64::MIN, max: i64::MAX / 1_000_000 };
    let longest = |name| ConfigRule::DescribedDefault { name, value: "9223372036854" };
    redpanda()
        .with_versions(ApiKey::Metadata, 0..=12)
        .with_versions(ApiKey::ListOffsets, 0..=6)
        .with_config_rule(ConfigRule::OnlyKnown(&[
            "cleanup.policy",
            "compression.type",
            "delete.retention.ms",
            COMPACTION_LAG,
            "max.message.bytes",
            "message.timestamp.*",
            "min.cleanable.dirty.ratio",
            "min.compaction.lag.ms",
            "retention.*",
            "segment.bytes",
            "segment.ms",
        ]))
        .with_config_rule(clamped(BEFORE))
        .with_config_rule(clamped("message.timestamp.after.max.ms"))
        .with_config_rule(clamped(COMPACTION_LAG))
        .with_config_rule(longest(BEFORE))
        .with_config_rule(longest(COMPACTION_LAG))
}

fn redpanda_24() -> Profile {
    redpanda().with_config_rule(ConfigRule::OnlyKnown(&[
        "cleanup.policy",
        "compression.type",
        "delete.retention.ms",
        "max.message.bytes",
        "message.timestamp.type",
        "retention.*",
        "segment.bytes",
        "segment.ms",
    ]))
}

fn msk_serverless() -> Profile {
    Profile::default()
        .without(&[ApiKey::DeleteRecords, ApiKey::WriteTxnMarkers, ApiKey::DescribeLogDirs])
        .with_versions(ApiKey::Fetch, 4..=12)
        .with_versions(ApiKey::Metadata, 0..=11)
        .with_versions(ApiKey::OffsetCommit, 6..=8)
        .with_versions(ApiKey::ApiVersions, 2..=3)
        .with(Quirk::HidesBrokerConfigs)
        .with(Quirk::SessionLifetime(Duration::from_secs(3_600)))
        .with_config_rule(ConfigRule::OnlySettable(&[
            "cleanup.policy",
            "compression.type",
            "max.message.bytes",
            "message.timestamp.difference.max.ms",
            "message.timestamp.type",
            "retention.*",
        ]))
        .with_config_rule(ConfigRule::FixedAfterCreation("cleanup.policy"))
        .with_config_rule(ConfigRule::Bounds { name: "max.message.bytes", min: 0, max: 8 << 20 })
}

fn confluent_cloud() -> Profile {
    Profile::default()
        .with(Quirk::RefusesMarkers)
        .with(Quirk::HidesBrokerConfigs)
        .with(Quirk::MutationQuota { partitions_per_s: 1, burst: 250 })
        .with_config_rule(ConfigRule::Ignored(&["compression.*", "min.cleanable.dirty.ratio", "unclean.*"]))
        .with_config_rule(ConfigRule::Bounds { name: "segment.bytes", min: 50 << 20, max: 1 << 30 })
        .with_config_rule(ConfigRule::Bounds { name: "segment.ms", min: 600_000, max: i64::MAX })
        .with_config_rule(ConfigRule::Bounds { name: "delete.retention.ms", min: 0, max: 100 * WEEK_MS })
}

fn warpstream() -> Profile {
    Profile::default()
        .without(&[
            ApiKey::DeleteRecords,
            ApiKey::OffsetForLeaderEpoch,
            ApiKey::WriteTxnMarkers,
            ApiKey::DescribeLogDirs,
            ApiKey::IncrementalAlterConfigs,
            ApiKey::DescribeProducers,
        ])
        .with(Quirk::AnyBrokerLeads)
        .with_config_rule(ConfigRule::OnlyKnown(&[
            "cleanup.policy",
            "delete.retention.ms",
            "message.timestamp.type",
            "min.compaction.lag.ms",
            "retention.ms",
        ]))
        .with_config_rule(ConfigRule::FixedCompaction)
}

fn event_hubs() -> Profile {
    Profile::default()
        .without_transactions()
        .without(&[
            ApiKey::DeleteRecords,
            ApiKey::OffsetForLeaderEpoch,
            ApiKey::DescribeAcls,
            ApiKey::CreateAcls,
            ApiKey::DeleteAcls,
            ApiKey::AlterConfigs,
            ApiKey::DescribeLogDirs,
            ApiKey::IncrementalAlterConfigs,
            ApiKey::DescribeProducers,
        ])
        .with_versions(ApiKey::Produce, 3..=7)
        .with_versions(ApiKey::Fetch, 4..=6)
        .with_versions(ApiKey::ListOffsets, 0..=2)
        .with_versions(ApiKey::Metadata, 0..=5)
        .with_versions(ApiKey::CreateTopics, 0..=4)
        .with_versions(ApiKey::DeleteTopics, 0..=3)
        .with(Quirk::RequestBytesMax(1_046_528))
        .with(Quirk::DropsIdleConnections(Duration::from_secs(240)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_profile_and_a_row_in_the_readme() {
        for name in Profile::NAMES {
            assert!(Profile::named(name).is_some(), "{name}");
            assert!(include_str!("../../README.md").contains(&format!("| `{name}` |")), "{name}");
        }
    }
}
