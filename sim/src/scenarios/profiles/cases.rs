//! Lists the clusters that the simulation puts in place of its source or its destination.

use std::fmt;
use std::time::Duration;

use broker::{ApiKey, Profile, Quirk};
use catalog::capabilities::Capability::{
    self, AlterConfigs, DeleteRecords, ExactAppend, IdempotentWrites, LogEndOffsets, Markers, ProducerState,
    Transactions,
};

use crate::env::clusters::Side;

/// One profile on one side of the link. The other side is Apache Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub side: Side,
    pub name: &'static str,
    /// The capabilities that Lockstep must find missing at a destination.
    pub lacks: &'static [Capability],
}

const fn from(name: &'static str) -> Case {
    Case { side: Side::Source, name, lacks: &[] }
}

const fn to(name: &'static str, lacks: &'static [Capability]) -> Case {
    Case { side: Side::Destination, name, lacks }
}

/// The position of a case decides its seeds, so a new case goes at the end.
pub const CASES: &[Case] = &[
    from("redpanda-24"),
    to("redpanda-24", &[Markers, LogEndOffsets]),
    from("redpanda-26"),
    to("redpanda-26", &[Markers, LogEndOffsets]),
    from("msk-express"),
    to("msk-express", &[]),
    from("msk-express-silent"),
    to("msk-express-silent", &[]),
    from("msk-serverless"),
    to("msk-serverless", &[Markers, DeleteRecords]),
    from("confluent-cloud"),
    to("confluent-cloud", &[Markers]),
    from("warpstream"),
    to("warpstream", &[Markers, DeleteRecords, ProducerState]),
    from("event-hubs"),
    to("event-hubs", &[Markers, DeleteRecords, ProducerState, Transactions, AlterConfigs]),
    from("kfake"),
    to("kfake", &[ProducerState]),
    to("no-transactions", &[Markers, Transactions]),
    to("no-alter-configs", &[AlterConfigs]),
    to("no-deduplication", &[IdempotentWrites]),
    to("no-idempotence", &[IdempotentWrites]),
    to("overwritten-timestamps", &[ExactAppend]),
    from("no-describe-configs"),
    from("slow-remote-reads"),
    from("slow-link"),
    to("slow-link", &[]),
    from("short-connections"),
    to("short-connections", &[]),
    from("ranger"),
    to("ranger", &[]),
    from("automq"),
    to("automq", &[]),
    from("aiven"),
    to("aiven", &[]),
    from("msk-iam"),
    to("msk-iam", &[]),
];

impl Case {
    pub fn profile(self) -> Profile {
        let kafka = Profile::default();
        match self.name {
            "no-transactions" => kafka.without_transactions(),
            "no-alter-configs" => kafka.without(&[ApiKey::AlterConfigs, ApiKey::IncrementalAlterConfigs]),
            "no-deduplication" => kafka.with(Quirk::NoDeduplication),
            "no-idempotence" => kafka.without_transactions().with(Quirk::NoIdempotence),
            "overwritten-timestamps" => kafka.with(Quirk::OverwritesTimestamps),
            "no-describe-configs" => kafka.without(&[ApiKey::DescribeConfigs]),
            "slow-remote-reads" => {
                kafka.with(Quirk::RemoteReadsExpire { local_offsets: 20, bytes_max: 1 << 20 })
            }
            "slow-link" => kafka.with(Quirk::SlowLink { bytes_per_s: 125_000 }),
            // The limits of the services are longer than a run.
            "short-connections" => kafka
                .with(Quirk::SessionLifetime(Duration::from_secs(40)))
                .with(Quirk::DropsIdleConnections(Duration::from_secs(15))),
            name => Profile::named(name).expect("every other case is named after a profile of the broker"),
        }
    }

    /// Returns true if the cluster has an id of Apache Kafka's form, so that Lockstep may skip the trial.
    pub fn has_kafka_cluster_id(self) -> bool {
        self.side == Side::Source
            || self.name.starts_with("msk-")
            || ["ranger", "automq", "aiven"].contains(&self.name)
    }

    /// Returns the `connections.max.idle.ms` that an operator must set, if the default is too long.
    pub fn idle_limit_ms(self) -> Option<u64> {
        (self.name == "short-connections").then_some(10_000)
    }

    /// Returns the missing capability for which Lockstep must refuse every mirror.
    pub fn refused_for(self) -> Option<Capability> {
        [ExactAppend, IdempotentWrites].into_iter().find(|required| self.lacks.contains(required))
    }

    pub fn has_acls(self) -> bool {
        self.profile().offers(ApiKey::DescribeAcls) && !self.profile().fails_acl_changes()
    }

    pub fn has_topic_ids(self) -> bool {
        self.profile().offers_version(ApiKey::Metadata, 10)
    }

    pub fn fetches_by_topic_id(self) -> bool {
        self.profile().offers_version(ApiKey::Fetch, 13)
    }

    pub fn can_fill_with_markers(self) -> bool {
        ![Markers, ProducerState, LogEndOffsets, Transactions]
            .iter()
            .any(|needed| self.lacks.contains(needed))
    }

    pub fn can_delete_records(self) -> bool {
        !self.lacks.contains(&DeleteRecords)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.side == Side::Source { "from" } else { "to" };
        write!(f, "{direction}-{}", self.name)
    }
}
