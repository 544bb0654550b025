//! The DENY ACLs with which promotions block the writers of their source topics (ADR 23).
//!
//! A block is recorded before its ACL is created, and is forgotten only after its ACL is deleted. It outlives its
//! link, so that no other link of the same source syncs the ACL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclBinding;
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorTopic};
use crate::read_only::{Denial, DeniedWriter};
use crate::whereabouts::Side;

/// The blocks by Kafka cluster id and topic. No inner map is empty.
pub type WriteBlocks = BTreeMap<Arc<str>, Arc<crate::PersistentMap<Arc<str>, WriteBlock>>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteBlock {
    pub state: BlockState,
    /// The link whose credentials create or delete the ACL.
    pub link: LinkId,
    /// The mirrors whose promotions rely on the block. A block that only precedes a deletion has none.
    pub mirrors: BTreeSet<MirrorKey>,
}

impl WriteBlock {
    /// Returns true if the block only keeps a topic unchanged between its export and its deletion.
    pub fn precedes_deletion(&self) -> bool {
        self.mirrors.is_empty() && !matches!(self.state, BlockState::Lifting | BlockState::Lifted)
    }
}

impl Link {
    pub fn cluster_id_at(&self, side: Side) -> &Arc<str> {
        match side {
            Side::Source => &self.source_cluster_id,
            Side::Destination => &self.destination_cluster_id,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockState {
    /// The cluster may have the same ACL already. Such an ACL is not Lockstep's, and the block is forgotten.
    Requested,
    /// The ACL was absent, and is about to be created.
    Intended,
    Placed,
    Lifting,
    /// The ACL was deleted, but a late request may still create it, and a sync may still read it.
    Lifted,
}

/// When a promotion blocks the writers of its source topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocking {
    Never,
    First,
    /// As the last step before the promotion is final, so that it refuses only a producer that was forgotten.
    WhenQuiet,
}

/// The progress of [`Blocking::WhenQuiet`] for one mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LateBlock {
    Due,
    Requested,
}

impl MirrorTopic {
    pub fn topic_at(&self, side: Side) -> &Arc<str> {
        match side {
            Side::Source => &self.source_topic,
            Side::Destination => &self.name,
        }
    }

    /// Returns the recorded leader epochs of the source, raised to `seen`. A broker with stale metadata lowers none.
    pub fn source_epochs_with(&self, seen: &[i32]) -> Arc<[i32]> {
        let higher = |index| self.source_epochs.get(index).max(seen.get(index)).copied();
        (0..).map_while(higher).collect()
    }

    /// Returns true while the mirror has a promotion that is not final.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.stop.is_some() && !self.is_fenced() && !self.is_landing()
    }

    /// Returns the late block of a promotion that is not final.
    pub fn pending_late_block(&self) -> Option<LateBlock> {
        self.late_block.filter(|_| self.is_catching_up())
    }
}

/// The block that a failover places on a source topic if the source turns out to have been down (ADR 36).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReturnBlock {
    Due,
    /// The leader epoch of each source partition, as it was last known before the failover.
    Watching(Arc<[i32]>),
}

/// Changes a block that is in the state `from`. `None` forgets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockChange {
    pub topic: Arc<str>,
    pub from: BlockState,
    pub to: Option<BlockState>,
}

/// Returns the literal DENY WRITE for every principal and host on a topic.
pub fn blocking_acl(topic: &Arc<str>) -> AclBinding {
    const TOPIC: i8 = 2;
    const LITERAL: i8 = 3;
    const WRITE: i8 = 4;
    const DENY: i8 = 2;
    AclBinding {
        resource_type: TOPIC,
        pattern_type: LITERAL,
        resource_name: topic.clone(),
        principal: "User:*".into(),
        host: "*".into(),
        operation: WRITE,
        permission: DENY,
    }
}

impl Catalog {
    pub fn blocks_at(&self, cluster_id: &str) -> impl Iterator<Item = (&Arc<str>, &WriteBlock)> {
        self.write_blocks.get(cluster_id).into_iter().flat_map(|blocks| blocks.iter())
    }

    pub fn block_state(&self, cluster_id: &str, topic: &str) -> Option<BlockState> {
        Some(self.write_blocks.get(cluster_id)?.get(topic)?.state)
    }

    /// Returns the state of the block with which the link precedes the deletion of its topic on that side.
    pub fn deletion_block(&self, link: &Link, side: Side, topic: &str) -> Option<BlockState> {
        let block = self.write_blocks.get(link.cluster_id_at(side))?.get(topic)?;
        (block.link == link.id && block.precedes_deletion()).then_some(block.state)
    }

    /// Returns true if the mirror's promotion cannot become final, because its late block is not in place.
    pub fn lacks_late_block(&self, key: &MirrorKey) -> bool {
        let Some((link, mirror)) = self.links.get(&key.link).zip(self.mirror(key)) else { return false };
        mirror.pending_late_block().is_some_and(|late| {
            let state = self.block_state(&link.source_cluster_id, &mirror.source_topic);
            late == LateBlock::Due || matches!(state, Some(BlockState::Requested | BlockState::Intended))
        })
    }

    /// Returns true if an earlier promotion may still block the writes to this mirror topic.
    pub fn is_write_blocked(&self, mirror: &MirrorKey) -> bool {
        let link = self.links.get(&mirror.link);
        link.and_then(|link| self.block_state(&link.destination_cluster_id, &mirror.topic))
            == Some(BlockState::Lifting)
    }

    /// Returns the number of the link's blocks at its source that are in one of these states.
    pub fn count_blocks(&self, link: &Link, states: &[BlockState]) -> usize {
        let is_of_link = |block: &WriteBlock| {
            block.link == link.id || block.mirrors.iter().any(|mirror| mirror.link == link.id)
        };
        self.blocks_at(&link.source_cluster_id)
            .filter(|(_, block)| is_of_link(block) && states.contains(&block.state))
            .count()
    }

    /// Returns true if the ACL, in its form for the link's destination, is a block at the link's source, or closes a
    /// read-only mirror there.
    pub(crate) fn is_write_block(&self, link: &Link, acl: &AclBinding) -> bool {
        let Some(topic) = acl.resource_name.strip_prefix(link.prefix()) else { return false };
        let block = blocking_acl(&acl.resource_name);
        if *acl == block {
            let state = self.block_state(&link.source_cluster_id, topic);
            return state.is_some_and(|state| state != BlockState::Requested);
        }
        [Denial::Writes, Denial::Everything].into_iter().chain(Denial::OF_READERS).any(|denial| {
            let denied = DeniedWriter { topic: topic.into(), principal: acl.principal.clone(), denial };
            *acl == AclBinding { resource_name: acl.resource_name.clone(), ..denied.acl() }
                && self.is_read_only_deny(&link.source_cluster_id, &denied)
        })
    }
}
