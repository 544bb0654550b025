//! The states and other enumerations in responses.
//!
//! `Undetermined` is the name `UNKNOWN`, which a node sends if it cannot tell. `Unknown` holds a name from a newer node.

use super::open_enum::open_enums;

open_enums! {
    /// The result of contacting a registered cluster.
    ClusterState {
        Active = "ACTIVE",
        Unavailable = "UNAVAILABLE",
        Failed = "FAILED",
        Undetermined = "UNKNOWN",
    }

    /// The evidence that a cluster has a capability.
    CapabilityState {
        Offered = "OFFERED",
        Confirmed = "CONFIRMED",
        Missing = "MISSING",
    }

    /// The state of a link.
    LinkState {
        Active = "ACTIVE",
        Paused = "PAUSED",
        Unavailable = "UNAVAILABLE",
        Failed = "FAILED",
        Undetermined = "UNKNOWN",
    }

    /// The reason why a link cannot use a cluster.
    LinkError {
        NoError = "NO_ERROR",
        AuthenticationError = "AUTHENTICATION_ERROR",
        UnresolvableBootstrapError = "UNRESOLVABLE_BOOTSTRAP_ERROR",
        BootstrapTcpConnectionFailedError = "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR",
        TimeoutError = "TIMEOUT_ERROR",
        Undetermined = "UNKNOWN",
    }

    /// The state of a link's background task.
    TaskState {
        Active = "ACTIVE",
        InError = "IN_ERROR",
        NotConfigured = "NOT_CONFIGURED",
        LinkFailed = "LINK_FAILED",
        LinkUnavailable = "LINK_UNAVAILABLE",
        LinkPaused = "LINK_PAUSED",
        Undetermined = "UNKNOWN",
    }

    /// The origin of a link config's value.
    ConfigSource {
        DynamicClusterLinkConfig = "DYNAMIC_CLUSTER_LINK_CONFIG",
        DefaultConfig = "DEFAULT_CONFIG",
    }

    /// The reason why a committed offset differs between the clusters.
    GroupOffsetState {
        Pending = "PENDING",
        Ahead = "AHEAD",
        Behind = "BEHIND",
        Obsolete = "OBSOLETE",
        NotSyncedBack = "NOT_SYNCED_BACK",
        PendingBack = "PENDING_BACK",
    }

    /// The status of a mirror topic, which includes the effect of its link.
    MirrorStatus {
        Active = "ACTIVE",
        Paused = "PAUSED",
        LinkPaused = "LINK_PAUSED",
        LinkFailed = "LINK_FAILED",
        SourceUnavailable = "SOURCE_UNAVAILABLE",
        PendingStopped = "PENDING_STOPPED",
        Stopped = "STOPPED",
        Failed = "FAILED",
        PendingMirror = "PENDING_MIRROR",
        PendingSynchronize = "PENDING_SYNCHRONIZE",
        PendingSetupForRestore = "PENDING_SETUP_FOR_RESTORE",
        PendingRestore = "PENDING_RESTORE",
    }

    /// The error that has failed a mirror topic.
    MirrorTopicError {
        NoError = "NO_ERROR",
        SourceTopicMayBeDeleted = "SOURCE_TOPIC_MAY_BE_DELETED",
        SourceTopicIdChanged = "SOURCE_TOPIC_ID_CHANGED",
        SourcePartitionsDecreased = "SOURCE_PARTITIONS_DECREASED",
        UnexpectedTruncation = "UNEXPECTED_TRUNCATION",
        UnsupportedMessageFormat = "UNSUPPORTED_MESSAGE_FORMAT",
        RecordTooLarge = "RECORD_TOO_LARGE",
        ForeignWrite = "FOREIGN_WRITE",
        DestinationTopicChanged = "DESTINATION_TOPIC_CHANGED",
        DestinationLogDiverged = "DESTINATION_LOG_DIVERGED",
        RetentionGap = "RETENTION_GAP",
        GapFillRefused = "GAP_FILL_REFUSED",
        AuthorizationError = "AUTHORIZATION_ERROR",
        IllegalState = "ILLEGAL_STATE",
        Undetermined = "UNKNOWN",
        MissingCapability = "MISSING_CAPABILITY",
        HeldForReaders = "HELD_FOR_READERS",
    }

    /// The health of a link, mirror topic or partition, from the least to the most urgent.
    Health {
        Off = "OFF",
        Ok = "OK",
        Waiting = "WAITING",
        Degraded = "DEGRADED",
        Undetermined = "UNKNOWN",
        Stalled = "STALLED",
        Parked = "PARKED",
        SourceUnavailable = "SOURCE_UNAVAILABLE",
        DestinationUnavailable = "DESTINATION_UNAVAILABLE",
        Failed = "FAILED",
    }

    /// The state of a mirror partition.
    PartitionState {
        Checking = "CHECKING",
        Quieting = "QUIETING",
        WaitingForLease = "WAITING_FOR_LEASE",
        Running = "RUNNING",
        Filling = "FILLING",
        Parked = "PARKED",
        Failed = "FAILED",
        Stopped = "STOPPED",
        Pending = "PENDING",
        Paused = "PAUSED",
        Unassigned = "UNASSIGNED",
        Undetermined = "UNKNOWN",
    }

    /// The method that fills offsets without a record.
    GapFillMethod {
        Control = "control",
        Record = "record",
        Cleaner = "cleaner",
        FirstCopy = "first-copy",
        Fail = "fail",
    }

    /// The effect of a topic config that a mirror topic did not get.
    LeftOutEffect {
        SameValue = "SAME_VALUE",
        OtherValue = "OTHER_VALUE",
        DeletesRecords = "DELETES_RECORDS",
        NotExact = "NOT_EXACT",
    }

    /// The result of contacting a node.
    NodeState {
        Live = "LIVE",
        Starting = "STARTING",
        Silent = "SILENT",
    }

    /// The readiness of a node to own partitions.
    NodeDuty {
        Mirrors = "MIRRORS",
        Drains = "DRAINS",
        Stops = "STOPS",
    }

    /// The role of a node in the Raft group.
    RaftRole {
        Leader = "LEADER",
        Voter = "VOTER",
        Learner = "LEARNER",
    }

    /// The use of a key that encrypts stored secrets.
    SecretKeyState {
        Current = "CURRENT",
        Retiring = "RETIRING",
        Unused = "UNUSED",
    }

    /// The kind of an event.
    EventKind {
        LinkCreated = "LINK_CREATED",
        LinkPaused = "LINK_PAUSED",
        LinkResumed = "LINK_RESUMED",
        LinkDeleted = "LINK_DELETED",
        LinkAvailable = "LINK_AVAILABLE",
        LinkUnavailable = "LINK_UNAVAILABLE",
        LinkFailed = "LINK_FAILED",
        MirrorCreated = "MIRROR_CREATED",
        MirrorChanged = "MIRROR_CHANGED",
        MirrorDeleted = "MIRROR_DELETED",
        NodeJoined = "NODE_JOINED",
        NodeStarted = "NODE_STARTED",
        NodeDrains = "NODE_DRAINS",
        NodeUndrained = "NODE_UNDRAINED",
        NodeStops = "NODE_STOPS",
        NodeLost = "NODE_LOST",
        NodeRemoved = "NODE_REMOVED",
        ClusterCreated = "CLUSTER_CREATED",
        ClusterUpdated = "CLUSTER_UPDATED",
        ClusterDeleted = "CLUSTER_DELETED",
        LinkConfigsChanged = "LINK_CONFIGS_CHANGED",
        GroupOffsetsReset = "GROUP_OFFSETS_RESET",
        TopicDeletionAsked = "TOPIC_DELETION_ASKED",
        ForeignConfigDismissed = "FOREIGN_CONFIG_DISMISSED",
        OverridesCleared = "OVERRIDES_CLEARED",
        DeletionDelayed = "DELETION_DELAYED",
        DelayEnded = "DELAY_ENDED",
        GroupJumped = "GROUP_JUMPED",
        RecordsReplayed = "RECORDS_REPLAYED",
        LinkOperationRequested = "LINK_OPERATION_REQUESTED",
        LinkOperationEnded = "LINK_OPERATION_ENDED",
        ProtectionChanged = "PROTECTION_CHANGED",
        JoinTokenCreated = "JOIN_TOKEN_CREATED",
        AuthorityAdded = "AUTHORITY_ADDED",
        AuthorityRemoved = "AUTHORITY_REMOVED",
        SecretKeyRotated = "SECRET_KEY_ROTATED",
        RelayCreated = "RELAY_CREATED",
        RelayDeleted = "RELAY_DELETED",
        TrialRequested = "TRIAL_REQUESTED",
        RequestRefused = "REQUEST_REFUSED",
    }

    /// The initiator of an event.
    EventInitiator {
        Operator = "OPERATOR",
        Node = "NODE",
        Coordinator = "COORDINATOR",
        Link = "LINK",
    }
}

impl Health {
    /// Returns the health that a node reported. A value that this version does not know is `Undetermined`.
    pub fn reported(&self) -> Self {
        match self {
            Self::Unknown(_) => Self::Undetermined,
            known => known.clone(),
        }
    }

    pub fn needs_attention(&self) -> bool {
        *self >= Self::Degraded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_keeps_its_json_whether_or_not_it_is_known() {
        let json = r#"["ACTIVE","UNKNOWN","NEWER"]"#;
        let states: Vec<LinkState> = serde_json::from_str(json).unwrap();
        assert_eq!(states, [LinkState::Active, LinkState::Undetermined, LinkState::Unknown("NEWER".into())]);
        assert_eq!(serde_json::to_string(&states).unwrap(), json);
    }

    #[test]
    fn the_health_of_a_newer_node_needs_attention_and_hides_no_failure() {
        let health = Health::from("NEWER").reported();
        assert!(health.needs_attention() && health < Health::Failed);
    }
}
