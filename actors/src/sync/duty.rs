//! Names the node that performs each part of a link's work.
//!
//! That node is the link's manager, and no node takes its place during a handover. A link has no manager while the fleet has
//! an older node ([`catalog::manager`]). Each duty then follows the rule that the older nodes apply to it, so that all
//! nodes choose the same one.

use std::sync::Arc;

use catalog::{Catalog, Link, NodeId, NodeState};
use data_path::support::catalog_port::CatalogPort;

/// A part of a link's work that one node performs at a time. Each comment names the node of a link without a manager.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// The set-up, the syncs and the stop of one mirror. The owner of its partition 0 performs them.
    Mirror(Arc<str>),
    /// The tasks that concern no single mirror. The owner of the first assigned partition runs them, or else the first
    /// active node.
    LinkTasks,
    /// The sync of a topic's literal ACLs. The node that would stop its mirror writes them, so that no write can follow
    /// STOPPED. The ACLs of any other topic belong to [`Self::LinkTasks`].
    TopicAcls(Arc<str>),
    /// Auto-create and the watch of the source. The owner of the first assigned partition runs them, or else the Raft
    /// leader. The first active node is only the last choice, because nothing replaces a lost node without a partition.
    AutoCreate,
    /// The operations on the whole link, and its write blocks. The Raft leader runs them.
    Operation,
    /// The consistent cuts. The owner of the first assigned partition seals them, and the Raft leader deletes the
    /// staging topics of a stopped link.
    Cuts,
    /// The schema sync. It runs where [`Self::Cuts`] does, but the Raft leader releases the registry, because the owner
    /// may be lost.
    Schemas,
    /// The work on deleted topics. No node performs it.
    DeletedTopics,
    /// The ACL with which a node probes the destination's authorizer. Its name contains the node's id, so only that node
    /// writes it, with or without a manager.
    Probe(NodeId),
}

impl Duty {
    /// Returns the node that has the duty. It calls `raft_leader` only for a link without a manager.
    pub fn node(
        &self,
        catalog: &Catalog,
        link: &Link,
        raft_leader: impl Fn() -> Option<NodeId>,
    ) -> Option<NodeId> {
        let manager = &link.manager;
        let of_mirror = |topic: &str| link.mirrors.get(topic)?.managing_node();
        let of_link = || manager.node_or(|| first_owner(link).or_else(|| first_node(catalog)));
        match self {
            Self::Mirror(topic) => of_mirror(topic),
            Self::LinkTasks => of_link(),
            Self::TopicAcls(topic) => of_mirror(topic).or_else(of_link),
            Self::AutoCreate => manager.node_or(|| {
                let able_leader = || raft_leader().filter(|leader| can_auto_create(catalog, *leader));
                first_owner(link).or_else(able_leader).or_else(|| first_node(catalog))
            }),
            Self::Operation => manager.node_or(raft_leader),
            Self::Schemas if link.schemas.phase.has_ended() => manager.node_or(raft_leader),
            Self::Cuts | Self::Schemas => manager.node_or(|| first_owner(link).or_else(raft_leader)),
            Self::DeletedTopics => manager.node(),
            Self::Probe(node) => Some(*node),
        }
    }

    /// Returns true if the duty can move without a change of the catalog.
    pub fn may_follow_raft_leader(&self) -> bool {
        match self {
            Self::AutoCreate | Self::Operation | Self::Cuts | Self::Schemas => true,
            Self::Mirror(_) | Self::LinkTasks | Self::TopicAcls(_) | Self::DeletedTopics | Self::Probe(_) => {
                false
            }
        }
    }

    /// Returns true if this node has the duty.
    pub fn is_here(&self, port: &dyn CatalogPort, catalog: &Catalog, link: &Link) -> bool {
        self.node(catalog, link, || port.status().leader) == Some(port.node())
    }
}

/// Returns the owner of the link's first assigned partition.
pub(crate) fn first_owner(link: &Link) -> Option<NodeId> {
    let mut partitions = link.mirrors.values().flat_map(|mirror| &mirror.partitions);
    partitions.find_map(|partition| Some(partition.assignment.as_ref()?.node))
}

/// Returns the first active node, or else the first of all.
fn first_node(catalog: &Catalog) -> Option<NodeId> {
    let active = catalog.nodes.iter().find(|(_, node)| node.state == NodeState::Active);
    active.or_else(|| catalog.nodes.iter().next()).map(|(id, _)| *id)
}

fn can_auto_create(catalog: &Catalog, raft_leader: NodeId) -> bool {
    catalog.nodes.get(&raft_leader).is_some_and(|node| node.state == NodeState::Active)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use catalog::Assignment;
    use catalog::manager::ManagerHandOver;
    use catalog::schemas::SchemaPhase;
    use data_path::support::fixture::{self, owned_by};

    use super::*;

    const RAFT_LEADER: NodeId = NodeId(4);

    fn fleet() -> Catalog {
        let mut catalog = Catalog::default();
        catalog.nodes.extend([1, 2, 3, 4].map(|id| (NodeId(id), catalog::Node::of_level_1("n".into(), 1))));
        catalog
    }

    fn node(duty: &Duty, catalog: &Catalog, link: &Link) -> Option<u64> {
        duty.node(catalog, link, || Some(RAFT_LEADER)).map(|node| node.0)
    }

    fn assigned_link() -> Link {
        fixture::link(&[("a", vec![owned_by(NodeId(2), false)]), ("b", vec![owned_by(NodeId(3), false)])])
    }

    #[test]
    fn each_duty_has_its_own_rule_until_the_link_has_a_manager() {
        let catalog = fleet();
        for (duty, with_owners, without_owners) in [
            (Duty::Mirror("b".into()), Some(3), None),
            (Duty::LinkTasks, Some(2), Some(1)),
            (Duty::TopicAcls("b".into()), Some(3), Some(1)),
            (Duty::TopicAcls("unmirrored".into()), Some(2), Some(1)),
            (Duty::AutoCreate, Some(2), Some(4)),
            (Duty::Operation, Some(4), Some(4)),
            (Duty::Cuts, Some(2), Some(4)),
            (Duty::Schemas, Some(2), Some(4)),
            (Duty::DeletedTopics, None, None),
        ] {
            assert_eq!(node(&duty, &catalog, &assigned_link()), with_owners, "{duty:?}");
            let new = fixture::link(&[]);
            assert_eq!(node(&duty, &catalog, &new), without_owners, "{duty:?}");
            let asks_for_leader = Cell::new(false);
            duty.node(&catalog, &new, || {
                asks_for_leader.set(true);
                None
            });
            assert_eq!(duty.may_follow_raft_leader(), asks_for_leader.get(), "{duty:?}");
        }
        let mut releasing = assigned_link();
        releasing.schemas.phase = SchemaPhase::Releasing { reserved_id: 1 };
        assert_eq!(node(&Duty::Schemas, &catalog, &releasing), Some(4));
    }

    #[test]
    fn the_manager_has_every_duty_of_its_link_until_a_handover_begins() {
        let catalog = fleet();
        let mut managed = assigned_link();
        managed.manager.assignment = Some(Assignment { node: NodeId(3), epoch: 1, unclean: false });
        let mut changing = managed.clone();
        changing.manager.hand_over =
            Some(ManagerHandOver { to: NodeId(1), awaited: [NodeId(3)].into(), in_doubt: false });
        for duty in [
            Duty::LinkTasks,
            Duty::AutoCreate,
            Duty::Operation,
            Duty::Cuts,
            Duty::Schemas,
            Duty::DeletedTopics,
        ] {
            assert_eq!(node(&duty, &catalog, &managed), Some(3), "{duty:?}");
            assert_eq!(node(&duty, &catalog, &changing), None, "{duty:?}");
        }
    }

    /// A new link must create mirrors even while the fleet's first node is down.
    #[test]
    fn the_raft_leader_creates_the_first_mirrors_of_a_link() {
        let mut catalog = fleet();
        let new = fixture::link(&[]);
        let duty = &Duty::AutoCreate;
        assert_eq!(node(duty, &catalog, &new), Some(4));
        assert_eq!(node(duty, &catalog, &assigned_link()), Some(2));
        catalog.nodes.get_mut(&RAFT_LEADER).expect("a member").state = NodeState::Draining;
        assert_eq!(node(duty, &catalog, &new), Some(1), "a draining node runs no link");
    }
}
