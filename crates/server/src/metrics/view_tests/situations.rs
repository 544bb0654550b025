//! Gives a sound link each kind of problem. The match is exhaustive, so a new kind needs a situation.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_model::ProblemKind::{self, *};
use api_model::{Problem, Subject};
use catalog::deleted_topics::SourceDeletion;
use catalog::model::SourceObservation;
use catalog::preparation::{Preparation, PreparationPhase};
use catalog::risks::{ObservedRisk, RiskChange};
use catalog::schemas::{self, ConflictKind, SchemaPhase, SchemaReport};
use catalog::unfinished::{Owed, Unfinished, UnfinishedStop};
use catalog::{Cluster, Failure, Link, LinkId, LostOffsets, MirrorError, MirrorStatus, TopicId};
use serde_json::json;

use super::world::{AUTO_CREATE, OFFSET_SYNC, World};

/// The views that must show a problem. The others must not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    Everywhere,
    /// All views except the stop's result.
    OnLink,
    /// The dry run and `doctor`.
    InForecast,
    InResult,
    InTaskList,
}

pub fn shown(kind: ProblemKind) -> Shown {
    match kind {
        Stopped | SourceUnavailable | ClusterUnusable | TopicNotMirrored | MirrorNotReady
        | AwaitsPreparation | SourceTopicMissing | Paused | AutoCreatePaused | NotAuthorized
        | Misconfigured | TopicExists | Failed | AutoCreateFailed | GroupInUse | SyncWithoutFilters
        | SyncOff | HeldForReaders | LossNotChecked | Behind | CrowdedOut | OffsetsNotOrdered
        | OffsetsOld | SchemaSyncFailed | SchemaSyncOff => Shown::OnLink,
        PossibleApplicationState | SchemaSyncAffectsStop | NewestSchemasNotAwaited => Shown::InForecast,
        UncountedLoss | StopRemark | StoppedWithoutOrder | StopNote => Shown::InResult,
        SourceTopicRecreated | PurgesNotFollowed | DeletionDelayed => Shown::OnLink,
        LinkTaken | UpstreamRisk | MirrorWritable | ClientsMoved | MirrorReturns => Shown::OnLink,
        OtherStandbyAhead => Shown::InForecast,
        TransactionOpen | TransactionStuck => Shown::OnLink,
        RecoveryRecordNotWritten | NodeUnfit => Shown::OnLink,
        Remark => Shown::InTaskList,
        _ => Shown::Everywhere,
    }
}

/// Returns the remarks that a stop stores in the situation.
pub fn remarks(kind: ProblemKind) -> &'static [&'static str] {
    match kind {
        UncountedLoss | StopRemark => &["why"],
        StopNote => &[catalog::stop::RECORDED_ACLS],
        ShareGroupsNotSynced => &[catalog::stop::SHARE_GROUPS],
        _ => &[],
    }
}

pub fn arrange(world: &mut World, kind: ProblemKind) {
    let others: Vec<Arc<str>> =
        world.link.mirrors.keys().map(|name| format!("other-{name}").into()).collect();
    if matches!(
        kind,
        TopicNotMirrored
            | ChainNotMirrored
            | MirrorDeleted
            | PossibleSuccessor
            | TopicSkipped
            | SourceTopicRecreated
            | AutoCreatePaused
            | AutoCreateFailed
            | TopicsHidden
    ) {
        world.set(Link::AUTO_CREATE_KEY, "true");
        world.set(Link::AUTO_CREATE_FILTERS_KEY, settings::filters::EVERY_TOPIC);
    }
    match kind {
        // The catalog can record these kinds. The tests of their observers check when they arise.
        RecordsMissing
        | ForeignConfig
        | MissedDeletions
        | ExtraPartitions
        | MissingPartitions
        | FewerReplicas
        | WritesDenied
        | UnwritableConfig
        | GroupActiveAtSource
        | ShareGroupRepeats
        | GroupWithoutOffset
        | GroupMovedForward
        | GroupOffsetObsolete
        | GroupOffsetNotReverted
        | GroupNotSyncedBack
        | StatefulApplication
        | FillersReadable
        | HeldForReaders
        | LateStart
        | RepartitionPurged
        | NotChecked
        | GroupsHidden
        | RefusedConfig
        | UncountedLoss
        | ActiveAtSource
        | OffsetsNotOrdered
        | StoppedWithoutOrder
        | NotConsistent
        | CutOld
        | RecordsLeftOut
        | SchemasNotSynced
        | SchemaRegistryNotWritable
        | AccessLost
        | AccessNotCopied => record_on_mirrors(world, kind),
        OutdatedAcls | TopicsHidden | MirrorWritable => record_on_link(world, kind, ObservedRisk::new("why")),
        TopicNotMirrored | TopicSkipped => record_on_link(
            world,
            kind,
            ObservedRisk { topics: others.iter().collect(), ..ObservedRisk::new("why") },
        ),
        ShareGroupsNotSynced => record_on_link(
            world,
            kind,
            ObservedRisk { groups: others.iter().collect(), ..ObservedRisk::new("why") },
        ),
        LossNotChecked | RecoveryRecordNotWritten => record_on_link(world, kind, ObservedRisk::new("why")),
        NotAuthorized | Misconfigured | TopicExists | Failed | GroupInUse | Remark => {
            world.add_problems(OFFSET_SYNC, |name| Problem::new(kind, Subject::Group(name.clone()), "why"))
        }
        AutoCreateFailed => world.add_problems(AUTO_CREATE, |name| Problem::of_topic(Failed, name, "why")),
        NodeUnfit => world.defect = Some("is stuck"),
        LinkTaken => {
            world.link.ownership.taken = Some(catalog::ownership::Takeover { generation: 1, at_ms: 0 })
        }
        SourceUnavailable | ClusterUnusable => {
            world.observed.state = "UNAVAILABLE".into();
            world.observed.source_available = kind == ClusterUnusable;
        }
        ChainNotMirrored => {
            let mut upstream = World::new(others.len());
            upstream.each_mirror(|mirror| mirror.name = format!("other-{}", mirror.name).into());
            add_link(
                world,
                Link {
                    source_cluster_id: "north".into(),
                    destination_cluster_id: "east".into(),
                    ..upstream.link
                },
            );
        }
        UpstreamRisk => {
            world.set("acl.sync.enable", "true");
            world.set("acl.filters", settings::acl_filters::EXAMPLE);
            let upstream = World::new(others.len()).link;
            add_link(
                world,
                Link { source_cluster_id: "north".into(), destination_cluster_id: "east".into(), ..upstream },
            );
        }
        MirrorReturns => {
            let mut opposite = World::new(others.len());
            opposite.each_mirror(|mirror| mirror.source_topic = format!("own-{}", mirror.name).into());
            let (source_cluster_id, destination_cluster_id) = ("west".into(), "east".into());
            add_link(world, Link { source_cluster_id, destination_cluster_id, ..opposite.link });
        }
        ClientsMoved => world.each_mirror(|mirror| mirror.whereabouts.left_for = Some("south".into())),
        OtherStandbyAhead => {
            let ends_at = |world: &mut World, end| {
                let seen =
                    SourceObservation { high_watermark: 9, at_ms: 1, mirror_end: end, in_transaction: None };
                world.each_mirror(|mirror| mirror.partitions[0].last_seen = Some(seen));
            };
            let mut other = World::new(others.len());
            ends_at(&mut other, 9);
            ends_at(world, 2);
            world.report.healthy_lags = vec![(7, Some(10_000))];
            add_link(world, Link { destination_cluster_id: "south".into(), ..other.link });
        }
        SourceTopicDeleted | SourceTopicRecreated => {
            let deletion = SourceDeletion {
                is_routine: true,
                has_successor: kind == SourceTopicRecreated,
                ..Default::default()
            };
            for name in others {
                let copy = catalog::MirrorTopic {
                    name: name.clone(),
                    source_topic: name.clone(),
                    source_deletion: Some(deletion),
                    ..Default::default()
                };
                world.link.kept_copies.insert(name, Arc::new(copy));
            }
        }
        MirrorDeleted | PossibleSuccessor => {
            if kind == MirrorDeleted {
                world.link.deleted_mirror_ids =
                    others.iter().map(|name| (name.clone(), TopicId([1; 16]))).collect();
            }
            world
                .catalog
                .deleted_mirrors
                .insert(world.link.id.clone(), Arc::new(others.into_iter().collect()));
        }
        AwaitsPreparation => world.each_mirror(|mirror| {
            mirror.status = MirrorStatus::PendingMirror;
            mirror.producer = None;
            mirror.preparation = Some(Preparation::default().next(PreparationPhase::Waiting).into());
        }),
        PurgesNotFollowed => world.each_mirror(|mirror| {
            mirror.source_topic = format!("{}-subscription-response-topic", mirror.name).into();
        }),
        DeletionDelayed => world.each_mirror(|mirror| {
            let purge = catalog::delay::Purge {
                began_at_ms: 0,
                at_ms: 0,
                ranges: [(0, 0..5)].into(),
                is_accepted: false,
            };
            Arc::make_mut(&mut mirror.delayed).purges.push(purge);
        }),
        MirrorNotReady => world.each_mirror(|mirror| mirror.producer = None),
        MirrorFailed => fail(world, MirrorError::RetentionGap),
        SourceTopicMissing => fail(world, MirrorError::SourceTopicMayBeDeleted),
        LogsDiverged => {
            record_on_mirrors(world, kind);
            fail(world, MirrorError::ForeignWrite);
        }
        Paused => world.each_mirror(|mirror| mirror.status = MirrorStatus::Paused),
        AutoCreatePaused => world.set("cluster.link.paused", "true"),
        RecordsSkipped => world.each_mirror(|mirror| {
            mirror.partitions[0].lost = Some(LostOffsets { count: 3, last: 4, at_ms: 1 })
        }),
        Behind => world.report.healthy_lags = vec![(7, Some(90_000))],
        CrowdedOut => world.report.crowded_out_at = Some(assessment::snapshot::LinkEnd::Destination),
        TransactionOpen | TransactionStuck => {
            arrange(world, OffsetsOld);
            world.observed.group_states.get_or_insert_default().age_ms = Some(0);
            world.report.healthy_lags =
                vec![(7, Some(if kind == TransactionOpen { 180_000 } else { 900_000 }))];
            world.report.behind_transactions = [0].into();
        }
        SyncWithoutFilters => world.set(Link::OFFSET_SYNC_KEY, "true"),
        OffsetsOld => {
            world.set(Link::OFFSET_SYNC_KEY, "true");
            world.set(Link::CONSISTENCY_KEY, "ordered");
            world.set("consumer.offset.group.filters", settings::filters::EVERY_GROUP);
            world.observed.group_states.get_or_insert_default().age_ms = Some(90_000);
        }
        // An application needs a second topic for its state.
        PossibleApplicationState => *world = World::new(others.len() + 1),
        Stopped => world.fail_over(&[]),
        StepRefused | StepPending => owe_acls(world, kind),
        SchemaSyncOff => add_registries(world),
        SchemaSyncFailed
        | SchemaSyncAffectsStop
        | NewestSchemasNotAwaited
        | SchemaConflict
        | SchemaDiffers
        | SchemaMinorConflict
        | SchemaReleaseFailed => sync_schemas(world, kind),
        // The sound link syncs no offsets, which becomes a kept value here. Its stop adds the remarks.
        SyncOff => world.link.defaulted = Some(Default::default()),
        StopRemark | StopNote => {}
    }
}

pub fn add_link(world: &mut World, link: Link) {
    let link = Link { id: LinkId("other".into()), name: "other".into(), ..link };
    world.catalog.links.insert(link.id.clone(), Arc::new(link));
}

fn record_on_mirrors(world: &mut World, kind: ProblemKind) {
    let risk = codes::problems::row(kind).risk.unwrap();
    let changes: Vec<_> = world
        .link
        .mirrors
        .values()
        .map(|mirror| RiskChange::of_mirror(mirror, risk, Some(ObservedRisk::new("why"))))
        .collect();
    world.link.record_risks(changes, 1);
}

fn record_on_link(world: &mut World, kind: ProblemKind, observed: ObservedRisk) {
    let risk = codes::problems::row(kind).risk.unwrap();
    world.link.record_risks([RiskChange::of_link(risk, Some(observed))], 1);
}

fn fail(world: &mut World, error: MirrorError) {
    world.each_mirror(|mirror| {
        mirror.partitions[0].failure = Some(Failure { error, offset: 10, message: "why".into(), at_ms: 1 })
    });
}

fn owe_acls(world: &mut World, kind: ProblemKind) {
    world.fail_over(&[]);
    let acls = if kind == StepRefused {
        Owed::refused(Default::default(), "why")
    } else {
        Owed::pending(Default::default())
    };
    let steps = Unfinished { acls: Some(acls), ..Default::default() };
    let stop = UnfinishedStop { topic_id: TopicId::NONE, has_stopped: true, revision: 1, steps };
    let topics: BTreeMap<_, _> = world.link.mirrors.keys().map(|name| (name, &stop)).collect();
    let stops = json!({"topics": topics, "bytes": 0, "last_revision": 1});
    world.catalog.unfinished.insert(world.link.id.clone(), serde_json::from_value(stops).unwrap());
}

fn add_registries(world: &mut World) {
    world.set("schema.registry.url", "http://127.0.0.1:1");
    let configs = [("schema.registry.url".to_owned(), "http://127.0.0.1:2".to_owned())].into();
    let west = Cluster { name: "west".into(), cluster_id: "west".into(), configs };
    world.catalog.clusters.insert("west".into(), west.into());
}

fn sync_schemas(world: &mut World, kind: ProblemKind) {
    world.set(schemas::SYNC_ENABLE_KEY, "true");
    let conflict = match kind {
        SchemaConflict => Some(ConflictKind::IdTaken),
        SchemaDiffers => Some(ConflictKind::Altered),
        SchemaMinorConflict => Some(ConflictKind::Setting),
        _ => None,
    };
    let of_subject = |name: &Arc<str>| {
        Some(schemas::SchemaConflict {
            kind: conflict?,
            subject: name.to_string(),
            version: None,
            id: None,
            detail: "why".into(),
        })
    };
    let conflicts: Vec<_> = world.link.mirrors.keys().filter_map(of_subject).collect();
    let sync = &mut world.link.schemas;
    sync.phase = SchemaPhase::Importing;
    sync.report =
        Some(SchemaReport { conflict_count: conflicts.len() as u64, conflicts, ..Default::default() });
    sync.report_ms = 2;
    sync.error = matches!(kind, SchemaSyncFailed | SchemaReleaseFailed).then(|| "why".into());
    if kind == SchemaReleaseFailed {
        sync.phase = SchemaPhase::Releasing { reserved_id: 9 };
        world.fail_over(&[]);
    } else if kind == SchemaSyncAffectsStop {
        add_link(world, World::new(1).link);
    }
}
