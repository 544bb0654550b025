//! The persistent map behaves like the standard one, and one change costs work for one change.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use catalog::persistent::Change;
use catalog::*;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::{apply, founded, key, new_link, new_mirror};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_bytes_and_the_changes_are_those_of_a_standard_map(
        rounds in vec(vec((0..600_u16, proptest::option::weighted(0.7, 0..3_u8)), 0..150), 1..12),
    ) {
        let mut map = PersistentMap::new();
        let mut model = BTreeMap::new();
        for round in rounds {
            let old_map = map.clone();
            let old_model = model.clone();
            for (key, value) in round {
                match value {
                    Some(value) => assert_eq!(map.insert(key, value), model.insert(key, value)),
                    None => assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            assert!(old_map.iter().eq(&old_model));
            assert_eq!(codec::encode(&map), codec::encode(&model));
            let decoded: PersistentMap<u16, u8> = codec::decode(&codec::encode(&model)).unwrap();
            let keys = BTreeSet::from_iter(model.keys().chain(old_model.keys()));
            let all = keys.into_iter().map(|key| Change { key, before: old_model.get(key), after: model.get(key) });
            let expected = Vec::from_iter(all.filter(|change| change.before != change.after));
            assert_eq!(Vec::from_iter(map.changes_since(&old_map)), expected);
            assert_eq!(Vec::from_iter(decoded.changes_since(&old_map)), expected);
            let set = PersistentSet::from_iter(model.keys().copied());
            let set_bytes = codec::encode(&BTreeSet::from_iter(model.keys().copied()));
            assert_eq!(codec::encode(&set), set_bytes);
            assert_eq!(codec::decode::<PersistentSet<u16>>(&set_bytes).unwrap(), set);
            let mut rest = map.iter();
            rest.nth(40);
            assert!(rest.clone().eq(model.iter().skip(41)));
        }
    }
}

#[derive(Clone, Eq)]
struct Counted<'a>(&'a Cell<usize>);

impl PartialEq for Counted<'_> {
    fn eq(&self, _: &Self) -> bool {
        self.0.set(self.0.get() + 1);
        true
    }
}

#[test]
fn a_comparison_skips_the_shared_entries() {
    let comparisons = Cell::new(0);
    let mut map = PersistentMap::from_iter((0..20_000).map(|key| (2 * key, Counted(&comparisons))));
    for key in (0..41_000).step_by(37) {
        let before = map.clone();
        if map.remove(&key).is_none() {
            map.insert(key, Counted(&comparisons));
        }
        assert_eq!(Vec::from_iter(map.changes_since(&before).map(|change| *change.key)), [key]);
        let count = comparisons.take();
        assert!(count < 1_000, "{count} comparisons found the key {key}");
    }
}

/// Returns the allocations of setting up, stopping and deleting one mirror while a reader holds the catalog.
fn allocations_among(mirrors: usize) -> Vec<u64> {
    let mut catalog = founded(fleet::LEVEL, &["east", "west"]);
    apply(&mut catalog, Action::CreateLink(new_link())).expect("the link is new");
    for number in 0..mirrors {
        apply(&mut catalog, Action::CreateMirror(new_mirror(&format!("t{number}"), 1)))
            .expect("the mirror is new");
    }
    let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    let actions = [
        Action::CreateMirror(new_mirror("t1a", 1)),
        Action::MirrorReady { mirror: key("t1a"), destination_topic_id: TopicId([2; 16]), producer },
        Action::FailOverMirror { mirror: key("t1a") },
        Action::DeleteMirror { mirror: key("t100") },
    ];
    Vec::from_iter(actions.map(|action| {
        let measured = allocation_counter::measure(|| {
            let before = catalog.clone();
            assert_eq!(apply(&mut catalog, action), Ok(Outcome::Done));
            let link = new_link().id;
            assert_eq!(catalog.links[&link].mirrors.changes_since(&before.links[&link].mirrors).count(), 1);
        });
        measured.count_total
    }))
}

#[test]
fn one_changed_mirror_allocates_about_as_often_among_20_000_as_among_200() {
    let few = allocations_among(200);
    let many = allocations_among(20_000);
    println!("allocations among 200: {few:?}, among 20,000: {many:?}");
    assert!(few.iter().zip(&many).all(|(few, many)| *many <= 2 * few));
}
