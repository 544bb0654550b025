//! Tests of the per-partition state for gaps, losses and divergence. Gap markers always get an unused
//! producer identity, regardless of owner changes and repeated commands.

use std::collections::BTreeMap;

use catalog::command::{LagSamples, Move};
use catalog::fill::FILL_EPOCHS_MAX;
use catalog::*;

use crate::support::{NODE, apply, founded, key, new_link, new_mirror};

fn with_owner() -> Catalog {
    let mut catalog = founded(fleet::LEVEL, &["east", "west"]);
    let moves = vec![Move { mirror: key("orders"), partition: 0, node: NODE, expected_epoch: None }];
    for action in [
        Action::CreateLink(new_link()),
        Action::CreateMirror(new_mirror("orders", 1)),
        Action::Assign { moves },
    ] {
        assert_eq!(apply(&mut catalog, action), Ok(Outcome::Done));
    }
    catalog
}

fn assignment_epoch(catalog: &Catalog) -> u64 {
    let mirror = catalog.mirror(&key("orders")).expect("the mirror");
    mirror.manager_assignment().expect("an owner").epoch
}

fn fill(catalog: &Catalog) -> Option<Fill> {
    catalog.mirror(&key("orders")).expect("the mirror").partitions[0].fill.clone()
}

fn take(catalog: &mut Catalog, producer_id: i64, producer_epoch: i16) -> Result<Outcome, CommandError> {
    let action = Action::BeginFill {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch: assignment_epoch(catalog),
        identity: FillIdentity { producer_id, producer_epoch },
    };
    apply(catalog, action)
}

#[test]
fn an_identity_is_taken_once_and_epochs_only_rise() {
    let mut catalog = with_owner();
    assert_eq!(fill(&catalog), None);
    assert_eq!(take(&mut catalog, 40, 0), Ok(Outcome::Done));
    assert!(matches!(take(&mut catalog, 40, 0), Err(CommandError::Stale(_))), "taken");
    assert_eq!(
        fill(&catalog).and_then(|f| f.next()),
        Some(FillIdentity { producer_id: 40, producer_epoch: 1 })
    );
    assert_eq!(take(&mut catalog, 40, 3), Ok(Outcome::Done));
    assert!(matches!(take(&mut catalog, 40, 2), Err(CommandError::Stale(_))), "another took a newer one");
    assert!(
        matches!(take(&mut catalog, 41, 0), Err(CommandError::Stale(_))),
        "another id while this one has epochs"
    );
    assert!(matches!(take(&mut catalog, 40, -1), Err(CommandError::Stale(_))));
}

#[test]
fn former_owner_gets_no_identity() {
    let mut catalog = with_owner();
    let action = |assignment_epoch, partition| Action::BeginFill {
        mirror: key("orders"),
        partition,
        assignment_epoch,
        identity: FillIdentity { producer_id: 40, producer_epoch: 0 },
    };
    let epoch = assignment_epoch(&catalog);
    assert!(matches!(apply(&mut catalog, action(epoch + 1, 0)), Err(CommandError::Stale(_))));
    assert!(
        matches!(apply(&mut catalog, action(epoch, 1)), Err(CommandError::Stale(_))),
        "no such partition"
    );
    assert_eq!(apply(&mut catalog, action(epoch, 0)), Ok(Outcome::Done));
}

#[test]
fn producer_id_with_exhausted_epochs_is_replaced_and_recorded() {
    let mut catalog = with_owner();
    assert_eq!(take(&mut catalog, 40, FILL_EPOCHS_MAX - 1), Ok(Outcome::Done));
    assert_eq!(fill(&catalog).expect("begun").next(), None);
    assert!(take(&mut catalog, 40, FILL_EPOCHS_MAX).is_err(), "kept back");
    assert!(take(&mut catalog, 40, 0).is_err(), "used before");
    assert_eq!(take(&mut catalog, 41, 0), Ok(Outcome::Done));
    let fill = fill(&catalog).expect("begun");
    assert!(fill.has_used(40) && fill.has_used(41) && !fill.has_used(42));
}

#[test]
fn the_first_gap_that_may_have_held_deletions_stays_known_whoever_owns_the_partition() {
    let mut catalog = with_owner();
    let missed = |offset| MissedDeletions { offset, behind_ms: 7, delete_retention_ms: 5, at_ms: 1 };
    let report = |assignment_epoch, offset| Action::RecordMissedDeletions {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch,
        missed: missed(offset),
    };
    let epoch = assignment_epoch(&catalog);
    assert!(matches!(apply(&mut catalog, report(epoch + 1, 3)), Err(CommandError::Stale(_))));
    assert_eq!(apply(&mut catalog, report(epoch, 4)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, report(epoch, 9)), Ok(Outcome::Unchanged));
    assert_eq!(
        catalog.mirror(&key("orders")).expect("the mirror").partitions[0].missed_deletions,
        Some(missed(4))
    );
}

#[test]
fn records_without_a_key_are_counted_once() {
    let mut catalog = with_owner();
    let assignment_epoch = assignment_epoch(&catalog);
    let skip = |count, offsets| Action::SkipKeylessRecords {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch,
        count,
        offsets,
    };
    assert_eq!(apply(&mut catalog, skip(2, 0..5)), Ok(Outcome::Done));
    assert_eq!(
        apply(&mut catalog, skip(3, 0..8)),
        Ok(Outcome::Unchanged),
        "a second scan of the same offsets"
    );
    assert_eq!(apply(&mut catalog, skip(1, 5..8)), Ok(Outcome::Done));
    let counted = catalog.mirror(&key("orders")).expect("the mirror").partitions[0].keyless;
    assert_eq!(counted, Some(KeylessRecords { count: 3, last: 7 }));
}

#[test]
fn an_early_deletion_is_stored_for_the_same_mirror_until_it_is_cleared() {
    let mut catalog = with_owner();
    let producer = ProducerIdentity { producer_id: 7, producer_epoch: 0 };
    let deleted = Some(EarlyDeletion { from: 3, to: 7 });
    let record = |deleted| Action::RecordEarlyDeletions {
        mirror: key("orders"),
        producer,
        partitions: vec![(0, deleted), (9, deleted)],
    };
    let stored =
        |catalog: &Catalog| catalog.mirror(&key("orders")).expect("the mirror").partitions[0].deleted_early;
    assert!(matches!(apply(&mut catalog, record(deleted)), Err(CommandError::Stale(_))));
    let ready =
        Action::MirrorReady { mirror: key("orders"), destination_topic_id: TopicId([2; 16]), producer };
    assert_eq!(apply(&mut catalog, ready), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, record(deleted)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, record(deleted)), Ok(Outcome::Unchanged));
    assert_eq!(stored(&codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable")), deleted);
    assert_eq!(apply(&mut catalog, record(None)), Ok(Outcome::Done));
    assert_eq!(stored(&catalog), None);
}

#[test]
fn source_values_of_held_configs_follow_the_owners_last_report() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let has = |codec: &str| BTreeMap::from([("compression.type".to_owned(), codec.to_owned())]);
    let report = |assignment_epoch, codec| Action::RecordOverriddenConfigs {
        mirror: key("orders"),
        assignment_epoch,
        at_source: has(codec),
    };
    assert!(matches!(apply(&mut catalog, report(epoch + 1, "lz4")), Err(CommandError::Stale(_))));
    assert_eq!(apply(&mut catalog, report(epoch, "lz4")), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, report(epoch, "lz4")), Ok(Outcome::Unchanged));
    assert_eq!(apply(&mut catalog, report(epoch, "zstd")), Ok(Outcome::Done));
    assert_eq!(catalog.mirror(&key("orders")).expect("the mirror").overridden_source_configs, has("zstd"));
}

#[test]
fn lag_start_time_follows_the_owner_and_survives_an_owner_change() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let report = |node, assignment_epoch, at_ms| {
        let key = PartitionKey { mirror: key("orders"), partition: 0 };
        let steps = [WatermarkSample { end: 70, at_ms }].into();
        Action::RecordLags { node, lags: vec![LagSamples { key, assignment_epoch, samples: steps }] }
    };
    let owner = catalog.owner(&PartitionKey { mirror: key("orders"), partition: 0 }).expect("an owner");
    for of_another in [report(NodeId(99), epoch, 1), report(owner, epoch + 1, 1)] {
        assert_eq!(apply(&mut catalog, of_another), Ok(Outcome::Unchanged));
    }
    assert_eq!(apply(&mut catalog, report(owner, epoch, 5)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, report(owner, epoch, 5)), Ok(Outcome::Unchanged));
    let known = catalog.mirror(&key("orders")).expect("the mirror").partitions[0].lag_history.clone();
    assert_eq!(known.as_deref(), Some(&[WatermarkSample { end: 70, at_ms: 5 }][..]));
}

#[test]
fn lost_offsets_are_counted_once_across_reporters() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let report = |assignment_epoch, offsets| Action::RecordLostOffsets {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch,
        offsets,
    };
    assert!(matches!(apply(&mut catalog, report(epoch + 1, 3..5)), Err(CommandError::Stale(_))));
    assert_eq!(apply(&mut catalog, report(epoch, 3..5)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, report(epoch, 3..5)), Ok(Outcome::Unchanged));
    assert_eq!(apply(&mut catalog, report(epoch, 4..9)), Ok(Outcome::Done));
    let lost = catalog.mirror(&key("orders")).expect("the mirror").partitions[0].lost.expect("told");
    assert_eq!((lost.count, lost.last), (6, 8));
}

/// The divergence of every partition must survive a resume, not only that of the first partition that failed.
#[test]
fn divergence_is_kept_until_it_is_cleared() {
    let mut catalog = with_owner();
    let divergence =
        |catalog: &Catalog| catalog.mirror(&key("orders")).expect("the mirror").partitions[0].divergence;
    let fail = |catalog: &Catalog, error| Action::FailPartition {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch: assignment_epoch(catalog),
        failure: Failure { error, offset: 7, message: "why".into(), at_ms: 1 },
    };
    let resume = || Action::ResumeMirror { mirror: key("orders") };
    let other = fail(&catalog, MirrorError::RetentionGap);
    assert_eq!(apply(&mut catalog, other), Ok(Outcome::Done));
    assert_eq!((apply(&mut catalog, resume()), divergence(&catalog)), (Ok(Outcome::Done), None));
    let differs = fail(&catalog, MirrorError::UnexpectedTruncation);
    assert_eq!(apply(&mut catalog, differs), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, resume()), Ok(Outcome::Done));
    assert_eq!(
        divergence(&catalog),
        Some(Divergence { error: MirrorError::UnexpectedTruncation, offset: 7 })
    );
    let clear =
        |assignment_epoch| Action::ClearDivergence { mirror: key("orders"), partition: 0, assignment_epoch };
    let epoch = assignment_epoch(&catalog);
    assert!(
        matches!(apply(&mut catalog, clear(epoch - 1)), Err(CommandError::Stale(_))),
        "by who owned it before"
    );
    let again = fail(&catalog, MirrorError::DestinationLogDiverged);
    assert_eq!(apply(&mut catalog, again), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, clear(epoch)), Ok(Outcome::Unchanged), "told late, of the failure before");
    assert_eq!(apply(&mut catalog, resume()), Ok(Outcome::Done));
    let cleared = clear(assignment_epoch(&catalog));
    assert_eq!((apply(&mut catalog, cleared), divergence(&catalog)), (Ok(Outcome::Done), None));
}

/// The stop has not fenced a filler identity that is taken later, so its markers could be written after the
/// fence.
#[test]
fn fenced_mirror_gets_no_filler_identity() {
    let mut catalog = with_owner();
    let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    let (mirror, destination_topic_id) = (key("orders"), TopicId::NONE);
    for action in [
        Action::MirrorReady { mirror: mirror.clone(), destination_topic_id, producer },
        Action::FailOverMirror { mirror },
    ] {
        assert_eq!(apply(&mut catalog, action), Ok(Outcome::Done));
    }
    assert!(matches!(take(&mut catalog, 40, 0), Err(CommandError::Stale(_))));
}
