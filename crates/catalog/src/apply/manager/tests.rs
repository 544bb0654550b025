use std::sync::Arc;
use std::time::Duration;

use crate::fleet::LEVEL;
use crate::manager::ManagerStep;
use crate::model::MirrorPartition;
use crate::placement::{CutOffNodes, MOVE_COOLDOWN, NodeLiveness, PlacementInput, managers};
use crate::{Action, Assignment, Catalog, Command, Link, LinkId, MirrorTopic, Node, NodeId};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn id(number: usize) -> LinkId {
    LinkId(number.to_string().into())
}

fn fleet(links: usize) -> Catalog {
    Catalog {
        nodes: NODES.map(|id| (id, Node { level: LEVEL, ..Node::default() })).into(),
        links: (0..links)
            .map(|number| (id(number), Arc::new(Link { id: id(number), ..Link::default() })))
            .collect(),
        ..Catalog::default()
    }
}

fn all_live() -> PlacementInput {
    PlacementInput {
        nodes: NODES.map(|id| (id, NodeLiveness::Live { since: Duration::ZERO })).into(),
        ..Default::default()
    }
}

/// Applies one plan and the releases of the live nodes. Returns the number of links that each node manages.
fn settle(catalog: &mut Catalog, input: &PlacementInput) -> [usize; 3] {
    for managers::ManagerMove { link, epoch, node, lost, .. } in managers::plan(catalog, input) {
        catalog.advance_manager(&link, epoch, ManagerStep::Name { node, lost }).unwrap();
        for node in NODES {
            if input.is_live(node) && catalog.links[&link].manager.awaits(node) {
                catalog
                    .advance_manager(&link, epoch, ManagerStep::Release { node, in_doubt: false })
                    .unwrap();
            }
        }
    }
    assert_eq!(managers::plan(catalog, input), []);
    catalog.check_managers().unwrap();
    NODES.map(|node| catalog.links.values().filter(|link| link.manager.node() == Some(node)).count())
}

#[test]
fn links_are_spread_over_the_nodes_that_can_manage_them() {
    let mut catalog = fleet(6);
    let mut input = all_live();
    assert_eq!(settle(&mut catalog, &input), [2, 2, 2]);
    input.nodes.insert(NODES[0], NodeLiveness::Unknown);
    assert_eq!(settle(&mut catalog, &input), [2, 2, 2]);
    input.nodes.insert(NODES[0], NodeLiveness::Lost { since: Duration::ZERO });
    assert_eq!(settle(&mut catalog, &input), [0, 3, 3]);
    input = all_live();
    assert_eq!(settle(&mut catalog, &input), [0, 3, 3]);
    input.now = MOVE_COOLDOWN;
    assert_eq!(settle(&mut catalog, &input), [2, 2, 2]);
    input.slow.insert(NODES[2]);
    assert_eq!(settle(&mut catalog, &input), [3, 3, 0]);
    input.slow.clear();
    assert_eq!(settle(&mut catalog, &input), [2, 2, 2]);
    let cut_off = CutOffNodes { nodes: [NODES[1]].into(), must_hand_over: [NODES[1]].into() };
    input.unreachable = (0..6).map(|number| (id(number), cut_off.clone())).collect();
    assert_eq!(settle(&mut catalog, &input), [3, 0, 3]);
    catalog.nodes.remove(&NODES[2]);
    assert_eq!(settle(&mut catalog, &input), [6, 0, 0]);
}

#[test]
fn a_drained_node_manages_only_while_no_working_node_reaches_the_destination() {
    use crate::placement::destination::Access::{Failed, Failing, Pending, Recovering, Works};
    let mut catalog = fleet(1);
    catalog.nodes.get_mut(&NODES[2]).unwrap().state = crate::NodeState::Draining;
    for (results, managed) in [
        ([Works, Works, Works], [1, 0, 0]),
        ([Failed, Failed, Failed], [1, 0, 0]),
        ([Failing, Works, Works], [1, 0, 0]),
        ([Failed, Works, Works], [0, 1, 0]),
        ([Failed, Failed, Pending], [0, 1, 0]),
        ([Failed, Failed, Works], [0, 0, 1]),
        ([Recovering, Failed, Works], [0, 0, 1]),
        ([Works, Failed, Works], [1, 0, 0]),
    ] {
        let destinations = [(Arc::default(), NODES.into_iter().zip(results).collect())].into();
        assert_eq!(
            settle(&mut catalog, &PlacementInput { destinations, ..all_live() }),
            managed,
            "{results:?}"
        );
    }
}

#[test]
fn the_first_manager_waits_for_all_nodes_and_invalidates_their_epochs() {
    let mut catalog = fleet(1);
    let assignment = Some(Assignment { node: NODES[1], epoch: 7, unclean: false });
    let mirror = MirrorTopic {
        partitions: vec![MirrorPartition { assignment, ..Default::default() }].into(),
        ..Default::default()
    };
    catalog.link_mut(&id(0)).unwrap().mirrors.insert("t".into(), Arc::new(mirror));
    let key = catalog.links[&id(0)].key(&"t".into());
    let accepts = |catalog: &mut Catalog, assignment_epoch| {
        let action =
            Action::RecordOverriddenConfigs { mirror: key.clone(), assignment_epoch, at_source: [].into() };
        catalog.apply(Command { at_ms: 0, action }).is_ok()
    };
    catalog.advance_manager(&id(0), 0, ManagerStep::Name { node: NODES[0], lost: [].into() }).unwrap();
    for node in NODES {
        assert_eq!(catalog.mirror(&key).unwrap().managing_node(), None);
        assert!(accepts(&mut catalog, 7));
        catalog.advance_manager(&id(0), 0, ManagerStep::Release { node, in_doubt: false }).unwrap();
    }
    assert!(catalog.mirror(&key).unwrap().is_managed_by(NODES[0]));
    assert!(!accepts(&mut catalog, 7));
    assert!(accepts(&mut catalog, 8));
    let late = ManagerStep::Name { node: NODES[2], lost: NODES.into() };
    assert!(catalog.advance_manager(&id(0), 0, late).is_err());
    catalog.reassign_after_restart(NODES[0]);
    assert!(!accepts(&mut catalog, 8));
    catalog.unassign_all(&key).unwrap();
    assert_eq!(catalog.manager_of_new_mirror(&id(0)).assignment.unwrap().epoch, 10);
}
