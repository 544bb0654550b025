//! Test fixtures: links, a manual clock and a single-node catalog. The tests of `actors` use them too. No cargo feature
//! hides them, because a build and its tests would then compile this crate twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::support::catalog_port::{CatalogPort, ChangeFuture, ReadFuture, SubmitFuture};
use crate::support::clock::Uptime;
use catalog::model::MirrorPartition;
use catalog::voters::{MembershipChange, RaftMembers};
use catalog::{
    Action, Assignment, Command, Link, LinkId, MirrorStatus, MirrorTopic, NodeId, ProducerIdentity, TopicId,
};
use consensus::{Applied, Status};
use tokio::sync::watch;

/// The id of the node that a [`FakeCatalog`] runs on.
pub const HERE: NodeId = NodeId(1);

/// Returns an active mirror of the source topic with the same name.
pub fn mirror(name: &str, partitions: Vec<MirrorPartition>) -> MirrorTopic {
    MirrorTopic {
        name: name.into(),
        source_topic: name.into(),
        source_topic_id: TopicId([7; 16]),
        destination_topic_id: TopicId([8; 16]),
        status: MirrorStatus::Active,
        producer: Some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
        partitions: partitions.into(),
        ..MirrorTopic::default()
    }
}

/// Returns an active link to the cluster `west` with the given mirror topics.
pub fn link(topics: &[(&str, Vec<MirrorPartition>)]) -> Link {
    let mirrors = topics.iter().map(|(name, partitions)| mirror(name, partitions.clone()));
    Link {
        id: LinkId("l".into()),
        name: "l".into(),
        destination: "west".into(),
        source_cluster_id: "a".into(),
        destination_cluster_id: "b".into(),
        mirrors: mirrors.map(|mirror| (mirror.name.clone(), Arc::new(mirror))).collect(),
        ..Link::default()
    }
}

/// Makes [`HERE`] the manager of the link and its mirrors.
pub fn managed(mut link: Link) -> Link {
    let assignment = Some(Assignment { node: HERE, epoch: 1, unclean: false });
    for mirror in link.mirrors.values_mut() {
        Arc::make_mut(mirror).manager.assignment.clone_from(&assignment);
    }
    link.manager.assignment = assignment;
    link
}

pub fn owned_by(node: NodeId, unclean: bool) -> MirrorPartition {
    MirrorPartition { assignment: Some(Assignment { node, epoch: 1, unclean }), ..MirrorPartition::default() }
}

/// Controls an uptime clock that advances only when a test sets it.
#[derive(Clone, Default)]
pub struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    pub fn set(&self, now: Duration) {
        self.0.store(now.as_millis() as u64, Ordering::Relaxed);
    }
}

pub fn clock() -> (ManualClock, Uptime) {
    let clock = ManualClock::default();
    let read = clock.clone();
    (clock, Uptime::new(move || Duration::from_millis(read.0.load(Ordering::Relaxed))))
}

/// A catalog that applies each submitted command immediately.
pub struct FakeCatalog(pub watch::Sender<Arc<Applied>>);

impl CatalogPort for FakeCatalog {
    fn node(&self) -> NodeId {
        HERE
    }

    fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        self.0.subscribe()
    }

    fn read(&self) -> ReadFuture<'_> {
        let applied = self.0.borrow().clone();
        Box::pin(async { Ok(applied) })
    }

    fn status(&self) -> Status {
        unreachable!("these tests do not read the Raft status")
    }

    fn members(&self) -> Option<RaftMembers> {
        None
    }

    fn change(&self, _: MembershipChange) -> ChangeFuture<'_> {
        unreachable!("these tests do not change the voters")
    }

    fn submit(&self, action: Action) -> SubmitFuture<'_> {
        let mut applied = Applied::clone(&self.0.borrow());
        let outcome = applied.catalog.apply(Command { at_ms: 1, action });
        applied.index += 1;
        self.0.send_replace(Arc::new(applied));
        Box::pin(async { outcome.map_err(consensus::SubmitError::Refused) })
    }
}
