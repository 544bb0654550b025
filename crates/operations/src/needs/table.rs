//! The rules. A step *requires* only what it cannot finish without, because a proved lack refuses its operation. A
//! failover requires nothing.

use catalog::capabilities::Support;
use catalog::cuts::STAGING_PREFIX;
use catalog::ownership::RECORD_PREFIX;
use catalog::{Capabilities, Capability};
use data_path::clusters::capabilities::TRIAL_TOPIC_PREFIX;
use data_path::config::auto_create::filters_of;
use kafka::api::acls::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use kafka::api::versions::ApiKey;
use offset_rules::settings::OffsetSettings;
use settings::key::Key;
use settings::link_keys::{
    ACL_SYNC_ENABLE, GAP_FILL_SINGLE_REPLICA_MS, LOG_START_SYNC_ENABLE, OFFSET_SYNC_ENABLE,
};

use super::Side::{self, Destination, Source};
use super::Step::{
    self, Creation, Emptying, Failover, Mirroring, Padding, Promotion, Recovery, Restore, Reversal, Revert,
    Trial, WriteBlock,
};
use super::Target::{
    self, AllGroups, Cluster, Described, Groups, NamedTopics, RecoveryTopic, RestoredGroups, TopicPrefix,
    Topics, TransactionalIdPrefix,
};
use super::{Condition, Requirement, Rule, Subject};

const MIRROR: &str = "mirror records";
const SYNC_OFFSETS: &str = "sync consumer offsets";
const SYNC_SHARE_GROUPS: &str = "sync share groups";
const SYNC_ACLS: &str = "sync ACLs";
const FOLLOW_DELETIONS: &str = "follow deletions at the source";
const MOVE_ACCESS: &str = "open or close topics for their producers";
const BLOCK: &str = "block writes, which --block-writes=false omits, and to lift the block";
const FENCE: &str = "set up and fence mirrors";
const RESTORE: &str = "restore a topic that has diverged";
const SKIP: &str = "skip the history of a topic that has diverged";
const TRIAL: &str = "run a trial";

/// The steps that end with a new mirror.
const SET_UPS: &[Step] = &[Creation, Reversal, Restore];
const MIRRORS: &[Step] = &[Mirroring, Creation, Reversal, Restore];
const MIRRORS_AND_PROMOTION: &[Step] = &[Mirroring, Creation, Reversal, Restore, Promotion];
const OWN_TOPICS: &[Operation] = &[Read, Write, Create, Delete, Describe];

pub static RULES: &[Rule] = &[
    grant(Source, Topics, &[Read, Describe], MIRROR).required(MIRRORS_AND_PROMOTION),
    grant(Source, Topics, &[DescribeConfigs], "sync topic configs").required(MIRRORS).wanted(&[Promotion]),
    grant(Source, Groups, &[Describe], SYNC_OFFSETS)
        .required(&[Mirroring, Promotion, Revert])
        .wanted(SET_UPS),
    grant(Source, Groups, &[Read], "sync consumer offsets back").when(syncs_back).required(&[Mirroring]),
    grant(Source, Groups, &[DescribeConfigs], SYNC_SHARE_GROUPS).when(has_share_groups),
    grant(Source, Cluster, &[DescribeConfigs], "find the configs of share groups that have not started")
        .when(|subject| has_share_groups(subject) && OFFSET_SYNC_ENABLE.is_enabled(&subject.link.configs)),
    grant(
        Source,
        NamedTopics(&["__transaction_state", "__consumer_offsets"]),
        &[Read, Describe],
        "compute consistent cuts, if a topic has transactions",
    )
    .when(|subject| subject.uses_staging())
    .required(&[Mirroring])
    .wanted(MIRRORS_AND_PROMOTION),
    grant(Source, Cluster, &[Describe], SYNC_ACLS)
        .with_key(&ACL_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(MIRRORS_AND_PROMOTION),
    grant(Source, Cluster, &[Describe], "find the topics and groups that an ACL hides")
        .when(selects_by_pattern)
        .wanted(&[Mirroring, Promotion]),
    grant(Source, Cluster, &[Describe], "compare the readers of the mirrors with the source's"),
    grant(Source, Cluster, &[Alter, Describe], BLOCK).required(&[WriteBlock]),
    grant(Source, Cluster, &[ClusterAction], SKIP).required(&[Padding]),
    grant(Source, Cluster, &[Describe], "read the sizes of logs, and compare SCRAM users")
        .with_key(&ACL_SYNC_ENABLE),
    grant(Source, Cluster, &[DescribeConfigs], "read the brokers' settings, and compare quotas")
        .with_key(&ACL_SYNC_ENABLE),
    grant(Destination, Topics, &[Read, Write, Describe, DescribeConfigs], MIRROR)
        .required(MIRRORS_AND_PROMOTION)
        .wanted(&[Failover]),
    grant(Destination, Topics, &[AlterConfigs], "set the configs of mirrors, and restore them at a stop")
        .required(&[Mirroring, Promotion])
        .wanted(&[Creation, Reversal, Restore, Failover]),
    grant(Destination, Topics, &[Create], "create mirrors").required(&[Creation, Restore]),
    grant(Destination, Topics, &[Alter], "add partitions").wanted(MIRRORS),
    grant(Destination, Topics, &[Delete], RESTORE).required(&[Restore]),
    grant(Destination, Topics, &[Delete], SKIP).required(&[Emptying]),
    grant(
        Destination,
        Topics,
        &[Delete],
        "move log start offsets, apply size limits, and delete the copies of deleted topics",
    )
    .wanted(MIRRORS),
    grant(Destination, Topics, &[Delete], FOLLOW_DELETIONS)
        .with_key(&LOG_START_SYNC_ENABLE)
        .required(&[Mirroring]),
    grant(Destination, AllGroups, &[Describe], FOLLOW_DELETIONS).with_key(&LOG_START_SYNC_ENABLE),
    grant(Destination, TransactionalIdPrefix("lockstep."), &[Write, Describe], FENCE)
        .when(|subject| !subject.destination.lacks(Capability::Transactions))
        .required(MIRRORS)
        .wanted(&[Failover, Promotion]),
    grant(Destination, Groups, &[Read, Describe], SYNC_OFFSETS)
        .required(&[Mirroring, Promotion, Revert])
        .wanted(&[Creation, Reversal, Restore, Failover]),
    grant(Destination, Groups, &[DescribeConfigs, AlterConfigs], SYNC_SHARE_GROUPS).when(has_share_groups),
    grant(Destination, RestoredGroups, &[Read, Describe], "keep offsets through a restore")
        .wanted(&[Restore, Emptying]),
    grant(Destination, Cluster, &[Alter, Describe], MOVE_ACCESS)
        .when(|subject| subject.changes_acls)
        .required(&[Promotion, Revert])
        .wanted(&[Failover]),
    grant(Destination, Cluster, &[Describe], "see that an earlier write block is gone")
        .when(|subject| subject.had_write_block)
        .required(&[Reversal, Restore]),
    grant(Destination, Cluster, &[Alter, Describe], SYNC_ACLS)
        .with_key(&ACL_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(MIRRORS_AND_PROMOTION),
    grant(Destination, Cluster, &[Alter, Describe], "close and open read-only mirrors")
        .when(|subject| subject.link.is_read_only())
        .required(&[Mirroring])
        .wanted(SET_UPS),
    grant(
        Destination,
        Cluster,
        &[Alter, AlterConfigs],
        "copy a long backlog of transactions with one replica",
    )
    .when(asks_for_single_replica),
    grant(Destination, Cluster, &[ClusterAction], "fill the gaps of transactional and compacted topics")
        .when(|subject| subject.uses_markers() && offers_markers(subject.destination))
        .wanted(MIRRORS),
    grant(Destination, Cluster, &[DescribeConfigs], "read the brokers' settings, and compare quotas")
        .wanted(&[Mirroring]),
    grant(Destination, Cluster, &[Describe], "see other clients' writes, ACLs and SCRAM users")
        .wanted(&[Mirroring]),
    grant(
        Destination,
        TopicPrefix(STAGING_PREFIX),
        OWN_TOPICS,
        "stage consistent cuts, if a topic has transactions",
    )
    .when(|subject| subject.uses_staging())
    .required(&[Mirroring])
    .wanted(&[Creation, Reversal, Restore, Failover, Promotion]),
    grant(Destination, TopicPrefix(RECORD_PREFIX), OWN_TOPICS, "keep the recovery record")
        .when(|subject| subject.link.keeps_record())
        .wanted(MIRRORS),
    grant(Destination, RecoveryTopic, &[Read, Write, Describe], "take the link from its former fleet")
        .required(&[Recovery]),
    grant(
        Destination,
        TopicPrefix(TRIAL_TOPIC_PREFIX),
        &[Read, Write, Create, Delete, Describe, DescribeConfigs, AlterConfigs],
        TRIAL,
    )
    .required(&[Trial]),
    grant(Destination, TransactionalIdPrefix("lockstep.trial."), &[Write, Describe], TRIAL)
        .when(|subject| is_offered(subject.destination, Capability::Transactions))
        .wanted(&[Trial]),
    grant(Destination, Cluster, &[ClusterAction], "try markers").when(must_try_markers).wanted(&[Trial]),
    grant(
        Destination,
        Described("Topics that are copied to the source"),
        &[Read, Describe, DescribeConfigs],
        "recognise a copy that would close a loop",
    ),
    grant(
        Destination,
        Described("All groups, and the topics of Streams groups"),
        &[Describe],
        "find the groups that would receive fillers, or that have not read a purged record",
    ),
    grant(
        Destination,
        Described("The topics of an export, in the cluster that `--cluster` names"),
        &[Read, Write, Describe, DescribeConfigs],
        "replay the export",
    ),
    capabilities(Source, &Capability::REQUIRED_OF_SOURCE, MIRROR).required(MIRRORS),
    capabilities(Source, &[Capability::GroupOffsets], SYNC_OFFSETS)
        .with_key(&OFFSET_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(MIRRORS_AND_PROMOTION),
    capabilities(Source, &[Capability::Acls], SYNC_ACLS)
        .with_key(&ACL_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(MIRRORS_AND_PROMOTION),
    capabilities(Source, &[Capability::Acls], BLOCK).required(&[WriteBlock]),
    capabilities(Source, &[Capability::Markers], SKIP).required(&[Padding]),
    capabilities(Destination, &Capability::REQUIRED_OF_DESTINATION, MIRROR).required(MIRRORS),
    capabilities(Destination, &[Capability::GroupOffsets], SYNC_OFFSETS)
        .with_key(&OFFSET_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(&[Creation, Reversal, Restore, Failover, Promotion]),
    capabilities(Destination, &[Capability::Acls], SYNC_ACLS)
        .with_key(&ACL_SYNC_ENABLE)
        .required(&[Mirroring])
        .wanted(&[Creation, Reversal, Restore, Failover, Promotion]),
    capabilities(Destination, &[Capability::DeleteRecords], FOLLOW_DELETIONS)
        .with_key(&LOG_START_SYNC_ENABLE)
        .required(&[Mirroring]),
    capabilities(Destination, &[Capability::AnyFirstSequence], "continue a topic that has records")
        .required(&[Reversal]),
    capabilities(Destination, &[Capability::DeleteRecords], SKIP).required(&[Emptying]),
    capabilities(Destination, &[Capability::DeleteTopics], RESTORE).required(&[Restore]),
    rule(Destination, Requirement::TopicDeletion, RESTORE).required(&[Restore]),
    rule(Destination, Requirement::TopicPolicy, "keep each record and its timestamp").required(SET_UPS),
];

const fn rule(side: Side, requirement: Requirement, purpose: &'static str) -> Rule {
    Rule { purpose, side, requirement, condition: Condition::Always, required_by: &[], wanted_by: &[] }
}

const fn grant(side: Side, target: Target, operations: &'static [Operation], purpose: &'static str) -> Rule {
    rule(side, Requirement::Grant(target, operations), purpose)
}

const fn capabilities(side: Side, needed: &'static [Capability], purpose: &'static str) -> Rule {
    rule(side, Requirement::Capabilities(needed), purpose)
}

impl Rule {
    const fn when(self, holds: fn(&Subject<'_>) -> bool) -> Self {
        Self { condition: Condition::Holds(holds), ..self }
    }

    const fn with_key(self, key: &'static Key) -> Self {
        Self { condition: Condition::Enabled(key), ..self }
    }

    const fn required(self, required_by: &'static [Step]) -> Self {
        Self { required_by, ..self }
    }

    const fn wanted(self, wanted_by: &'static [Step]) -> Self {
        Self { wanted_by, ..self }
    }
}

fn selects_by_pattern(subject: &Subject<'_>) -> bool {
    let groups = OffsetSettings::of(&subject.link.configs).map(|settings| settings.filters);
    [filters_of(subject.link), groups].iter().flatten().any(|filters| !filters.has_only_literal_names())
}

/// ALTER_CONFIGS on the cluster changes the brokers' settings, so a link with the default value does not ask for it.
fn asks_for_single_replica(subject: &Subject<'_>) -> bool {
    let saving_ms = GAP_FILL_SINGLE_REPLICA_MS.configured_number(&subject.link.configs);
    saving_ms.is_some_and(|ms| ms >= 0) || !subject.link.single_replicas.is_empty()
}

fn syncs_back(subject: &Subject<'_>) -> bool {
    OffsetSettings::of(&subject.link.configs).is_some_and(|settings| settings.syncs_back)
}

/// The `kafka-acls` of a version without share groups refuses their grants.
fn has_share_groups(subject: &Subject<'_>) -> bool {
    let key = ApiKey::DescribeShareGroupOffsets as i16;
    [subject.source, subject.destination].iter().all(|cluster| cluster.request_versions.contains_key(&key))
}

/// Only a cluster that is not Apache Kafka loses its markers if the trial may not write them.
fn must_try_markers(subject: &Subject<'_>) -> bool {
    !subject.destination.looks_like_apache_kafka
        && offers_markers(subject.destination)
        && subject.uses_markers()
}

fn is_offered(capabilities: &Capabilities, capability: Capability) -> bool {
    !matches!(capabilities.support.get(&capability), Some(Support::NotOffered(_)))
}

fn offers_markers(capabilities: &Capabilities) -> bool {
    is_offered(capabilities, Capability::Markers) && capabilities.unguarded_because().is_none()
}
