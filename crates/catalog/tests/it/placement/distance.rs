//! Tests of the placement of partitions with gaps on nodes at different distances.

use std::sync::Arc;
use std::time::Duration;

use catalog::placement::NodeLimit;
use catalog::{Fill, NodeId};

use super::fleet_model::{FleetModel, key, mirror};

/// Returns a fleet with 12 partitions, which are spread evenly. The first `with_gaps` have gaps.
fn fleet(distances_ms: &[u64], with_gaps: usize) -> FleetModel {
    let nodes = distances_ms.len() as u64;
    let mut world = FleetModel::with_nodes(nodes);
    world.topic("orders", 12);
    (0..12).for_each(|partition| world.put("orders", partition, 1 + u64::from(partition) % nodes));
    let link = Arc::make_mut(world.catalog.links.get_mut(&mirror("").link).expect("a link"));
    let topic = Arc::make_mut(link.mirrors.get_mut("orders").expect("a mirror"));
    for index in 0..with_gaps {
        topic.partitions[index].fill = Some(Fill { producer_id: 1, next_epoch: 1, earlier: Vec::new() });
    }
    let distances = (1..).zip(distances_ms).map(|(node, ms)| (NodeId(node), Duration::from_millis(*ms)));
    world.situation.distances.insert(mirror("").link, distances.collect());
    world
}

fn settled(world: &mut FleetModel) -> Vec<usize> {
    world.settle();
    world.counts()
}

#[test]
fn a_distant_node_exchanges_its_partitions_with_gaps_for_others() {
    let mut world = fleet(&[1, 1, 80], 6);
    assert_eq!(settled(&mut world), [4, 4, 4]);
    assert!((0..6).all(|partition| world.catalog.owner(&key("orders", partition)) != Some(NodeId(3))));
}

#[test]
fn similar_distances_and_partitions_without_gaps_move_nothing() {
    for (distances, with_gaps) in [([0, 2, 9], 12), ([70, 80, 140], 12), ([1, 1, 80], 0)] {
        assert!(fleet(&distances, with_gaps).plan().is_empty(), "{distances:?}");
    }
}

#[test]
fn the_near_nodes_share_the_gaps_and_take_them_over_from_each_other() {
    let mut world = fleet(&[1, 1, 80], 12);
    assert_eq!(settled(&mut world), [6, 6, 0]);
    world.lost(2);
    assert_eq!(settled(&mut world), [12, 0, 0]);
    world.live(2);
    assert_eq!(settled(&mut world), [6, 6, 0]);
    assert!(world.changes.iter().all(|(_, _, to)| *to != NodeId(3)));
}

#[test]
fn a_distant_node_does_the_work_if_the_near_one_cannot() {
    let faults: [fn(&mut FleetModel); 4] = [
        |world| world.lost(1),
        |world| world.set_node_state(1, catalog::NodeState::Draining),
        |world| world.unreached(&[1], &[1]),
        |world| {
            world.situation.slow.insert(NodeId(1));
            world
                .situation
                .limits
                .insert(NodeId(1), NodeLimit::Reduced { partitions: 0, bytes_per_second: 0 });
        },
    ];
    for fault in faults {
        let mut world = fleet(&[1, 80], 12);
        assert_eq!(settled(&mut world), [12, 0]);
        fault(&mut world);
        assert_eq!(settled(&mut world), [0, 12]);
    }
}

#[test]
fn a_full_near_node_does_not_keep_the_others_from_balancing_their_rates() {
    const RATE: u64 = 8 << 20;
    let mut world = fleet(&[1, 80, 80], 8);
    assert_eq!(settled(&mut world), [8, 2, 2]);
    for (key, _) in world.owners().into_iter().filter(|(_, owner)| *owner == NodeId(2)) {
        world.rate("orders", key.partition, RATE);
    }
    world.settle();
    assert_eq!(world.node_rates(), [0, RATE, RATE]);
}
