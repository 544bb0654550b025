//! The values that the released commit b033b91 encoded into `snapshots.txt` and `results.txt`.
//!
//! Every field of format 15 has a value other than its default, and every enum variant occurs. Neighbouring
//! fields have different values, so that swapping two fields changes the bytes.

// The `..Default::default()` tails stand for the fields that were added after the release.
#![allow(clippy::needless_update)]

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::acls::*;
use catalog::adoption::*;
use catalog::command::*;
use catalog::events::*;
use catalog::failback::*;
use catalog::fill::*;
use catalog::fleet::*;
use catalog::model::*;
use catalog::stop::*;

const STATUSES: [MirrorStatus; 6] = [
    MirrorStatus::PendingMirror,
    MirrorStatus::Active,
    MirrorStatus::Paused,
    MirrorStatus::Failed,
    MirrorStatus::PendingStopped,
    MirrorStatus::Stopped,
];

const ERRORS: [MirrorError; 14] = [
    MirrorError::SourceTopicMayBeDeleted,
    MirrorError::SourceTopicIdChanged,
    MirrorError::SourcePartitionsDecreased,
    MirrorError::UnexpectedTruncation,
    MirrorError::UnsupportedMessageFormat,
    MirrorError::RecordTooLarge,
    MirrorError::ForeignWrite,
    MirrorError::DestinationTopicChanged,
    MirrorError::DestinationLogDiverged,
    MirrorError::RetentionGap,
    MirrorError::GapFillRefused,
    MirrorError::AuthorizationError,
    MirrorError::IllegalState,
    MirrorError::Unknown,
];

/// Returns each result that a Raft leader sends for a forwarded command.
pub fn results() -> Vec<Result<Outcome, CommandError>> {
    vec![
        Ok(Outcome::Done),
        Ok(Outcome::Unchanged),
        Err(CommandError::Exists { what: "a".into(), name: "b".into() }),
        Err(CommandError::NotFound { what: "c".into(), name: "d".into() }),
        Err(CommandError::InUse { what: "e".into(), name: "f".into(), by: "g".into() }),
        Err(CommandError::Stale("h".into())),
        Err(CommandError::Illegal("i".into())),
        Err(CommandError::Invalid { field: "j".into(), message: "k".into() }),
        Ok(Outcome::Batch(vec![Ok(true), Err(CommandError::Illegal("i".into()))])),
    ]
}

/// Returns a catalog that uses every field of `format` (4 to 15), and no field of a later format.
pub fn catalog(format: u8) -> Catalog {
    let states = [NodeState::Active, NodeState::Draining, NodeState::Stopping];
    let cluster = Cluster {
        name: "east".into(),
        cluster_id: "id-east".into(),
        configs: configs("cluster"),
        ..Default::default()
    };
    let link = Link {
        id: link_id(),
        name: "east-west".into(),
        destination: "west".into(),
        source: Some("east".into()),
        source_cluster_id: "id-east".into(),
        destination_cluster_id: "id-west".into(),
        configs: configs("link"),
        mirrors: [
            mirror(format, "orders", StopKind::Promote, FailbackMode::Reverse),
            mirror(format, "refunds", StopKind::FailOver, FailbackMode::Restore),
        ]
        .map(|mirror| (mirror.name.clone(), Arc::new(mirror)))
        .into(),
        ..Default::default()
    };
    Catalog {
        nodes: (70_000..).map(NodeId).zip(states.map(node)).collect(),
        clusters: [("east".into(), Arc::new(cluster))].into(),
        links: [(link_id(), Arc::new(link))].into(),
        fleet: fleet(),
        deleted_mirrors: since(5, format, [(link_id(), Arc::new(["gone".into()].into()))].into()),
        acls: since(6, format, [(link_id(), Arc::new(acl_record()))].into()),
        events: since(7, format, Arc::new(events())),
        ..Default::default()
    }
}

/// Returns `value` from format `first` on, and the default before it.
fn since<T: Default>(first: u8, format: u8, value: T) -> T {
    if format >= first { value } else { T::default() }
}

fn configs(value: &str) -> BTreeMap<String, String> {
    [("key".to_owned(), value.to_owned())].into()
}

fn link_id() -> LinkId {
    LinkId("link-1".into())
}

fn key(topic: &str) -> MirrorKey {
    MirrorKey { link: link_id(), topic: topic.into() }
}

fn node(node_state: NodeState) -> Node {
    Node {
        name: "n".into(),
        starts: 3,
        address: Some("n:7781".into()),
        state: node_state,
        level: 17,
        version: "0.1.0".into(),
        ..Default::default()
    }
}

fn fleet() -> Fleet {
    let token = JoinToken { secret: [4, 5].into(), expires_ms: 1_700_000_000_000, used_by: Some(NodeId(6)) };
    Fleet {
        id: Some(FleetId("fleet".into())),
        authorities: vec![Authority { certificate: [1, 2].into(), key: [3].into() }],
        join_tokens: [("token".into(), token)].into(),
        removed: [(NodeId(7), 8)].into(),
        hand_overs: [(PartitionKey { mirror: key("orders"), partition: 1 }, NodeId(70_001))].into(),
        deleted_epoch_max: 9,
        ..Default::default()
    }
}

fn mirror(format: u8, name: &str, kind: StopKind, failback_mode: FailbackMode) -> MirrorTopic {
    let existing = |round| ExistingTopicState { topic_id: TopicId([3; 16]), ends: vec![10, 11], round };
    let stop = Stop {
        kind,
        requested_at_ms: 12,
        before: MirrorStatus::Paused,
        fenced_at_ms: Some(13),
        ends: vec![StoppedPartition { records_end: 14, log_end: 15, source_end: Some(16) }],
        remarks: vec!["of the stop".into()],
        reversal: since(15, format, Some(Arc::new(reversal(failback_mode)))),
        is_wave: false,
    };
    let former = FormerSource {
        mode: failback_mode,
        stopped_mirror: key("former"),
        topic: existing(17),
        remarks: since(15, format, vec!["of the promotion".into()]),
    };
    let transition = Transition {
        number: 18,
        at_ms: 19,
        initiator: Initiator::Node(Some("n".into())),
        change: status_change(1, TransitionCause::CaughtUp),
    };
    MirrorTopic {
        name: name.into(),
        source_topic: format!("east.{name}").into(),
        source_topic_id: TopicId([1; 16]),
        destination_topic_id: TopicId([2; 16]),
        replication_factor: Some(3),
        configs: configs("mirror").into(),
        status: MirrorStatus::PendingStopped,
        status_since_ms: 20,
        producer: Some(ProducerIdentity { producer_id: 4_000, producer_epoch: 21 }),
        stop: Some(stop),
        partitions: vec![MirrorPartition::default(), partition(format)].into(),
        history: since(7, format, [transition].into()),
        former_source: since(9, format, Some(Arc::new(former))),
        overridden_source_configs: since(13, format, configs("source")),
        adopted: since(15, format, Some(Arc::new(existing(22)))),
        ..Default::default()
    }
}

fn reversal(failback_mode: FailbackMode) -> Failback {
    Failback {
        stopped: key("stopped"),
        producer: Some(ProducerIdentity { producer_id: 23, producer_epoch: 24 }),
        mode: failback_mode,
        topic_id: TopicId([4; 16]),
        ends: vec![25],
        mirror: NewMirror {
            mirror: key("new"),
            source_topic: "source".into(),
            source_topic_id: TopicId([5; 16]),
            partitions: 26,
            replication_factor: Some(27),
            configs: configs("reversal"),
        },
        is_paused: true,
    }
}

fn partition(format: u8) -> MirrorPartition {
    let failure =
        Failure { error: MirrorError::ForeignWrite, offset: 1 << 40, message: "m".into(), at_ms: 29 };
    let missed = MissedDeletions { offset: 34, behind_ms: 35, delete_retention_ms: 36, at_ms: 37 };
    MirrorPartition {
        assignment: Some(Assignment { node: NodeId(70_000), epoch: 28, unclean: true }),
        failure: Some(failure),
        prefix: Some(Prefix { log_start: 30, settled: true }),
        fill: since(8, format, Some(Fill { producer_id: 31, next_epoch: 32, earlier: vec![33] })),
        missed_deletions: since(10, format, Some(missed)),
        lost: since(11, format, Some(LostOffsets { count: 38, last: 39, at_ms: 40 })),
        divergence: since(
            12,
            format,
            Some(Divergence { error: MirrorError::UnexpectedTruncation, offset: 41 }),
        ),
        lag_history: since(14, format, Some([WatermarkSample { end: 42, at_ms: 43 }].into())),
        ..Default::default()
    }
}

fn acl_record() -> AclRecord {
    let binding = |operation| AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "orders".into(),
        principal: "User:a".into(),
        host: "*".into(),
        operation,
        permission: 1,
    };
    AclRecord {
        acls: (4..).map(binding).zip([AclState::Intended, AclState::Written, AclState::Withheld]).collect(),
        stopped: [("stopped".into(), StopKind::FailOver)].into(),
        stopped_unnamed: 44,
        as_of_ms: 45,
    }
}

fn status_change(index: usize, cause: TransitionCause) -> StatusChange {
    StatusChange { from: Some(STATUSES[index % 6]), to: Some(STATUSES[(index + 1) % 6]), cause }
}

fn events() -> Events {
    let link = || LinkName { name: "l".into(), destination: "w".into() };
    let report =
        |state| LinkChange::StateReported(LinkReport { state, error: "e".into(), message: "m".into() });
    let link_changes = [LinkChange::Created, LinkChange::Paused, LinkChange::Resumed, LinkChange::Deleted]
        .into_iter()
        .chain([LinkState::Active, LinkState::Unavailable, LinkState::Failed].map(report));
    let node_changes = [
        NodeChange::Joined,
        NodeChange::Started { version: "v".into() },
        NodeChange::Draining,
        NodeChange::Undrained,
        NodeChange::Stopping,
        NodeChange::Lost { partitions: 46 },
        NodeChange::Removed { lost: true },
    ];
    let failed =
        |error| TransitionCause::Failed { error, partition: Some(48), offset: 49, message: "m".into() };
    let causes = [
        TransitionCause::CreateRequested,
        TransitionCause::SetUp,
        TransitionCause::PauseRequested,
        TransitionCause::ResumeRequested,
        TransitionCause::PromoteRequested,
        TransitionCause::CancelRequested,
        TransitionCause::FailOverRequested,
        TransitionCause::CaughtUp,
        TransitionCause::Stopped { kind: StopKind::FailOver, lost: Some(47) },
        TransitionCause::DeleteRequested,
        TransitionCause::ReverseRequested,
        TransitionCause::RestoreRequested,
        TransitionCause::AdoptRequested,
    ];
    let of_mirrors = causes.into_iter().chain(ERRORS.map(failed)).enumerate().map(|(index, cause)| {
        EventKind::Mirror { link: link(), topic: "t".into(), change: status_change(index, cause) }
    });
    let kinds = link_changes
        .map(|change| EventKind::Link { link: link(), change })
        .chain(node_changes.map(|change| EventKind::Node { node: "n".into(), change }))
        .chain(of_mirrors);
    let initiators = [
        Initiator::Operator { via_node: Some("o".into()) },
        Initiator::Node(Some("n".into())),
        Initiator::Coordinator,
        Initiator::Link,
    ];
    let newest = (100..).zip(kinds.zip(initiators.into_iter().cycle())).map(|(number, (event_kind, by))| {
        Arc::new(Event { number, at_ms: 50, initiator: by, kind: event_kind })
    });
    Events { count: 140, newest: newest.collect() }
}
