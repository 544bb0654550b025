//! Decides the steps of the DENY ACLs with which a promotion blocks writers (ADR 23).

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::failback::FailbackMode;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link, LinkId, TopicId};
use kafka::api::acls::Acl;

use crate::grants::{grants_change, matching};
use crate::mirrors::DestinationMirrors;
use crate::record::recorded;
use crate::settings::AclSettings;

/// Returns the link's blocks at a cluster that need a request or a change of state.
pub fn unsettled<'a>(
    catalog: &'a Catalog,
    link: &'a LinkId,
    cluster_id: &'a str,
) -> impl Iterator<Item = (&'a Arc<str>, BlockState)> {
    let own = catalog.blocks_at(cluster_id).filter(move |(_, block)| block.link == *link);
    own.map(|(topic, block)| (topic, block.state)).filter(|(_, state)| *state != BlockState::Placed)
}

pub fn has_unsettled(catalog: &Catalog, link: &Link) -> bool {
    [&link.source_cluster_id, &link.destination_cluster_id]
        .iter()
        .any(|id| unsettled(catalog, &link.id, id).next().is_some())
}

/// Returns true if a block needs more than the watch for a late request.
pub fn has_due_step(catalog: &Catalog, link: &Link) -> bool {
    [&link.source_cluster_id, &link.destination_cluster_id]
        .iter()
        .any(|id| unsettled(catalog, &link.id, id).any(|(_, state)| state != BlockState::Lifted))
}

/// Returns the id of the topic that a restore is about to delete. Its block stays while that topic exists, because Kafka
/// would delete a record that arrives after the last check.
pub fn awaited_deletion(catalog: &Catalog, link: &LinkId, cluster_id: &str, topic: &str) -> Option<TopicId> {
    let link = catalog.links.get(link).filter(|link| *link.destination_cluster_id == *cluster_id)?;
    let mirror = link.mirrors.get(topic).filter(|mirror| mirror.is_pending_failback())?;
    let former = mirror.former_source.as_ref().filter(|former| former.mode == FailbackMode::Restore)?;
    let is_due = mirror.stop.is_none() && mirror.first_failure().is_none();
    (is_due && !former.topic.topic_id.is_none()).then_some(former.topic.topic_id)
}

/// Returns the topics of the ending blocks that become mirrors.
pub fn future_mirrors(
    catalog: &Catalog,
    link: &LinkId,
    cluster_id: &Arc<str>,
    blocks: &[Acl],
) -> BTreeSet<Arc<str>> {
    let link = catalog.links.get(link).filter(|link| link.destination_cluster_id == *cluster_id);
    let mirrors = blocks.iter().filter_map(|block| link?.mirrors.get(&block.resource_name));
    mirrors.filter(|mirror| mirror.stop.is_none()).map(|mirror| mirror.name.clone()).collect()
}

/// Returns the write grants that Lockstep created for these future mirrors. A pattern
/// stays if it also covers a topic that still takes writes.
pub fn copied_write_grants(
    catalog: &Catalog,
    link: &LinkId,
    cluster_id: &Arc<str>,
    topics: &BTreeSet<Arc<str>>,
) -> Vec<Acl> {
    let is_to_cluster = |link: &&Arc<Link>| link.destination_cluster_id == *cluster_id;
    let Some(link) = catalog.links.get(link).filter(is_to_cluster) else { return Vec::new() };
    if topics.is_empty() {
        return Vec::new();
    }
    let mut writable = DestinationMirrors::of(catalog, link).stopped;
    writable.retain(|topic| catalog.block_state(cluster_id, topic).is_none());
    // A link that withholds no write grants would not create them again at the next stop.
    let withholds = |link: &&Arc<Link>| {
        AclSettings::of(&link.configs).is_some_and(|settings| settings.withdraws_writes())
    };
    let records = catalog.links.values().filter(is_to_cluster).filter(withholds).flat_map(|link| {
        // The link on which the clients return would not create these grants again.
        let moved_on = DestinationMirrors::of(catalog, link).moved_on;
        recorded(catalog, &link.id).into_iter().filter(move |(acl, _)| !moved_on.contains(&acl.resource_name))
    });
    let grants =
        records.filter(|(acl, state)| *state == AclState::Written && grants_change(acl)).map(|(acl, _)| acl);
    grants
        .filter(|acl| matching(topics, acl).next().is_some() && matching(&writable, acl).next().is_none())
        .collect()
}

#[derive(Debug, PartialEq, Eq)]
pub enum BlockStep {
    Create,
    Delete,
    Record(Option<BlockState>),
    Wait,
}

/// Decides the next step of a block. `is_settled` is true once no earlier request can still create the ACL.
pub fn next_step(state: BlockState, exists: bool, is_settled: bool) -> BlockStep {
    match (state, exists) {
        (BlockState::Requested, true) => BlockStep::Record(None),
        (BlockState::Requested, false) => BlockStep::Record(Some(BlockState::Intended)),
        (BlockState::Intended, false) => BlockStep::Create,
        (BlockState::Intended, true) => BlockStep::Record(Some(BlockState::Placed)),
        (BlockState::Lifting | BlockState::Lifted, true) => BlockStep::Delete,
        (BlockState::Lifting, false) => BlockStep::Record(Some(BlockState::Lifted)),
        (BlockState::Lifted, false) if is_settled => BlockStep::Record(None),
        (BlockState::Lifted, false) | (BlockState::Placed, _) => BlockStep::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::other_links::block_of;

    #[test]
    fn the_block_denies_every_writer_of_one_topic() {
        assert_eq!(
            block_of(&"orders".into()).unwrap().to_string(),
            "DENY User:* WRITE on TOPIC LITERAL 'orders' from *"
        );
    }

    #[test]
    fn an_acl_that_existed_before_is_forgotten_and_a_late_one_is_deleted() {
        assert_eq!(next_step(BlockState::Requested, true, false), BlockStep::Record(None));
        assert_eq!(next_step(BlockState::Lifted, false, false), BlockStep::Wait);
        assert_eq!(next_step(BlockState::Lifted, true, true), BlockStep::Delete);
        assert_eq!(next_step(BlockState::Lifted, false, true), BlockStep::Record(None));
    }
}
