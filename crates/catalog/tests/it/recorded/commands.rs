//! Checks that commands written by earlier builds still decode. A fleet is upgraded node by node, and its log
//! outlives each build.

use std::collections::BTreeMap;

use catalog::acls::{AclBinding, AclChange, AclState};
use catalog::command::{LagSamples, NewLink, NewMirror, NodeDescription, ReleasedPartition};
use catalog::events::{LinkReport, LinkState};
use catalog::failback::{Failback, FailbackMode};
use catalog::fill::FillIdentity;
use catalog::fleet::{Authority, JoinToken};
use catalog::stop::StoppedPartition;
use catalog::*;

/// One encoded command of each kind, in the order of the variants.
const RECORDED: &str = include_str!("commands.txt");
/// The number of kinds that the previous release knows. It wrote that many lines of [`RECORDED`].
const RELEASED_KINDS: usize = 108;

pub fn mirror() -> MirrorKey {
    MirrorKey { link: LinkId("link-1".into()), topic: "orders".into() }
}

pub fn seal() -> cuts::Seal {
    let partition = cuts::SealedPartition {
        end: 9,
        left_out: vec![1..2, 3..4],
        leader_epoch: 5,
        terms: [(6, 2)].into(),
        staging_end: 7,
    };
    let offset = cuts::SealedOffset { offset: 8, metadata: "m".into() };
    let topic = cuts::SealedTopic {
        partitions: vec![partition],
        offsets: [("g".into(), [(0, offset)].into())].into(),
    };
    let uncovered = cuts::Uncovered { topics: ["u".into()].into(), groups: Default::default() };
    cuts::Seal { round: 3, as_of_ms: 4, uncovered, changed: [("t".into(), topic.into())].into() }
}

fn new_link(source: &str) -> NewLink {
    NewLink {
        id: mirror().link,
        name: "both".into(),
        destination: "west".into(),
        source: Some(source.into()),
        source_cluster_id: "id".into(),
        configs: BTreeMap::new(),
    }
}

pub fn new_mirror() -> NewMirror {
    NewMirror {
        mirror: mirror(),
        source_topic: "east.orders".into(),
        source_topic_id: TopicId([7; 16]),
        partitions: 300,
        replication_factor: Some(3),
        configs: configs(),
    }
}

fn configs() -> BTreeMap<String, String> {
    [("cleanup.policy".to_owned(), "compact".to_owned())].into()
}

fn moves() -> Vec<command::Move> {
    let first = command::Move { mirror: mirror(), partition: 1, node: NodeId(70_000), expected_epoch: None };
    vec![first.clone(), command::Move { partition: 299, expected_epoch: Some(5), ..first }]
}

fn failure() -> Failure {
    Failure { error: MirrorError::UnexpectedTruncation, offset: 1 << 40, message: "gone".into(), at_ms: 1 }
}

fn description() -> NodeDescription {
    NodeDescription { name: "n1".into(), address: Some("n1:7781".into()), level: 9, version: "0.1.0".into() }
}

fn authority() -> Authority {
    Authority { certificate: [1, 2].into(), key: [3].into() }
}

fn acl_change() -> AclChange {
    let acl = AclBinding {
        resource_type: 2,
        pattern_type: 3,
        resource_name: "orders".into(),
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission: 3,
    };
    AclChange { acl, expected: Some(AclState::Intended), state: Some(AclState::Written) }
}

#[rustfmt::skip]
fn one_of_each_kind() -> Vec<Action> {
    let (node, link, mirror, partition, assignment_epoch) = (NodeId(1 << 60), mirror().link, mirror(), 2, 9);
    let producer = ProducerIdentity { producer_id: 4_000, producer_epoch: 1 };
    let identity = FillIdentity { producer_id: 5_000, producer_epoch: 2 };
    let mirror = || mirror.clone();
    let failback = Failback {
        stopped: mirror(),
        producer: Some(producer),
        mode: FailbackMode::Reverse,
        topic_id: TopicId([7; 16]),
        ends: vec![10, 0],
        mirror: new_mirror(),
        is_paused: true,
    };
    vec![
        Action::StartNode { node, name: "n1".into() },
        Action::CreateCluster { name: "east".into(), cluster_id: "id".into(), configs: configs() },
        Action::UpdateCluster { name: "east".into(), expected: configs(), configs: BTreeMap::new() },
        Action::DeleteCluster { name: "east".into() },
        Action::CreateLink(NewLink {
            id: link.clone(),
            name: "east-west".into(),
            destination: "west".into(),
            source: Some("east".into()),
            source_cluster_id: "id".into(),
            configs: configs(),
        }),
        Action::AlterLinkConfigs { link: link.clone(), expected: BTreeMap::new(), configs: configs() },
        Action::DeleteLink { link: link.clone() },
        Action::CreateMirror(new_mirror()),
        Action::MirrorReady { mirror: mirror(), destination_topic_id: TopicId([9; 16]), producer },
        Action::Assign { moves: moves() },
        Action::FailPartition { mirror: mirror(), partition, assignment_epoch, failure: failure() },
        Action::FailMirror { mirror: mirror(), failure: failure() },
        Action::PauseMirror { mirror: mirror() },
        Action::ResumeMirror { mirror: mirror() },
        Action::DeleteMirror { mirror: mirror() },
        Action::AddPartitions { mirror: mirror(), partitions: 301 },
        Action::SetPrefix { mirror: mirror(), partition, assignment_epoch, log_start: 1 << 33 },
        Action::SettlePrefix { mirror: mirror(), partition, log_start: 1 << 33 },
        Action::CreateFleet { fleet: FleetId("fleet".into()), authority: authority() },
        Action::RecordStart { node, description: description() },
        Action::AdmitNode { node, description: description(), token: Some("t1".into()) },
        Action::SetNodeState { node, state: NodeState::Draining },
        Action::RemoveNode { node, lost: true },
        Action::IssueToken {
            id: "t1".into(),
            token: JoinToken { secret: [5; 4].into(), expires_ms: 1_700_000_000_000, used_by: Some(node) },
        },
        Action::AddAuthority { authority: authority() },
        Action::RemoveAuthority { certificate: [1, 2].into() },
        Action::HandOver { moves: moves() },
        Action::Release {
            node,
            released: vec![ReleasedPartition { key: PartitionKey { mirror: mirror(), partition }, assignment_epoch, in_doubt: true }],
        },
        Action::PromoteMirror { mirror: mirror() },
        Action::CancelPromotion { mirror: mirror() },
        Action::FailOverMirror { mirror: mirror() },
        Action::FenceMirror { mirror: mirror(), producer, requested_at_ms: 1_700_000_000_000 },
        Action::MirrorStopped {
            mirror: mirror(),
            producer,
            assignment_epoch,
            ends: vec![StoppedPartition { records_end: 10, log_end: 11, source_end: Some(12) }],
            remarks: vec!["an ACL stays".into()],
        },
        Action::AutoCreateMirror(new_mirror()),
        Action::RecordAcls { link, as_of_ms: Some(3), changes: vec![acl_change()] },
        Action::OperatorRequest { via_node: node, action: Box::new(Action::PauseMirror { mirror: mirror() }) },
        Action::BeginFill { mirror: mirror(), partition, assignment_epoch, identity },
        Action::Failback(failback.clone()),
        Action::RecordMissedDeletions {
            mirror: mirror(),
            partition,
            assignment_epoch,
            missed: MissedDeletions { offset: 1, behind_ms: 2, delete_retention_ms: 3, at_ms: 4 },
        },
        Action::ReportLink {
            node,
            link: LinkId("link-1".into()),
            report: LinkReport { state: LinkState::Unavailable, error: "UNKNOWN".into(), message: "gone".into() },
        },
        Action::CreateBidirectionalLink { forward: new_link("east"), reverse: new_link("west") },
        Action::RecordLostOffsets { mirror: mirror(), partition, assignment_epoch, offsets: 3..5 },
        Action::ClearDivergence { mirror: mirror(), partition, assignment_epoch },
        Action::RecordOverriddenConfigs {
            mirror: mirror(),
            assignment_epoch,
            at_source: BTreeMap::from([("compression.type".into(), "zstd".into())]),
        },
        Action::RecordLags {
            node: NodeId(70_000),
            lags: vec![LagSamples {
                key: PartitionKey { mirror: mirror(), partition },
                assignment_epoch,
                samples: [WatermarkSample { end: 6, at_ms: 7 }].into(),
            }],
        },
        Action::AdoptTopic { mirror: new_mirror(), topic_id: TopicId([8; 16]), ends: vec![3, 5] },
        Action::AdoptionVerified { mirror: mirror(), round: 4, producer: ProducerIdentity { producer_id: 5, producer_epoch: 6 } },
        Action::AbandonMirror { mirror: mirror() },
        Action::AcknowledgeStops {
            node,
            stops: vec![writers::StopAcknowledgement { mirror: mirror(), producer, in_doubt: true }],
        },
        Action::DecideFence { mirror: mirror(), producer },
        Action::RecordSourceEnds {
            ends: vec![command::ObservedEnd {
                key: PartitionKey { mirror: mirror(), partition },
                assignment_epoch,
                seen: Some(model::SourceObservation { high_watermark: 9, at_ms: 8, mirror_end: 7, in_transaction: Some(true) }),
            }],
        },
        Action::SkipKeylessRecords { mirror: mirror(), partition, assignment_epoch, count: 2, offsets: 3..7 },
        Action::SavePositions {
            link: LinkId("l".into()),
            updates: vec![positions::PositionUpdate {
                topic: "t".into(),
                producer: ProducerIdentity { producer_id: 1, producer_epoch: 2 },
                assignment_epoch: Some(3),
                group: "g".into(),
                partition: 4,
                fingerprint: positions::Fingerprint::new(5, "a"),
            }],
        },
        Action::RecordEarlyDeletions { mirror: mirror(), producer, partitions: vec![(partition, Some(EarlyDeletion { from: 3, to: 7 })), (0, None)] },
        Action::AuditedRequest {
            via_node: NodeId(7),
            key: Some("k".into()),
            note: Some(audit::Change::SecretKeyRotated),
            action: Box::new(Action::DeleteCluster { name: "c".into() }),
        },
        Action::RecordChange(audit::Change::AuthorityAdded { fingerprint: "f".into() }),
        Action::RecordRefusals {
            node: NodeId(7),
            refusals: vec![audit::RefusedAttempts {
                key: Some("k".into()),
                request: Some(audit::RefusedRequest {
                    method: "PUT".into(),
                    path: "/".into(),
                    status: 403,
                    peer: Some("p".into()),
                }),
                count: 2,
            }],
        },
        Action::UseSecretKey { id: 5, generation: 2 },
        Action::ReplaceSecret { old: "a".into(), new: "b".into() },
        Action::SetFillers {
            mirror: MirrorKey { link: LinkId("l".into()), topic: "t".into() },
            partition: 1,
            assignment_epoch: 2,
            revision: 3,
            fillers: Some(Fillers { from: 1, to: Some(2), leader: 3, leader_from: 4, since_ms: 5, cleaned_at_ms: Some(6), obstacle: Some("o".into()) }),
        },
        Action::RecordReplacedConfigs {
            mirror: MirrorKey { link: LinkId("l".into()), topic: "t".into() },
            assignment_epoch: 2,
            configs: [("k".into(), replaced_configs::ReplacedConfig { original: "a".into(), is_set_on_topic: true, temporary: ["b".into()].into() })].into(),
        },
        Action::RecordCapabilities {
            cluster_id: "c".into(),
            capabilities: Capabilities {
                request_versions: [(1, (2, 3))].into(),
                looks_like_apache_kafka: true,
                tried_at_ms: Some(4),
                support: [(Capability::Acls, capabilities::Support::FailedTrial("f".into()))].into(),
                abandoned_trial: None,
            },
        },
        Action::CreateRelay { name: "r".into(), keys: relays::RelayKeys { relay_public_key: [1].into(), node_key: [2].into() } },
        Action::DeleteRelay { name: "r".into() },
        Action::SetRelayAddress { node: NodeId(1), address: Some("a".into()) },
        Action::RecordRisks {
            link: LinkId("l".into()),
            changes: vec![risks::RiskChange {
                mirror: Some(("t".into(), Some(producer))),
                kind: risks::RiskKind::TopicNotMirrored,
                observed: Some(risks::ObservedRisk { detail: "d".into(), topics: ["a"].iter().collect(), groups: ["b"].iter().collect(), is_chosen: true }),
            }],
        },
        Action::RestoreWithOffsets {
            request: failback,
            offsets: [("g".into(), [(1, restored_offsets::RestoredOffset { offset: 2, metadata: "m".into(), former_offset: 3 })].into())].into(),
        },
        Action::OffsetsRestored { mirror: mirror(), producer, offsets: vec![("g".into(), 1)] },
        Action::RecordTopicChecks {
            link: LinkId("l".into()),
            checks: vec![topic_checks::TopicCheck {
                topic: "t".into(),
                producer: Some(producer),
                facts: topic_checks::TopicFacts {
                    revision: 2,
                    source: Some(topic_checks::TopicLayout { partitions: 3, replicas: 4, min_in_sync: Some(5) }),
                    destination: None,
                    config_floors: [("k".into(), "v".into())].into(),
                    is_foreign_retention_only: true,
                    lacks_partitions_since_ms: Some(6),
                },
                risks: Vec::new(),
            }],
        },
        Action::DismissForeignConfig { mirror: mirror() },
Action::RequestOperation { link: mirror().link, request: link_operation::OperationRequest::Failback { back: link_operation::ReverseLink::Existing(mirror().link), topics: [("t".into(), link_operation::TopicFailback::Restore { ends: vec![3], lost: 2 })].into() } },
Action::AdvanceOperation { link: mirror().link, number: 2, step: link_operation::OperationStep::End { unmirrored: Some(["t"].into_iter().collect()) } },
Action::RecordWriteBlocks { cluster_id: "c".into(), changes: vec![write_blocks::BlockChange { topic: "t".into(), from: write_blocks::BlockState::Lifting, to: Some(write_blocks::BlockState::Lifted) }] },
        Action::Batch { actions: vec![Action::DeleteCluster { name: "c".into() }] },
        Action::UpdateMemberships {
            link: LinkId("l".into()),
            updates: vec![ordering::MembershipUpdate { topic: "t".into(), producer: None, replaced_revision: 2, membership: ordering::Membership::Member }],
        },
        Action::AdvanceCuts { link: LinkId("l".into()), term: 2, step: cuts::CutStep::Seal(seal()) },
        Action::LandOnCut { link: LinkId("l".into()) },
        Action::MirrorLanded { mirror: mirror(), producer: ProducerIdentity { producer_id: 1, producer_epoch: 2 }, problem: Some("p".into()) },
        Action::MirrorReachedCut { mirror: mirror(), producer: ProducerIdentity { producer_id: 1, producer_epoch: 2 } },
        Action::AdvanceSchemas { link: LinkId("l".into()), term: 2, step: schemas::SchemaStep::SawId(7) },
        Action::AdvanceFirstCopy { mirror: mirror(), partition: 1, assignment_epoch: 2, from: FirstCopy::Fillers, to: Some(FirstCopy::Markers("m".into())) },
        Action::ClearOverrides { mirror: mirror(), key: Some("k".into()) },
        Action::RecordUnfinished { mirror: mirror(), producer: ProducerIdentity { producer_id: 1, producer_epoch: 2 }, assignment_epoch: 3, steps: Default::default() },
        Action::AdvanceUnfinished { mirror: mirror(), revision: 2, steps: Default::default(), repaired_groups: Vec::new() },
        Action::RetryUnfinished { link: LinkId("l".into()), topic: Some("t".into()) },
        Action::AdvanceManager { link: LinkId("l".into()), epoch: 2, step: catalog::manager::ManagerStep::Release { node: NodeId(3), in_doubt: true } },
        Action::RecordSourceStarts { mirror: mirror(), producer, starts: vec![(1, 2)] },
        Action::AddPartitionsAt { mirror: mirror(), partitions: 3, starts: [(2, 7)].into() },
        Action::CreatePreparingLink { forward: new_link("east"), reverse: Some(new_link("west")) },
        Action::RequestPreparation { link: LinkId("l".into()), request: catalog::preparation::PreparationRequest::Fill },
        Action::ReportPreparation { mirror: mirror(), assignment_epoch: 2, next: catalog::preparation::Preparation { revision: 3, phase: catalog::preparation::PreparationPhase::Waiting, start_offsets: vec![4] } },
        Action::AdvanceDeletion { mirror: mirror(), source_topic_id: catalog::TopicId([1; 16]), producer: None, step: catalog::deleted_topics::DeletionStep::Forget },
        Action::ForgetTopics { link: LinkId("l".into()), excluded: vec![("e".into(), catalog::TopicId([1; 16]))], stopped: vec!["s".into()] },
        Action::RecordDenies { link: LinkId("l".into()), writers: vec![catalog::read_only::TopicWriter { topic: "t".into(), principal: "User:a".into() }], state: Some(catalog::read_only::DenyState::Lifted) },
        Action::BlockSources { link: LinkId("l".into()), topics: vec!["t".into()] },
        Action::RecordTakeover { link: LinkId("l".into()), takeover: catalog::ownership::Takeover { generation: 2, at_ms: 3 } },
        Action::RecoverLink { link: events::LinkName { name: "l".into(), destination: "w".into() }, record: vec![1], ownership: Default::default() },
        Action::ReplaceCluster { name: "east".into(), expected_id: "old".into(), cluster_id: "new".into() },
        Action::RecordStopOffsets { link: LinkId("l".into()), topics: vec![stop_offsets::TopicOffsets { topic: "t".into(), producer: ProducerIdentity { producer_id: 2, producer_epoch: 3 }, groups: [("g".into(), [(1, stop_offsets::StopOffset { offset: 4, metadata: "m".into() })].into())].into() }] },
        Action::RecordOwnResources { link: LinkId("l".into()), changes: catalog::homes::OwnChanges { topics: vec![("t".into(), Some(catalog::homes::OwnTopic::Used))], acls: Vec::new(), has_other_fleet: true } },
        Action::SetOwnKeys { link: LinkId("l".into()), keys: ["k".to_owned()].into() },
        Action::RecordAbandonedOffsets { link: LinkId("l".into()), found: vec![catalog::abandoned::GroupInTopic { group: "g".into(), topic: "t".into() }], forgotten: Vec::new() },
        Action::RecordShareGroups { link: LinkId("l".into()), records: vec![("g".into(), catalog::share_groups::ShareGroupRecord { aims: [(("t".into(), 1), catalog::share_groups::Aim { source_topic_id: catalog::TopicId([1; 16]), offset: 4 })].into(), configs: catalog::share_groups::ConfigHistory { written: [("k".into(), "v".into())].into(), ..Default::default() } })] },
        Action::RecordAccess { link: LinkId("l".into()), differences: catalog::access::AccessDifferences { refused: catalog::access::DifferenceList { listed: vec![catalog::access::AccessDifference::new("User:a", "d", ["t".into()].into())], unlisted: 2 }, writers: Default::default() } },
        Action::RecordKeptStarts { mirror: mirror(), round: 4, starts: vec![(1, 5)] },
        Action::RecordSightings { link: LinkId("l".into()), sightings: vec![catalog::whereabouts::Sighting { topic: "t".into(), producer: None, side: catalog::whereabouts::Side::Destination }] },
        Action::AdvancePadding { mirror: mirror(), round: 4, step: catalog::history_skip::PaddingStep::Begin { fence: catalog::FillIdentity { producer_id: 2, producer_epoch: 1 }, partitions: [3].into() } },
        Action::RecordOwnReaders { link: LinkId("l".into()), changes: vec![(catalog::abandoned::GroupInTopic { group: "g".into(), topic: "t".into() }, Some(catalog::own_readers::OwnReader { producer: ProducerIdentity { producer_id: 2, producer_epoch: 1 }, copies: [(1, 5)].into() }))] },
        Action::PromoteAndBlock { mirror: mirror(), reversal: None },
        Action::BlockQuietSources { link: LinkId("l".into()), topics: vec!["t".into()] },
        Action::SetDeletionBlocks { link: LinkId("l".into()), side: catalog::whereabouts::Side::Source, topics: vec!["t".into()], is_blocked: true },
        Action::RecordDenials { link: LinkId("l".into()), denied: vec![catalog::read_only::DeniedWriter { topic: "t".into(), principal: "User:a".into(), denial: catalog::read_only::Denial::Everything }], state: None },
        Action::AdvanceHiding { link: LinkId("l".into()), topics: vec!["t".into()], to: catalog::hiding::Hiding::Impossible("w".into()) },
        Action::RecordSourceEpochs { link: LinkId("l".into()), epochs: vec![("t".into(), [3].into())] },
        Action::EndSourceWatch { link: LinkId("l".into()), verdicts: vec![("t".into(), true)] },
        Action::RecordLatestTopics { link: LinkId("l".into()), topics: catalog::latest::LatestTopics::of([("t", catalog::TopicId([1; 16]))].into_iter()) },
        Action::RecordRevocations { link: LinkId("l".into()), acls: vec![catalog::write_blocks::blocking_acl(&"t".into())], expects_own_grant: true },
        Action::KeepUsers { link: LinkId("l".into()), users: ["User:a".into()].into() },
        Action::RecordGuests { link: LinkId("l".into()), added: vec!["t".into()], removed: vec!["u".into()], is_complete: true },
        Action::RecordDelays { link: LinkId("l".into()), updates: vec![catalog::delay::DelayUpdate { topic: "t".into(), producer: None, source_topic_id: catalog::TopicId([1; 16]), delayed: catalog::delay::Delayed { revision: 2, purges: vec![catalog::delay::Purge { began_at_ms: 3, at_ms: 4, ranges: [(0, 5..6)].into(), is_accepted: false }], ..Default::default() }, cause: Some("c".into()) }] },
        Action::RecordJumps { link: LinkId("l".into()), jumps: vec!["j".into()] },
        Action::RequestRescue { link: LinkId("l".into()), command: catalog::rescue::RescueCommand::Block(vec!["t".into()]) },
        Action::AdvanceRescue { link: LinkId("l".into()), number: 1, step: catalog::rescue::RescueStep::Open("t".into()) },
        Action::RecordTransactions { mirror: catalog::MirrorKey { link: LinkId("l".into()), topic: "t".into() }, producer: catalog::ProducerIdentity { producer_id: 1, producer_epoch: 0 } },
        Action::AdvanceSingleReplica { mirror: catalog::MirrorKey { link: LinkId("l".into()), topic: "t".into() }, step: catalog::single_replica::ReplicaStep::End(catalog::ProducerIdentity { producer_id: 1, producer_epoch: 0 }) },
        Action::StampRecord { link: LinkId("l".into()), generation: 1, stamp_ms: 2 },
        Action::RecordOutdated { link: LinkId("l".into()), generation: 1, evidence: catalog::ownership::Outdated::NewerRecord { stamp_ms: 2 } },
        Action::RecordProcess { node, description: description(), started_at_ms: 2 },
        Action::ConfirmLink { link: LinkId("l".into()) },
        Action::RepairPartitions { mirror: mirror(), producer: catalog::ProducerIdentity { producer_id: 1, producer_epoch: 0 }, ends: [(1, 2)].into() },
    ]
}

/// If an existing line fails, this build cannot read the logs of earlier builds. Add the changed command as a new last
/// variant instead, and append a line for each new variant.
#[test]
fn encoding_of_every_command_kind_is_unchanged() {
    let commands: Vec<Command> =
        one_of_each_kind().into_iter().map(|action| Command { at_ms: 1_700_000_000_000, action }).collect();
    let hex = |command: &Command| -> String {
        codec::encode(command).iter().map(|byte| format!("{byte:02x}")).collect()
    };
    let written: Vec<String> = commands.iter().map(hex).collect();
    assert_eq!(written, RECORDED.lines().collect::<Vec<_>>(), "as lines:\n{}", written.join("\n"));
    for (line, command) in RECORDED.lines().zip(&commands) {
        let bytes = super::parse_hex(line);
        assert_eq!(&codec::decode::<Command>(&bytes).expect("readable"), command);
    }
}

#[test]
fn no_kind_is_left_out() {
    let kinds = one_of_each_kind().len();
    let beyond = u8::try_from(kinds).expect("written in one byte");
    // The time is one byte; the kind's number is the next.
    let bytes = codec::encode(&Command { at_ms: 0, action: Action::DeleteCluster { name: "".into() } });
    assert_eq!(bytes[2], 3);
    let error = codec::decode::<Command>(&[bytes[0], bytes[1], beyond]).expect_err("no such kind");
    assert!(format!("{error:?}").contains(&format!("< {kinds}")), "{error:?}");
}

#[test]
fn only_the_released_kinds_have_a_released_level() {
    for (index, action) in one_of_each_kind().iter().enumerate() {
        assert_eq!(action.level() <= upgrade::OLDEST_PEER_LEVEL, index < RELEASED_KINDS, "{action:?}");
    }
}

#[test]
fn the_schema_steps_of_level_20_keep_their_encoding() {
    let ids = schema_scope::ContextIds { found_id_max: 3, reserved_id: Some(4) };
    for (step, recorded) in [
        (schemas::SchemaStep::Context { name: "c".into(), ids }, "0b0163060108"),
        (schemas::SchemaStep::SubjectsReleased { last_stop: 5 }, "0c05"),
    ] {
        // The first byte is the format's version.
        assert_eq!(codec::encode(&step)[1..], super::parse_hex(recorded));
    }
}
