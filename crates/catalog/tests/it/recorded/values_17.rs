//! The catalog that version 0.2.0 encoded into the line of format 17 in `snapshots.txt`.
//!
//! It extends the catalog of format 16 with every field and every enum variant that 0.2.0 added.

use std::sync::Arc;

use catalog::audit::Change;
use catalog::cuts::{LinkCuts, MirrorCut, SealedOffset, SealedPartition, SealedTopic, Uncovered, Verdict};
use catalog::events::{EventKind, LinkName};
use catalog::link_operation::{
    LinkOperation, OperationKind, OperationTopic, Operations, Phase, TopicFailback, TopicState,
};
use catalog::model::MirrorPartition;
use catalog::ordering::{Membership, MirrorOrdering};
use catalog::restored_offsets::RestoredOffset;
use catalog::risks::{ObservedRisk, RecordedRisk, RiskKind, Risks};
use catalog::schemas::{ConflictKind, SchemaConflict, SchemaPhase, SchemaReport, SchemaSync};
use catalog::topic_checks::{TopicFacts, TopicLayout};
use catalog::write_blocks::{BlockState, WriteBlock};
use catalog::*;

use super::values_16;

pub fn catalog() -> Catalog {
    let mut catalog = values_16::catalog();
    catalog.nodes.values_mut().for_each(|node| node.level = 19);
    let link = Arc::make_mut(catalog.links.values_mut().next().expect("a link"));
    let key = link.key(&"orders".into());
    extend_link(link);
    catalog.links.extend(links_in_each_phase().map(|link| (link.id.clone(), Arc::new(link))));
    let name = || LinkName { name: "l".into(), destination: "w".into() };
    let changes = [
        Change::ForeignConfigDismissed { link: name(), topic: "t".into() },
        Change::OperationRequested { link: name(), description: "d".into() },
    ];
    Arc::make_mut(&mut catalog.audit).changes.extend(values_16::events(changes.map(EventKind::Change)));
    let offset = RestoredOffset { offset: 101, metadata: "m".into(), former_offset: 102 };
    catalog.restored_offsets.insert(key.clone(), Arc::new([("group".into(), [(1, offset)].into())].into()));
    let states = [
        BlockState::Requested,
        BlockState::Intended,
        BlockState::Placed,
        BlockState::Lifting,
        BlockState::Lifted,
    ];
    let blocks =
        states.map(|state| WriteBlock { state, link: key.link.clone(), mirrors: [key.clone()].into() });
    catalog.write_blocks.insert("id-east".into(), Arc::new(numbered(blocks).collect()));
    catalog
}

/// Gives each value its own name, so that swapping two variants changes the bytes.
pub fn numbered<T>(values: impl IntoIterator<Item = T>) -> impl Iterator<Item = (Arc<str>, T)> {
    values.into_iter().enumerate().map(|(index, value)| (format!("n{index}").into(), value))
}

fn extend_link(link: &mut Link) {
    extend_mirror(Arc::make_mut(link.mirrors.get_mut("orders").expect("the mirror")));
    let memberships = [Membership::Unordered, Membership::Outside, Membership::Joining, Membership::Member];
    for (name, membership) in numbered(memberships) {
        let mut mirror = MirrorTopic { name: name.clone(), ..MirrorTopic::default() };
        mirror.ordering = MirrorOrdering { membership, revision: 103 };
        mirror.cut.verdict = Some(Verdict::Inconsistent("why".into()));
        link.mirrors.insert(name, Arc::new(mirror));
    }
    link.risks = risks();
    let latest = Some(Arc::new(operation(Some(link.mirrors["orders"].clone()))));
    link.operations = Operations { number: 104, latest, has_ended_auto_create: true };
    link.cuts = LinkCuts {
        term: 105,
        round: 106,
        as_of_ms: 107,
        uncovered: Uncovered { topics: ["t".into()].into(), groups: ["g".into()].into() },
        has_outdated_scope: true,
        staging_topics: ["staging".into()].into(),
        obstacle: Some("obstacle".into()),
    };
    link.schemas = schemas();
}

fn extend_mirror(mirror: &mut MirrorTopic) {
    mirror.risks = risks().into_iter().take(1).collect();
    mirror.facts = Arc::new(TopicFacts {
        revision: 108,
        source: Some(TopicLayout { partitions: 109, replicas: 110, min_in_sync: Some(111) }),
        destination: Some(TopicLayout { partitions: 112, replicas: 113, min_in_sync: None }),
        config_floors: [("key".into(), "floor".into())].into(),
        is_foreign_retention_only: true,
        lacks_partitions_since_ms: Some(114),
    });
    let partition = SealedPartition {
        end: 115,
        left_out: vec![1..2, 3..4],
        leader_epoch: 116,
        terms: [(117, 118)].into(),
        staging_end: 119,
    };
    let offset = SealedOffset { offset: 120, metadata: "m".into() };
    let sealed =
        SealedTopic { partitions: vec![partition], offsets: [("group".into(), [(1, offset)].into())].into() };
    mirror.cut = MirrorCut {
        staging_topic: Some("staging".into()),
        sealed: Some(Arc::new(sealed)),
        has_records: true,
        verdict: Some(Verdict::Consistent { as_of_ms: 121 }),
    };
    for state in
        [FirstCopy::Undecided, FirstCopy::Fillers, FirstCopy::Markers("m".into()), FirstCopy::Cleaning]
    {
        mirror.partitions.push(MirrorPartition { first_copy: Some(state), ..MirrorPartition::default() });
    }
    for error in [MirrorError::MissingCapability, MirrorError::HeldForReaders] {
        let failure = Some(Failure { error, offset: 122, message: "m".into(), at_ms: 123 });
        mirror.partitions.push(MirrorPartition { failure, ..MirrorPartition::default() });
    }
}

fn risks() -> Risks {
    use RiskKind::*;
    let kinds = [
        Stopped,
        TopicNotMirrored,
        MirrorNotReady,
        MirrorFailed,
        Paused,
        LogsDiverged,
        RecordsMissing,
        ForeignConfig,
        MissedDeletions,
        ExtraPartitions,
        MissingPartitions,
        FewerReplicas,
        WritesDenied,
        UnwritableConfig,
        SyncError,
        SyncWithoutFilters,
        SyncOff,
        GroupActiveAtSource,
        GroupWithoutOffset,
        GroupMovedForward,
        GroupOffsetObsolete,
        GroupNotSyncedBack,
        StatefulApplication,
        FillersReadable,
        HeldForReaders,
        LateStart,
        RepartitionPurged,
        NotChecked,
        Behind,
        RefusedConfig,
        StopProblem,
        ActiveAtSource,
        OffsetsNotOrdered,
        OffsetsOld,
        NotConsistent,
        CutOld,
        RecordsLeftOut,
        SchemasNotSynced,
        SchemaConflict,
        SchemaRegistryNotWritable,
    ];
    let risk = |(detail, kind)| {
        let observed = ObservedRisk {
            detail,
            topics: ["t"].iter().collect(),
            groups: ["g", "h"].iter().collect(),
            is_chosen: true,
        };
        (kind, Arc::new(RecordedRisk { observed, at_ms: 124 }))
    };
    numbered(kinds).map(risk).collect()
}

fn operation(mut promoted: Option<Arc<MirrorTopic>>) -> LinkOperation {
    let mut failbacks = [
        TopicFailback::Reverse,
        TopicFailback::Restore { ends: vec![125], lost: 126 },
        TopicFailback::Mirror,
    ]
    .into_iter();
    let states = [
        TopicState::Stopping,
        TopicState::FailbackDue,
        TopicState::SettingUp,
        TopicState::Done,
        TopicState::Unchanged,
        TopicState::Lost { had_topic: true },
        TopicState::Failed("why".into()),
    ];
    let topics = states.map(|state| OperationTopic {
        source_topic: "source".into(),
        failback: failbacks.next(),
        state,
        promoted: promoted.take(),
    });
    LinkOperation {
        kind: OperationKind::Promotion { blocks_writes: true },
        phase: Phase::Held,
        started_at_ms: 127,
        back: Some(LinkId("back".into())),
        topics: numbered(topics).collect(),
        unmirrored: ["unmirrored"].iter().collect(),
        may_miss_topics: true,
        had_ended_auto_create: false,
        block_timeout: None,
        skipped: Default::default(),
        is_wave: false,
    }
}

fn schemas() -> SchemaSync {
    use ConflictKind::*;
    let conflict = |kind| SchemaConflict {
        kind,
        subject: "s".into(),
        version: Some(128),
        id: Some(129),
        detail: "d".into(),
    };
    let conflicts = [IdTaken, NotImported, OnlyAtSource, Altered, VersionTaken, Setting].map(conflict).into();
    SchemaSync {
        phase: SchemaPhase::Idle,
        term: 130,
        takes_over: true,
        source_id_max: 131,
        wanted_pass: 132,
        finished_pass: 133,
        report: Some(SchemaReport {
            subjects: 134,
            versions: 135,
            conflict_count: 136,
            conflicts,
            remarks: vec!["r".into()],
        }),
        report_ms: 137,
        error: Some("error".into()),
    }
}

/// Returns links with the remaining phases of an operation and of the schema sync.
fn links_in_each_phase() -> impl Iterator<Item = Link> {
    let mut operations = [
        (OperationKind::Failover, Phase::Running),
        (OperationKind::Failback, Phase::Ended { at_ms: 138 }),
        (OperationKind::Promotion { blocks_writes: false }, Phase::Cancelled { at_ms: 139 }),
    ]
    .into_iter()
    .map(|(kind, phase)| {
        Arc::new(LinkOperation { kind, phase, had_ended_auto_create: true, ..operation(None) })
    });
    let phases = [
        SchemaPhase::Fencing,
        SchemaPhase::Importing,
        SchemaPhase::Refused,
        SchemaPhase::Releasing { reserved_id: 140 },
        SchemaPhase::Released { reserved_id: Some(141) },
    ];
    numbered(phases).map(move |(name, phase)| {
        let mut link = Link { id: LinkId(name), ..Link::default() };
        link.schemas.phase = phase;
        link.operations.latest = operations.next();
        link
    })
}
