//! Requests, advances and lifts write blocks.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ApplyResult;
use crate::Feature;
use crate::command::{CommandError, Outcome};
use crate::link_operation::OperationKind;
use crate::model::{Catalog, Link, LinkId, MirrorKey};
use crate::whereabouts::Side;
use crate::write_blocks::{BlockChange, BlockState, WriteBlock};

impl Catalog {
    pub(super) fn block_sources(&mut self, id: &LinkId, topics: &[Arc<str>]) -> ApplyResult {
        let link = self.links.get(id).cloned().ok_or_else(|| CommandError::not_found("link", &id.0))?;
        self.check_operation_start(&link, OperationKind::Failback)?;
        for topic in topics {
            link.mirrors.get(topic).ok_or_else(|| CommandError::not_found("mirror", topic))?.stopped()?;
        }
        for topic in topics {
            self.request_block(&link.key(topic));
        }
        Ok(Outcome::Done)
    }

    pub(super) fn set_deletion_blocks(
        &mut self,
        id: &LinkId,
        side: Side,
        topics: &[Arc<str>],
        is_blocked: bool,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        if let Some(running) = link.running_operation().filter(|running| !running.kind.stops_mirrors()) {
            return Err(CommandError::Illegal(format!(
                "link '{}' has a running {}, which lifts its write blocks itself",
                link.name,
                running.kind.name()
            )));
        }
        let mirrors = topics.iter().filter_map(|topic| link.mirrors.get(topic));
        if !is_blocked {
            // A rescue also blocks the successors of kept copies.
            let copies = topics.iter().filter_map(|topic| link.kept_copies.get(topic));
            let topics = BTreeSet::from_iter(mirrors.chain(copies).map(|mirror| mirror.topic_at(side)));
            self.lift_deletion_blocks(&link, side, |topic| topics.contains(topic));
            return Ok(Outcome::Done);
        }
        for topic in topics {
            link.mirrors.get(topic).ok_or_else(|| CommandError::not_found("mirror", topic))?.stopped()?;
        }
        let cluster_id = link.cluster_id_at(side);
        for topic in mirrors.map(|mirror| mirror.topic_at(side)) {
            self.block_before_deletion(&link, cluster_id, topic);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn block_before_deletion(&mut self, link: &Link, cluster_id: &Arc<str>, topic: &Arc<str>) {
        // An accepted restore holds its block itself. A repeated request would take that over, and lift it when it is
        // refused.
        if !self.is_failing_back_to(cluster_id, topic) {
            self.update_block(cluster_id, topic, |known| Some(requested(known, &link.id)));
        }
    }

    fn is_failing_back_to(&self, cluster_id: &Arc<str>, topic: &str) -> bool {
        let links = self.links.values().filter(|link| link.destination_cluster_id == *cluster_id);
        links.filter_map(|link| link.mirrors.get(topic)).any(|mirror| {
            mirror.is_pending_failback() && mirror.stop.is_none() && mirror.first_failure().is_none()
        })
    }

    /// Lifts those of the link's blocks on one side that precede a deletion, and whose topic `is_lifted`.
    pub(super) fn lift_deletion_blocks(
        &mut self,
        link: &Link,
        side: Side,
        is_lifted: impl Fn(&Arc<str>) -> bool,
    ) {
        let blocked = self.blocks_at(link.cluster_id_at(side)).map(|(topic, _)| topic);
        for topic in Vec::from_iter(blocked.filter(|topic| is_lifted(topic)).cloned()) {
            self.lift_deletion_block(link, side, &topic);
        }
    }

    /// Lifts the blocks that precede the deletion of the mirror's topics on these sides.
    pub(super) fn spare_topics(&mut self, key: &MirrorKey, sides: &[Side]) {
        let Some((link, mirror)) = self.links.get(&key.link).cloned().zip(self.mirror(key).cloned()) else {
            return;
        };
        for &side in sides {
            self.lift_deletion_block(&link, side, mirror.topic_at(side));
        }
    }

    fn lift_deletion_block(&mut self, link: &Link, side: Side, topic: &Arc<str>) {
        if self.deletion_block(link, side, topic).is_some() && self.supports(Feature::SafeDefaults) {
            self.update_block(link.cluster_id_at(side), topic, |known| lifting(&known?, &link.id));
        }
    }

    /// Requests a block of the mirror's source topic.
    pub(super) fn request_block(&mut self, mirror: &MirrorKey) {
        let Some((cluster_id, topic)) = self.source_of(mirror) else { return };
        self.update_block(&cluster_id, &topic, |known| {
            let mut block = requested(known, &mirror.link);
            block.mirrors.insert(mirror.clone());
            Some(block)
        });
    }

    /// Lifts the block of the mirror's source topic, unless another promotion relies on it.
    pub(super) fn release_block(&mut self, mirror: &MirrorKey) {
        let Some((cluster_id, topic)) = self.source_of(mirror) else { return };
        self.update_block(&cluster_id, &topic, |known| {
            let mut block = known?;
            match (block.mirrors.remove(mirror), block.mirrors.first()) {
                (false, _) => Some(block),
                (true, Some(other)) => Some(WriteBlock { link: other.link.clone(), ..block }),
                (true, None) => lifting(&block, &mirror.link),
            }
        });
    }

    /// Lifts the block of a topic that becomes a mirror, because the block would refuse Lockstep's writes too.
    pub(super) fn unblock_destination(&mut self, mirror: &MirrorKey) {
        let Some(link) = self.links.get(&mirror.link) else { return };
        let cluster_id = link.destination_cluster_id.clone();
        self.forget_returns_of(&cluster_id, &mirror.topic);
        self.update_block(&cluster_id, &mirror.topic, |known| lifting(&known?, &mirror.link));
    }

    /// Skips the changes whose block has left the expected state.
    pub(super) fn record_write_blocks(
        &mut self,
        cluster_id: &Arc<str>,
        changes: Vec<BlockChange>,
    ) -> Outcome {
        let mut outcome = Outcome::Unchanged;
        for BlockChange { topic, from, to } in changes {
            if self.block_state(cluster_id, &topic) == Some(from) {
                self.update_block(cluster_id, &topic, |known| Some(WriteBlock { state: to?, ..known? }));
                outcome = Outcome::Done;
            }
        }
        outcome
    }

    /// Forgets the blocks of a deleted link that have no ACL, because no task would advance them.
    pub(super) fn forget_blocks_without_acl(&mut self, link: &LinkId) {
        self.write_blocks.retain(|_, blocks| {
            Arc::make_mut(blocks).retain(|_, block| {
                block.link != *link || !matches!(block.state, BlockState::Requested | BlockState::Lifted)
            });
            !blocks.is_empty()
        });
    }

    fn source_of(&self, mirror: &MirrorKey) -> Option<(Arc<str>, Arc<str>)> {
        Some((
            self.links.get(&mirror.link)?.source_cluster_id.clone(),
            self.mirror(mirror)?.source_topic.clone(),
        ))
    }

    fn update_block(
        &mut self,
        cluster_id: &Arc<str>,
        topic: &Arc<str>,
        update: impl FnOnce(Option<WriteBlock>) -> Option<WriteBlock>,
    ) {
        let blocks = Arc::make_mut(self.write_blocks.entry(cluster_id.clone()).or_default());
        if let Some(block) = update(blocks.remove(topic)) {
            blocks.insert(topic.clone(), block);
        }
        if blocks.is_empty() {
            self.write_blocks.remove(cluster_id);
        }
    }
}

/// A placed ACL is created again, because an operator may have deleted it.
fn requested(known: Option<WriteBlock>, link: &LinkId) -> WriteBlock {
    let is_own = known.as_ref().is_some_and(|block| block.state != BlockState::Requested);
    let state = if is_own { BlockState::Intended } else { BlockState::Requested };
    WriteBlock { state, link: link.clone(), mirrors: known.map(|block| block.mirrors).unwrap_or_default() }
}

fn lifting(block: &WriteBlock, link: &LinkId) -> Option<WriteBlock> {
    (block.state != BlockState::Requested).then(|| WriteBlock {
        state: BlockState::Lifting,
        link: link.clone(),
        mirrors: BTreeSet::new(),
    })
}
