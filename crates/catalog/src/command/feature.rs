//! The behaviours that must wait until every member of the fleet has been upgraded.

use crate::Catalog;

/// A behaviour that older builds lack.
///
/// The level of a released feature never changes, because a command must have the same result on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The catalog tracks deleted mirrors, so that they are not auto-created again.
    DeletedMirrors,
    /// Every member enforces the limit on links per destination.
    LinkLimit,
    /// The catalog records stopped mirrors for ACL sync.
    StoppedMirrorAcls,
    /// The catalog keeps an event history and supports [`crate::Action::OperatorRequest`].
    Events,
    /// A fenced mirror cannot acquire new fill identities.
    FillsEndAtFence,
    /// A topic can have a temporary cleanup policy. An older node would append source records before the topic
    /// has its own policy back.
    TemporaryCleanupPolicy,
    /// Deleted mirrors stay tracked while auto-creation is disabled.
    DeletedMirrorsWhileDisabled,
    /// The catalog stores where a partition diverged from its source.
    Divergence,
    /// A completed failback clears the record of the failover.
    FailbackClearsFailover,
    /// Reversing a running mirror promotes it first. Older builds reverse only a stopped mirror.
    ReversePromotes,
    /// The Raft leader creates a link's first mirrors. An older node expects the link task owner to do so.
    LeaderAutoCreates,
    /// The catalog keeps an audit trail and supports [`crate::Action::AuditedRequest`].
    AuditTrail,
    /// The catalog stores the capabilities of clusters.
    Capabilities,
    /// A mirror can override topic configs. An older node would send `mirror.overridden.configs` to the
    /// destination and reset the overrides to the source's values.
    ConfigOverrides,
    /// The catalog keeps early deletions.
    EarlyDeletions,
    /// Every owner writes the last offset of a gap in a request of its own.
    EarlyFills,
    /// Every node accepts an empty log that starts above offset 0.
    EmptyLogs,
    /// The catalog tracks fillers.
    Fillers,
    /// The catalog counts records without a key.
    KeylessRecords,
    /// Every node parses REGEX filters. An older node would select no name at all.
    RegexFilters,
    /// A source can be reached through a relay.
    Relays,
    /// The catalog saves positions, and no node writes the legacy commit mark.
    SavedPositions,
    /// The catalog stores secrets, and every node has the peer service for their keys.
    StoredSecrets,
    /// The catalog tracks writers, and nodes acknowledge stops.
    Writers,
    /// Every node knows the field `exactName` of an ACL filter.
    AclExactName,
    /// Several actions can share a Raft entry.
    Batches,
    /// A link still knows the ACLs that it wrote for a stopped and deleted mirror.
    AclOwnershipKept,
    /// A failover can land on a consistent cut.
    Cuts,
    /// Every node knows `gap.fill=first-copy`.
    FirstCopy,
    /// Every node can log in with SASL/GSSAPI.
    Kerberos,
    /// A whole link can be failed over, promoted and failed back.
    LinkOperations,
    /// Every node can sync offsets back, and knows the policy that keeps the destination's offsets.
    OffsetSyncOptions,
    /// Every node knows `failover.consistency`. An older node would commit offsets at once.
    OrderedOffsets,
    /// Stored plain text is replaced. The change restarts links, so it waits for the end of an upgrade.
    PlainSecretsReplaced,
    /// Every node knows `gap.fill.prefix`.
    PrefixFillKey,
    /// Every node knows `mirror.replication.factor`. An older node would ignore it.
    ReplicationFactorKey,
    /// A restore keeps committed offsets.
    RestoredOffsets,
    /// The catalog records risks.
    Risks,
    /// A link can copy schemas, and every node knows the keys of a schema registry.
    Schemas,
    /// The catalog records what a schema sync holds, and subjects can be released with their topics.
    SchemaScope,
    /// An operator can clear a mirror's config overrides.
    OverridesCleared,
    /// A failover's verdict names the link of a topic outside the cut, and a link records the offsets that no link syncs.
    OffsetsOutsideLink,
    /// Every node knows the risk `ACCESS_NOT_COPIED`, `acl.sync.accepted.readers` and `acl.sync.destination.closed`.
    AccessChecks,
    /// The catalog names one manager for each link.
    Managers,
    /// The catalog keeps the source's log start of a partition that retention has overtaken.
    SourceStarts,
    /// Every node withdraws a prefixed or wildcard grant that a stop has created.
    AclPatterns,
    /// A link can record more than 20,000 ACLs and stopped mirrors.
    LargeAclRecords,
    /// The catalog keeps more than 50,000 positions.
    ManyPositions,
    /// The catalog records which ACLs of a former source the new source lacks.
    OutdatedAcls,
    /// The limit of deleted mirrors does not apply to a failback.
    LargeFailbacks,
    /// A new mirror can wait for prepared directories.
    Preparation,
    /// A link can keep a recovery record, and another fleet can take it over.
    Ownership,
    /// A promotion can limit the time for which it blocks writes.
    BlockTimeout,
    /// A cut can pass open transactions, because the readers of staging topics learn of their aborts.
    OpenTransactions,
    /// The catalog retires the mirrors of deleted topics, and remembers deleted mirrors by topic id.
    DeletedTopics,
    /// The catalog keeps what a stop still owes its topic.
    UnfinishedStops,
    /// The catalog records the share groups that a link selects.
    ShareGroupRisks,
    /// A link can close its mirrors to other writers, and a failback can block writes.
    ReadOnlyMirrors,
    /// The topics of foreign-key joins count as repartition topics, and a link can follow only the purges of such topics.
    RepartitionPurges,
    /// A promotion can take a part of its link, and a promoted mirror keeps its saved positions.
    Waves,
    /// A link can leave out the topics of known tools, and records other skipped topics. An operation can skip topics.
    SkippedTopics,
    /// A revert makes stopped mirrors follow their sources again.
    Reverts,
    /// A registered cluster can take the id of the cluster that was built in its place.
    RebuiltClusters,
    /// ACLs, offsets and the protection follow the routes of their topics (ADR 32).
    Routes,
}

impl Feature {
    /// Returns the first [command level](crate::fleet::LEVEL) with this feature.
    pub const fn level(self) -> u32 {
        match self {
            Self::DeletedMirrors | Self::LinkLimit => 4,
            Self::StoppedMirrorAcls => 5,
            Self::Events => 6,
            Self::FillsEndAtFence => 10,
            Self::TemporaryCleanupPolicy => 12,
            Self::DeletedMirrorsWhileDisabled | Self::Divergence => 13,
            Self::FailbackClearsFailover => 15,
            Self::ReversePromotes => 16,
            Self::LeaderAutoCreates => 17,
            Self::AuditTrail
            | Self::Capabilities
            | Self::ConfigOverrides
            | Self::EarlyDeletions
            | Self::EarlyFills
            | Self::Fillers
            | Self::KeylessRecords
            | Self::RegexFilters
            | Self::Relays
            | Self::SavedPositions
            | Self::StoredSecrets
            | Self::Writers => 18,
            Self::Batches
            | Self::AclExactName
            | Self::AclOwnershipKept
            | Self::Cuts
            | Self::FirstCopy
            | Self::Kerberos
            | Self::LinkOperations
            | Self::OffsetSyncOptions
            | Self::OrderedOffsets
            | Self::PlainSecretsReplaced
            | Self::PrefixFillKey
            | Self::ReplicationFactorKey
            | Self::RestoredOffsets
            | Self::Risks
            | Self::Schemas => 19,
            Self::AccessChecks
            | Self::AclPatterns
            | Self::EmptyLogs
            | Self::LargeAclRecords
            | Self::OpenTransactions
            | Self::ManyPositions
            | Self::OutdatedAcls
            | Self::BlockTimeout
            | Self::DeletedTopics
            | Self::Managers
            | Self::SchemaScope
            | Self::SourceStarts
            | Self::LargeFailbacks
            | Self::OffsetsOutsideLink
            | Self::OverridesCleared
            | Self::Ownership
            | Self::Preparation
            | Self::ReadOnlyMirrors
            | Self::ShareGroupRisks
            | Self::Waves
            | Self::RepartitionPurges
            | Self::Reverts
            | Self::RebuiltClusters
            | Self::SkippedTopics
            | Self::UnfinishedStops => 20,
            Self::Routes => 21,
        }
    }
}

impl Catalog {
    /// Returns true if every member has the feature.
    pub fn supports(&self, feature: Feature) -> bool {
        self.level() >= feature.level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_features_keep_their_levels() {
        for (feature, level) in [
            (Feature::DeletedMirrors, 4),
            (Feature::LinkLimit, 4),
            (Feature::StoppedMirrorAcls, 5),
            (Feature::Events, 6),
            (Feature::FillsEndAtFence, 10),
            (Feature::TemporaryCleanupPolicy, 12),
            (Feature::DeletedMirrorsWhileDisabled, 13),
            (Feature::Divergence, 13),
            (Feature::FailbackClearsFailover, 15),
            (Feature::ReversePromotes, 16),
            (Feature::LeaderAutoCreates, 17),
            (Feature::AuditTrail, 18),
            (Feature::Capabilities, 18),
            (Feature::ConfigOverrides, 18),
            (Feature::EarlyDeletions, 18),
            (Feature::EarlyFills, 18),
            (Feature::Fillers, 18),
            (Feature::KeylessRecords, 18),
            (Feature::RegexFilters, 18),
            (Feature::Relays, 18),
            (Feature::SavedPositions, 18),
            (Feature::StoredSecrets, 18),
            (Feature::Writers, 18),
            (Feature::AclExactName, 19),
            (Feature::AclOwnershipKept, 19),
            (Feature::Batches, 19),
            (Feature::Cuts, 19),
            (Feature::FirstCopy, 19),
            (Feature::Kerberos, 19),
            (Feature::LinkOperations, 19),
            (Feature::OffsetSyncOptions, 19),
            (Feature::OrderedOffsets, 19),
            (Feature::PlainSecretsReplaced, 19),
            (Feature::PrefixFillKey, 19),
            (Feature::ReplicationFactorKey, 19),
            (Feature::RestoredOffsets, 19),
            (Feature::Risks, 19),
            (Feature::Schemas, 19),
        ] {
            assert_eq!(feature.level(), level, "{feature:?}");
        }
    }
}
