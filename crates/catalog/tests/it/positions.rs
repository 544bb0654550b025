//! Tests of the catalog's record of the group offsets that count as committed by Lockstep.

use catalog::command::Move;
use catalog::positions::{Fingerprint, POSITIONS_MAX, PositionUpdate, UPDATES_MAX};
use catalog::*;

use crate::support::{NODE, apply, founded, key, new_link, new_mirror};

const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 5, producer_epoch: 0 };

/// Returns a catalog with a running mirror, and the mirror's assignment epoch.
pub fn running() -> (Catalog, u64) {
    let mut catalog = founded(fleet::LEVEL, &["east", "west"]);
    let moves = vec![Move { mirror: key("orders"), partition: 0, node: NODE, expected_epoch: None }];
    for action in [
        Action::CreateLink(new_link()),
        Action::CreateMirror(new_mirror("orders", 1)),
        Action::MirrorReady {
            mirror: key("orders"),
            destination_topic_id: TopicId([2; 16]),
            producer: PRODUCER,
        },
        Action::Assign { moves },
    ] {
        assert_eq!(apply(&mut catalog, action), Ok(Outcome::Done));
    }
    let epoch = catalog
        .mirror(&key("orders"))
        .and_then(|mirror| mirror.manager_assignment())
        .expect("an owner")
        .epoch;
    (catalog, epoch)
}

fn update(group: &str, offset: i64, assignment_epoch: Option<u64>) -> PositionUpdate {
    let (topic, group, fingerprint) = ("orders".into(), group.into(), Fingerprint::new(offset, "m"));
    PositionUpdate { topic, producer: PRODUCER, assignment_epoch, group, partition: 0, fingerprint }
}

fn save(updates: Vec<PositionUpdate>) -> Action {
    Action::SavePositions { link: new_link().id, updates }
}

fn saved(catalog: &Catalog, group: &str) -> Option<i64> {
    catalog.saved_position(&key("orders"), group, 0).map(|saved| saved.fingerprint.offset)
}

#[test]
fn only_the_owner_and_an_operator_save_positions_and_snapshots_keep_them() {
    let (mut catalog, epoch) = running();
    assert_eq!(apply(&mut catalog, save(vec![update("app", 40, Some(epoch))])), Ok(Outcome::Done));
    let producer = ProducerIdentity { producer_id: 6, ..PRODUCER };
    let stale =
        vec![update("app", 50, Some(epoch + 1)), PositionUpdate { producer, ..update("app", 50, None) }];
    assert_eq!(apply(&mut catalog, save(stale)), Ok(Outcome::Unchanged));
    assert_eq!(saved(&catalog, "app"), Some(40));
    assert_eq!(apply(&mut catalog, save(vec![update("app", 60, None)])), Ok(Outcome::Done));
    assert_eq!(saved(&catalog, "app"), Some(60));
    assert_eq!(codec::decode_catalog(&codec::encode_catalog(&catalog)).expect("readable"), catalog);
}

#[test]
fn commands_and_the_catalog_are_bounded() {
    let (mut catalog, _) = running();
    for updates in [vec![update("app", 1, None); UPDATES_MAX + 1], vec![update(&"g".repeat(2_000), 1, None)]]
    {
        assert!(matches!(apply(&mut catalog, save(updates)), Err(CommandError::Invalid { .. })));
    }
    let mut mixed = catalog.clone();
    mixed.nodes.values_mut().for_each(|node| node.level = 19);
    assert_eq!(
        kept_groups(&mut mixed, 51),
        Vec::from_iter(6..51),
        "a released node drops the same positions"
    );
    let commands = POSITIONS_MAX / UPDATES_MAX + 1;
    assert_eq!(
        kept_groups(&mut catalog, commands),
        Vec::from_iter(26..commands),
        "the newest nine tenths stay"
    );
}

#[test]
fn long_group_ids_get_the_lower_limit() {
    let (mut catalog, _) = running();
    let group = |number: usize| format!("{number:01000}");
    for command in 0..51 {
        let updates = (0..UPDATES_MAX).map(|index| update(&group(command * UPDATES_MAX + index), 1, None));
        catalog.apply(Command { at_ms: command as i64, action: save(updates.collect()) }).expect("accepted");
    }
    assert_eq!(saved(&catalog, &group(0)), None);
    assert_eq!(saved(&catalog, &group(6_000)), Some(1));
}

#[test]
fn three_groups_in_each_of_39_000_partitions_keep_their_positions() {
    let (mut catalog, _) = running();
    assert_eq!(kept_groups(&mut catalog, 3 * 39).len(), 3 * 39);
}

/// Saves a full command for each group, and returns the groups whose positions stay.
fn kept_groups(catalog: &mut Catalog, groups: usize) -> Vec<usize> {
    for number in 0..groups {
        let group = number.to_string();
        let updates =
            (0..UPDATES_MAX as i32).map(|partition| PositionUpdate { partition, ..update(&group, 1, None) });
        catalog.apply(Command { at_ms: number as i64, action: save(updates.collect()) }).expect("accepted");
    }
    (0..groups).filter(|number| saved(catalog, &number.to_string()).is_some()).collect()
}
