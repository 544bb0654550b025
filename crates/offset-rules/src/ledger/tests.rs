use data_path::support::fixture::{self, HERE};

use super::*;
use crate::plan::Author::{Lockstep, Other, Unknown};
use crate::plan::LEGACY_MARK;

const GROUP: &str = "app";

/// A ledger with one position, and the catalog's record of that position.
struct World {
    ledger: Ledger,
    record: Option<SavedPosition>,
    now: Instant,
}

fn at() -> TopicPartition {
    TopicPartition { topic: "orders".into(), partition: 0 }
}

fn position(offset: i64) -> GroupOffset {
    GroupOffset::new(offset, "")
}

impl World {
    fn new() -> Self {
        let mut world = Self { ledger: Ledger::default(), record: None, now: Instant::now() };
        world.assign(1);
        world
    }

    fn assign(&mut self, epoch: u64) {
        let mut partition = fixture::owned_by(HERE, false);
        partition.assignment.as_mut().expect("owned").epoch = epoch;
        let link = fixture::link(&[("orders", vec![partition])]);
        self.ledger.open(&link.mirrors.values().cloned().collect::<Vec<_>>());
    }

    fn commit(&mut self, offset: i64, result: Option<CommitResult>) {
        self.ledger.on_send(GROUP, &at(), &position(offset), self.now);
        if let Some(reply) = result {
            self.ledger.on_response(GROUP, &at(), &position(offset), reply, self.now);
        }
    }

    fn observe(&mut self, found: &GroupOffset) -> Author {
        self.ledger.observe(GROUP, &at(), found, self.record, self.now)
    }

    fn author(&mut self, offset: i64) -> Author {
        self.observe(&position(offset))
    }

    fn write_record(&mut self, fingerprint: Fingerprint) {
        let saved_at_ms = self.record.map_or(0, |record| record.saved_at_ms + 1);
        self.record = Some(SavedPosition { fingerprint, saved_at_ms });
    }

    /// Returns the offset that was saved.
    fn save(&mut self) -> Option<i64> {
        let updates = self.ledger.updates(self.now);
        self.ledger.saved(&updates);
        let fingerprint = updates.first()?.fingerprint;
        self.write_record(fingerprint);
        Some(fingerprint.offset)
    }
}

#[tokio::test(start_paused = true)]
async fn a_position_is_locksteps_until_another_client_commits() {
    let mut world = World::new();
    assert_eq!(world.author(60), Unknown);
    world.commit(70, Some(CommitResult::Committed));
    assert_eq!([70, 70, 80, 70].map(|offset| world.author(offset)), [Lockstep, Lockstep, Other, Other]);
    for foreign in [GroupOffset::new(90, "theirs"), GroupOffset { has_leader_epoch: true, ..position(90) }] {
        world.commit(90, Some(CommitResult::Committed));
        assert_eq!(world.observe(&foreign), Other);
    }
    assert_eq!(world.observe(&GroupOffset::new(5, LEGACY_MARK)), Lockstep);
}

#[tokio::test(start_paused = true)]
async fn a_commit_without_a_response_is_recognised_and_a_refused_commit_is_not() {
    let mut world = World::new();
    world.commit(60, Some(CommitResult::Rejected));
    assert_eq!(world.author(60), Unknown, "a member has committed the same offset");
    world.commit(70, None);
    world.commit(70, Some(CommitResult::Rejected));
    world.commit(20, Some(CommitResult::Committed));
    assert_eq!([20, 70].map(|offset| world.author(offset)), [Lockstep; 2], "the first try arrived late");
    world.commit(80, None);
    world.now += 10 * IN_DOUBT_FOR;
    assert_eq!(world.author(80), Lockstep, "the first read after an outage");
    world.commit(90, None);
    world.now += IN_DOUBT_FOR;
    assert_eq!([80, 90].map(|offset| world.author(offset)), [Lockstep, Other]);
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_knows_only_positions_that_were_saved() {
    let mut world = World::new();
    world.commit(60, Some(CommitResult::Committed));
    assert_eq!(world.save(), None, "the position may still be moving");
    world.now += SAVE_AFTER;
    assert_eq!([world.save(), world.save()], [Some(60), None]);
    world.assign(2);
    assert_eq!([60, 60].map(|offset| world.author(offset)), [Lockstep; 2]);
    world.commit(70, Some(CommitResult::Committed));
    world.assign(3);
    assert_eq!(world.author(70), Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_reset_counts_once_and_the_rewind_replaces_its_record_at_once() {
    let mut world = World::new();
    for _ in 0..2 {
        world.write_record(fingerprint(&position(100)));
        assert_eq!(world.author(100), Lockstep);
        world.commit(30, Some(CommitResult::Committed));
        assert_eq!(
            [100, 100].map(|offset| world.author(offset)),
            [Other; 2],
            "a consumer read to the end again"
        );
    }
    world.commit(30, Some(CommitResult::Committed));
    assert!(world.ledger.has_urgent_update());
    assert_eq!(world.save(), Some(30));
    assert!(!world.ledger.has_urgent_update());
}

#[tokio::test(start_paused = true)]
async fn unused_entries_and_mirrors_of_other_nodes_are_dropped() {
    let mut world = World::new();
    world.commit(60, Some(CommitResult::Committed));
    world.ledger.prune(|_| true, world.now + UNUSED_FOR / 2);
    assert_eq!(world.ledger.mirrors["orders"].groups.len(), 1);
    world.ledger.prune(|_| true, world.now + UNUSED_FOR);
    assert!(world.ledger.mirrors["orders"].groups.is_empty());
    world.ledger.prune(|_| false, world.now);
    assert!(world.ledger.mirrors.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_position_that_changes_or_appears_under_this_owner_is_another_clients() {
    let mut world = World::new();
    assert_eq!([60, 60, 70].map(|offset| world.author(offset)), [Unknown, Unknown, Other]);
    world.assign(2);
    world.ledger.set_watched("orders");
    assert_eq!(world.author(70), Other);
}

#[tokio::test(start_paused = true)]
async fn only_a_commit_over_another_clients_is_a_forward_move() {
    let mut world = World::new();
    let moves = |world: &mut World| std::mem::take(world.ledger.moves("orders").expect("open"));
    assert_eq!(world.author(10), Unknown);
    world.commit(100, Some(CommitResult::Committed));
    assert_eq!(world.author(200), Other);
    world.commit(800, Some(CommitResult::Rejected));
    assert_eq!(moves(&mut world), ForwardMoves::default());
    let mut expected = ForwardMoves::default();
    expected.add(GROUP, 0, 200..800);
    for response in [Some(CommitResult::Committed), None] {
        assert_eq!(world.author(200), Other);
        world.commit(800, response);
        assert_eq!(world.author(800), Lockstep);
        assert_eq!(moves(&mut world), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_from_before_a_reversal_is_distinguished_from_a_later_one() {
    let mut world = World::new();
    world.ledger.mirrors.get_mut("orders").expect("open").has_history = true;
    let authors = [5, 5, 6].map(|at| world.observe(&GroupOffset { has_leader_epoch: true, ..position(at) }));
    assert_eq!(authors, [Author::BeforeMirror, Author::BeforeMirror, Other]);
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_knows_foreign_positions_and_those_that_were_synced_back() {
    let mut world = World::new();
    world.ledger.set_synced_back(GROUP, &at(), &position(70), world.now);
    world.now += SAVE_AFTER;
    world.save();
    world.assign(2);
    assert_eq!([70, 70, 80].map(|at| world.author(at)), [Author::SyncedBack, Author::SyncedBack, Other]);
    world.ledger.set_foreign(GROUP, &at(), world.now);
    world.now += SAVE_AFTER;
    assert_eq!(world.author(85), Other);
    world.save();
    world.assign(3);
    assert_eq!([90, 90].map(|at| world.author(at)), [Other; 2]);
    world.commit(95, Some(CommitResult::Committed));
    assert_eq!(world.save(), Some(95), "the record of another client is replaced at once");
}

#[test]
fn the_note_of_another_clients_commit_does_not_undo_its_reset() {
    let mut world = World::new();
    world.commit(10, Some(CommitResult::Committed));
    assert_eq!(world.author(50), Other);
    world.ledger.set_foreign(GROUP, &at(), world.now);
    world.write_record(fingerprint(&position(50)));
    world.now += SAVE_AFTER;
    let record = world.record;
    world.ledger.yield_to_resets(|_, _, _| record);
    world.save();
    assert_eq!(world.author(50), Lockstep);
}

#[test]
fn a_commit_after_a_carried_groups_arrival_is_not_taken_for_one_that_a_failover_has_missed() {
    let predates = |world: &mut World, has_arrived, offset| {
        world.ledger.predates_arrival((GROUP, has_arrived), &at(), &position(offset), world.record, world.now)
    };
    let world = &mut World::new();
    assert!(!predates(world, false, 10));
    assert!(predates(world, true, 20));
    assert!(predates(world, true, 20));
    assert!(!predates(world, true, 30));
    world.assign(2);
    world.record = Some(SavedPosition { fingerprint: Fingerprint::FOREIGN, saved_at_ms: 0 });
    assert!(!predates(world, true, 30));
}
