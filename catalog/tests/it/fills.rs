//! Markers are written under identities that nobody has used, whoever owns a partition and whatever becomes of a command.

use std::collections::BTreeMap;

use catalog::command::{LongLag, Move};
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
    mirror.first_assignment().expect("an owner").epoch
}

fn fill(catalog: &Catalog) -> Option<Fill> {
    catalog.mirror(&key("orders")).expect("the mirror").partitions[0].fill.clone()
}

fn take(catalog: &mut Catalog, producer_id: i64, producer_epoch: i16) -> Result<Outcome, Refusal> {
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
    assert!(matches!(take(&mut catalog, 40, 0), Err(Refusal::Stale(_))), "taken");
    assert_eq!(
        fill(&catalog).and_then(|f| f.next()),
        Some(FillIdentity { producer_id: 40, producer_epoch: 1 })
    );
    assert_eq!(take(&mut catalog, 40, 3), Ok(Outcome::Done));
    assert!(matches!(take(&mut catalog, 40, 2), Err(Refusal::Stale(_))), "another took a newer one");
    assert!(
        matches!(take(&mut catalog, 41, 0), Err(Refusal::Stale(_))),
        "another id while this one has epochs"
    );
    assert!(matches!(take(&mut catalog, 40, -1), Err(Refusal::Stale(_))));
}

#[test]
fn an_owner_that_is_none_any_more_gets_no_identity() {
    let mut catalog = with_owner();
    let action = |assignment_epoch, partition| Action::BeginFill {
        mirror: key("orders"),
        partition,
        assignment_epoch,
        identity: FillIdentity { producer_id: 40, producer_epoch: 0 },
    };
    let epoch = assignment_epoch(&catalog);
    assert!(matches!(apply(&mut catalog, action(epoch + 1, 0)), Err(Refusal::Stale(_))));
    assert!(matches!(apply(&mut catalog, action(epoch, 1)), Err(Refusal::Stale(_))), "no such partition");
    assert_eq!(apply(&mut catalog, action(epoch, 0)), Ok(Outcome::Done));
}

#[test]
fn an_id_without_epochs_gives_way_to_another_and_is_remembered() {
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
    let missed = |offset| MissedDeletions { offset, behind_ms: 7, kept_ms: 5, at_ms: 1 };
    let tell = |assignment_epoch, offset| Action::MissDeletions {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch,
        missed: missed(offset),
    };
    let epoch = assignment_epoch(&catalog);
    assert!(matches!(apply(&mut catalog, tell(epoch + 1, 3)), Err(Refusal::Stale(_))));
    assert_eq!(apply(&mut catalog, tell(epoch, 4)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, tell(epoch, 9)), Ok(Outcome::Unchanged));
    assert_eq!(catalog.mirror(&key("orders")).expect("the mirror").partitions[0].missed, Some(missed(4)));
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
    assert!(matches!(apply(&mut catalog, record(deleted)), Err(Refusal::Stale(_))));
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
fn what_a_source_has_for_held_configs_is_known_as_its_owner_saw_it_last() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let has = |codec: &str| BTreeMap::from([("compression.type".to_owned(), codec.to_owned())]);
    let tell = |assignment_epoch, codec| Action::RecordHeld {
        mirror: key("orders"),
        assignment_epoch,
        at_source: has(codec),
    };
    assert!(matches!(apply(&mut catalog, tell(epoch + 1, "lz4")), Err(Refusal::Stale(_))));
    assert_eq!(apply(&mut catalog, tell(epoch, "lz4")), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, tell(epoch, "lz4")), Ok(Outcome::Unchanged));
    assert_eq!(apply(&mut catalog, tell(epoch, "zstd")), Ok(Outcome::Done));
    assert_eq!(catalog.mirror(&key("orders")).expect("the mirror").held_at_source, has("zstd"));
}

#[test]
fn since_when_a_mirror_is_behind_is_known_as_its_owner_says_and_by_the_next_one() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let tell = |node, assignment_epoch, at_ms| {
        let key = PartitionKey { mirror: key("orders"), partition: 0 };
        let steps = [SourceStep { end: 70, at_ms }].into();
        Action::RecordLags { node, lags: vec![LongLag { key, assignment_epoch, steps }] }
    };
    let owner = catalog.owner(&PartitionKey { mirror: key("orders"), partition: 0 }).expect("an owner");
    for of_another in [tell(NodeId(99), epoch, 1), tell(owner, epoch + 1, 1)] {
        assert_eq!(apply(&mut catalog, of_another), Ok(Outcome::Unchanged));
    }
    assert_eq!(apply(&mut catalog, tell(owner, epoch, 5)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, tell(owner, epoch, 5)), Ok(Outcome::Unchanged));
    let known = catalog.mirror(&key("orders")).expect("the mirror").partitions[0].behind.clone();
    assert_eq!(known.as_deref(), Some(&[SourceStep { end: 70, at_ms: 5 }][..]));
}

#[test]
fn offsets_that_were_lost_are_counted_once_whoever_tells() {
    let mut catalog = with_owner();
    let epoch = assignment_epoch(&catalog);
    let tell = |assignment_epoch, offsets| Action::LoseOffsets {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch,
        offsets,
    };
    assert!(matches!(apply(&mut catalog, tell(epoch + 1, 3..5)), Err(Refusal::Stale(_))));
    assert_eq!(apply(&mut catalog, tell(epoch, 3..5)), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, tell(epoch, 3..5)), Ok(Outcome::Unchanged));
    assert_eq!(apply(&mut catalog, tell(epoch, 4..9)), Ok(Outcome::Done));
    let lost = catalog.mirror(&key("orders")).expect("the mirror").partitions[0].lost.expect("told");
    assert_eq!((lost.count, lost.last), (6, 8));
}

/// Found by reading: only the first partition of a topic that failed was known to differ once its mirror was resumed.
#[test]
fn where_a_partition_differs_stays_known_until_it_is_mended() {
    let mut catalog = with_owner();
    let parted = |catalog: &Catalog| catalog.mirror(&key("orders")).expect("the mirror").partitions[0].parted;
    let fail = |catalog: &Catalog, error| Action::FailPartition {
        mirror: key("orders"),
        partition: 0,
        assignment_epoch: assignment_epoch(catalog),
        failure: Failure { error, offset: 7, message: "why".into(), at_ms: 1 },
    };
    let resume = || Action::ResumeMirror { mirror: key("orders") };
    let other = fail(&catalog, MirrorError::RetentionGap);
    assert_eq!(apply(&mut catalog, other), Ok(Outcome::Done));
    assert_eq!((apply(&mut catalog, resume()), parted(&catalog)), (Ok(Outcome::Done), None));
    let differs = fail(&catalog, MirrorError::UnexpectedTruncation);
    assert_eq!(apply(&mut catalog, differs), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, resume()), Ok(Outcome::Done));
    assert_eq!(parted(&catalog), Some(Parted { error: MirrorError::UnexpectedTruncation, offset: 7 }));
    let mend =
        |assignment_epoch| Action::MendPartition { mirror: key("orders"), partition: 0, assignment_epoch };
    let epoch = assignment_epoch(&catalog);
    assert!(matches!(apply(&mut catalog, mend(epoch - 1)), Err(Refusal::Stale(_))), "by who owned it before");
    let again = fail(&catalog, MirrorError::DestinationLogDiverged);
    assert_eq!(apply(&mut catalog, again), Ok(Outcome::Done));
    assert_eq!(apply(&mut catalog, mend(epoch)), Ok(Outcome::Unchanged), "told late, of the failure before");
    assert_eq!(apply(&mut catalog, resume()), Ok(Outcome::Done));
    let mended = mend(assignment_epoch(&catalog));
    assert_eq!((apply(&mut catalog, mended), parted(&catalog)), (Ok(Outcome::Done), None));
}

/// Found by simulation (seed 6074): its stop had fenced none, and the markers would have come behind it.
#[test]
fn behind_its_fence_a_mirror_gets_no_identity() {
    let mut catalog = with_owner();
    let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    let (mirror, destination_topic_id) = (key("orders"), TopicId::NONE);
    for action in [
        Action::MirrorReady { mirror: mirror.clone(), destination_topic_id, producer },
        Action::FailOverMirror { mirror },
    ] {
        assert_eq!(apply(&mut catalog, action), Ok(Outcome::Done));
    }
    assert!(matches!(take(&mut catalog, 40, 0), Err(Refusal::Stale(_))));
}
