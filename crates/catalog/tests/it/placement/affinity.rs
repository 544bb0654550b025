//! The partitions of one source broker stay together, so fetch sessions do not grow with the nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::{Action, NodeState, placement};

use super::fleet_model::{FleetModel, mirror};

const BROKERS: usize = 12;
const PAIRS: usize = BROKERS * BROKERS;
const PARTITIONS: usize = 4;
const TOPICS: usize = 720;

/// Like Kafka, each cluster gives a topic's partitions to consecutive brokers.
fn add_topic(world: &mut FleetModel, number: usize, first_broker: usize) {
    world.topic(&number.to_string(), PARTITIONS as u32);
    set_leaders(world, number, first_broker);
}

fn set_leaders(world: &mut FleetModel, number: usize, first_broker: usize) {
    let leaders = (0..PARTITIONS).map(|index| Some(((first_broker + index) % BROKERS) as i32));
    world
        .situation
        .leaders
        .entry(mirror("").link)
        .or_default()
        .insert(number.to_string().into(), leaders.collect());
}

fn with_topics(nodes: u64) -> FleetModel {
    let mut world = FleetModel::with_nodes(nodes);
    (0..TOPICS).for_each(|number| add_topic(&mut world, number, number));
    world
}

fn scattered(number: usize) -> usize {
    ((number as u64 + 1).pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize
}

fn sessions(world: &FleetModel) -> usize {
    let sessions = world.owners().into_iter().map(|(key, node)| {
        let number: usize = key.mirror.topic.parse().expect("a number");
        let source = world.situation.leaders[&key.mirror.link][&key.mirror.topic][key.partition as usize];
        (node, source, (number / BROKERS + key.partition as usize) % BROKERS)
    });
    BTreeSet::from_iter(sessions).len()
}

#[test]
fn three_and_six_nodes_have_one_session_for_each_pair_of_brokers() {
    for nodes in [3, 6] {
        let mut world = with_topics(nodes);
        world.settle();
        assert_eq!(sessions(&world), PAIRS);
        assert_eq!(world.changes.len(), TOPICS * PARTITIONS, "no partition moves after its first assignment");
    }
}

#[test]
fn a_fleet_that_grows_or_restarts_its_nodes_keeps_its_sessions() {
    let mut world = with_topics(3);
    world.settle();
    (4..=6).for_each(|node| world.join(node));
    world.settle();
    assert_eq!(world.counts(), [TOPICS * PARTITIONS / 6; 6]);
    assert_eq!(sessions(&world), PAIRS);
    for node in 1..=6 {
        for state in [NodeState::Draining, NodeState::Active] {
            world.set_node_state(node, state);
            world.settle();
        }
    }
    println!("{} sessions after six drains", sessions(&world));
    assert!(sessions(&world) <= PAIRS + 5 * BROKERS);
}

#[test]
fn balance_splits_few_brokers_if_they_differ_in_size() {
    for nodes in [3, 6] {
        let [blind, together, one_by_one] =
            [(false, TOPICS), (true, TOPICS), (true, 6)].map(|(knows_leaders, wave)| {
                let mut world = FleetModel::with_nodes(nodes);
                for number in 0..TOPICS {
                    add_topic(&mut world, number, scattered(number));
                    if (number + 1) % wave == 0 {
                        let mut input = world.situation.clone();
                        input.leaders.retain(|_, _| knows_leaders);
                        world.propose(placement::plan(&world.catalog, &input));
                        world.advance(Duration::from_secs(5));
                        assert!(world.plan().is_empty(), "the counts are balanced");
                    }
                }
                sessions(&world)
            });
        println!(
            "{nodes} nodes: {blind} sessions without leaders, {together} with, and {one_by_one} in small waves"
        );
        assert!(together <= PAIRS + nodes as usize * BROKERS);
        assert!(one_by_one < blind * 3 / 4);
    }
}

#[test]
fn a_change_of_leaders_moves_nothing() {
    let mut world = with_topics(3);
    world.settle();
    (0..TOPICS).for_each(|number| set_leaders(&mut world, number, scattered(number)));
    assert!(world.plan().is_empty());
}

#[test]
fn only_changes_of_owners_partitions_and_nodes_need_a_plan() {
    let mut world = FleetModel::with_nodes(2);
    let mut needs_plan = |change: &dyn Fn(&mut FleetModel)| {
        let before = world.catalog.clone();
        change(&mut world);
        assert_ne!(before, world.catalog);
        placement::is_affected(&before, &world.catalog)
    };
    assert!(needs_plan(&|world| world.topic("t", 1)));
    assert!(needs_plan(&|world| world.put("t", 0, 1)));
    let producer = catalog::ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    let ready = Action::MirrorReady {
        mirror: mirror("t"),
        destination_topic_id: catalog::TopicId([2; 16]),
        producer,
    };
    assert!(!needs_plan(&|world| world.apply_ok(ready.clone())));
    assert!(
        needs_plan(&|world| world.apply_ok(Action::AddPartitions { mirror: mirror("t"), partitions: 2 }))
    );
    assert!(needs_plan(&|world| world.set_node_state(1, NodeState::Draining)));
}
