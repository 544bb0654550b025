//! The catalog formats that older builds wrote. These layouts must never change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclRecord;
use crate::events::{Events, History};
use crate::fail_back::FormerSource;
use crate::fill::Fill;
use crate::fleet::{Authority, Fleet, FleetId, JoinToken, Node, PartitionKey};
use crate::model::{
    Catalog, Cluster, Divergence, Link, LinkId, LostOffsets, MirrorKey, MirrorPartition, MirrorStatus,
    MirrorTopic, MissedDeletions, NodeId, ProducerIdentity, TopicId, WatermarkSample,
};

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV1 {
    pub(super) nodes: BTreeMap<NodeId, NodeV1>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, LinkV3>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeV1 {
    pub(super) name: Arc<str>,
    pub(super) starts: u64,
}

impl From<CatalogV1> for Catalog {
    fn from(old: CatalogV1) -> Self {
        let nodes = old
            .nodes
            .into_iter()
            .map(|(id, NodeV1 { name, starts })| (id, Node::of_level_1(name, starts)))
            .collect();
        Self { nodes, clusters: old.clusters, links: links(old.links), ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV2 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, LinkV3>,
    pub(super) fleet: FleetV2,
}

#[derive(Serialize, Deserialize)]
pub(super) struct FleetV2 {
    pub(super) id: Option<FleetId>,
    pub(super) authorities: Vec<Authority>,
    pub(super) join_tokens: BTreeMap<Arc<str>, JoinToken>,
    pub(super) removed: BTreeMap<NodeId, i64>,
    pub(super) hand_overs: BTreeMap<PartitionKey, NodeId>,
}

impl From<CatalogV2> for Catalog {
    fn from(old: CatalogV2) -> Self {
        let FleetV2 { id, authorities, join_tokens, removed, hand_overs } = old.fleet;
        let fleet = Fleet { id, authorities, join_tokens, removed, hand_overs, deleted_epoch_max: 0 };
        Self { nodes: old.nodes, clusters: old.clusters, links: links(old.links), fleet, ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV3 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, LinkV3>,
    pub(super) fleet: Fleet,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LinkV3 {
    pub(super) id: LinkId,
    pub(super) name: Arc<str>,
    pub(super) destination: Arc<str>,
    pub(super) source: Option<Arc<str>>,
    pub(super) source_cluster_id: Arc<str>,
    pub(super) destination_cluster_id: Arc<str>,
    pub(super) configs: BTreeMap<String, String>,
    pub(super) mirrors: BTreeMap<Arc<str>, MirrorTopicV3>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MirrorTopicV3 {
    pub(super) name: Arc<str>,
    pub(super) source_topic: Arc<str>,
    pub(super) source_topic_id: TopicId,
    pub(super) destination_topic_id: TopicId,
    pub(super) replication_factor: Option<i16>,
    pub(super) configs: BTreeMap<String, String>,
    pub(super) status: MirrorStatus,
    pub(super) status_since_ms: i64,
    pub(super) producer: Option<ProducerIdentity>,
    pub(super) partitions: Vec<MirrorPartition>,
}

impl From<CatalogV3> for Catalog {
    fn from(old: CatalogV3) -> Self {
        let CatalogV3 { nodes, clusters, links: old, fleet } = old;
        Self { nodes, clusters, links: links(old), fleet, ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV4 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, Arc<Link>>,
    pub(super) fleet: Fleet,
}

impl From<CatalogV4> for Catalog {
    fn from(old: CatalogV4) -> Self {
        let CatalogV4 { nodes, clusters, links, fleet } = old;
        Self { nodes, clusters, links, fleet, ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV5 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, Arc<Link>>,
    pub(super) fleet: Fleet,
    pub(super) forgotten: BTreeMap<LinkId, Arc<BTreeSet<Arc<str>>>>,
}

impl From<CatalogV5> for Catalog {
    fn from(old: CatalogV5) -> Self {
        let CatalogV5 { nodes, clusters, links, fleet, forgotten } = old;
        Self { nodes, clusters, links, fleet, deleted_mirrors: forgotten, ..Self::default() }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CatalogV6 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, Arc<Link>>,
    pub(super) fleet: Fleet,
    pub(super) forgotten: BTreeMap<LinkId, Arc<BTreeSet<Arc<str>>>>,
    pub(super) acls: BTreeMap<LinkId, Arc<AclRecord>>,
}

impl From<CatalogV6> for Catalog {
    fn from(old: CatalogV6) -> Self {
        let CatalogV6 { nodes, clusters, links, fleet, forgotten, acls } = old;
        Self { nodes, clusters, links, fleet, deleted_mirrors: forgotten, acls, ..Self::default() }
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV7 {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) clusters: BTreeMap<Arc<str>, Arc<Cluster>>,
    pub(super) links: BTreeMap<LinkId, Arc<Link>>,
    pub(super) fleet: Fleet,
    pub(super) forgotten: BTreeMap<LinkId, Arc<BTreeSet<Arc<str>>>>,
    pub(super) acls: BTreeMap<LinkId, Arc<AclRecord>>,
    pub(super) events: Arc<Events>,
    pub(super) histories: BTreeMap<LinkId, BTreeMap<Arc<str>, History>>,
}

impl From<CatalogV7> for Catalog {
    fn from(read: CatalogV7) -> Self {
        let CatalogV7 { nodes, clusters, mut links, fleet, forgotten, acls, events, histories } = read;
        for (id, by_topic) in histories {
            let Some(link) = links.get_mut(&id).map(Arc::make_mut) else { continue };
            for (topic, history) in by_topic {
                if let Some(mirror) = link.mirrors.get_mut(&topic) {
                    Arc::make_mut(mirror).history = history;
                }
            }
        }
        Self { nodes, clusters, links, fleet, deleted_mirrors: forgotten, acls, events, ..Self::default() }
    }
}

/// From version 8 on, each format appends its fields to the bytes of the previous format.
#[derive(Deserialize)]
pub(super) struct CatalogV8 {
    before: CatalogV7,
    fills: BTreeMap<MirrorKey, BTreeMap<u32, Fill>>,
}

impl From<CatalogV8> for Catalog {
    fn from(CatalogV8 { before, fills }: CatalogV8) -> Self {
        let mut catalog = Self::from(before);
        set_by_partition(&mut catalog, fills, |partition, fill| partition.fill = Some(fill));
        catalog
    }
}

/// Stores values that were encoded after the links in the mirror topics that they belong to.
pub(super) fn set_by_mirror<T>(
    catalog: &mut Catalog,
    all: BTreeMap<MirrorKey, T>,
    set: impl Fn(&mut MirrorTopic, T),
) {
    for (key, entry) in all {
        let link = catalog.links.get_mut(&key.link).map(Arc::make_mut);
        if let Some(mirror) = link.and_then(|link| link.mirrors.get_mut(&key.topic)) {
            set(Arc::make_mut(mirror), entry);
        }
    }
}

pub(super) fn set_by_partition<T>(
    catalog: &mut Catalog,
    all: BTreeMap<MirrorKey, BTreeMap<u32, T>>,
    set: impl Fn(&mut MirrorPartition, T),
) {
    set_by_mirror(catalog, all, |mirror, entry| {
        for (partition, value) in entry {
            if let Some(partition) = mirror.partitions.get_mut(partition as usize) {
                set(partition, value);
            }
        }
    });
}

#[derive(Deserialize)]
pub(super) struct CatalogV9 {
    before: CatalogV8,
    formers: BTreeMap<MirrorKey, Arc<FormerSource>>,
}

impl From<CatalogV9> for Catalog {
    fn from(CatalogV9 { before, formers }: CatalogV9) -> Self {
        let mut catalog = Self::from(before);
        set_by_mirror(&mut catalog, formers, |mirror, former| mirror.former_source = Some(former));
        catalog
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV10 {
    before: CatalogV9,
    missed: BTreeMap<MirrorKey, BTreeMap<u32, MissedDeletions>>,
}

impl From<CatalogV10> for Catalog {
    fn from(CatalogV10 { before, missed }: CatalogV10) -> Self {
        let mut catalog = Self::from(before);
        set_by_partition(&mut catalog, missed, |partition, missed| partition.missed_deletions = Some(missed));
        catalog
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV11 {
    before: CatalogV10,
    lost: BTreeMap<MirrorKey, BTreeMap<u32, LostOffsets>>,
}

impl From<CatalogV11> for Catalog {
    fn from(CatalogV11 { before, lost }: CatalogV11) -> Self {
        let mut catalog = Self::from(before);
        set_by_partition(&mut catalog, lost, |partition, lost| partition.lost = Some(lost));
        catalog
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV12 {
    before: CatalogV11,
    divergences: BTreeMap<MirrorKey, BTreeMap<u32, Divergence>>,
}

impl From<CatalogV12> for Catalog {
    fn from(CatalogV12 { before, divergences: divergence }: CatalogV12) -> Self {
        let mut catalog = Self::from(before);
        set_by_partition(&mut catalog, divergence, |partition, parted| partition.divergence = Some(parted));
        catalog
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV13 {
    before: CatalogV12,
    source_configs: BTreeMap<MirrorKey, BTreeMap<String, String>>,
}

impl From<CatalogV13> for Catalog {
    fn from(CatalogV13 { before, source_configs: held }: CatalogV13) -> Self {
        let mut catalog = Self::from(before);
        set_by_mirror(&mut catalog, held, |mirror, at_source| mirror.overridden_source_configs = at_source);
        catalog
    }
}

#[derive(Deserialize)]
pub(super) struct CatalogV14 {
    before: CatalogV13,
    lags: BTreeMap<MirrorKey, BTreeMap<u32, Arc<[WatermarkSample]>>>,
}

impl From<CatalogV14> for Catalog {
    fn from(CatalogV14 { before, lags: behind }: CatalogV14) -> Self {
        let mut catalog = Self::from(before);
        set_by_partition(&mut catalog, behind, |partition, steps| partition.lag_history = Some(steps));
        catalog
    }
}

fn links(old: BTreeMap<LinkId, LinkV3>) -> BTreeMap<LinkId, Arc<Link>> {
    let link = |old: LinkV3| Link {
        id: old.id,
        name: old.name,
        destination: old.destination,
        source: old.source,
        source_cluster_id: old.source_cluster_id,
        destination_cluster_id: old.destination_cluster_id,
        configs: old.configs,
        mirrors: old.mirrors.into_iter().map(|(name, old)| (name, Arc::new(mirror(old)))).collect(),
    };
    old.into_iter().map(|(id, old)| (id, Arc::new(link(old)))).collect()
}

fn mirror(old: MirrorTopicV3) -> MirrorTopic {
    MirrorTopic {
        name: old.name,
        source_topic: old.source_topic,
        source_topic_id: old.source_topic_id,
        destination_topic_id: old.destination_topic_id,
        replication_factor: old.replication_factor,
        configs: old.configs,
        status: old.status,
        status_since_ms: old.status_since_ms,
        producer: old.producer,
        stop: None,
        partitions: old.partitions,
        history: History::new(),
        former_source: None,
        adopted: None,
        overridden_source_configs: BTreeMap::new(),
        writers: Default::default(),
    }
}
