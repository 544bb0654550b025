//! Catalog format 16, which is the derived encoding of the model as commit e6761b88 had it.
//!
//! A nested struct is encoded as its fields alone. A type that only appended fields to its layout of format 4
//! therefore starts with its copy in [`records`]. The type parameters let a later format replace the nested types.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use super::records;
use crate::acls::AclRecord;
use crate::adoption::ExistingTopicState;
use crate::audit::AuditTrail;
use crate::capabilities::Capabilities;
use crate::events::{Events, History};
use crate::failback::{self, Failback};
use crate::fill::Fill;
use crate::fillers::Fillers;
use crate::model::{
    self, Divergence, EarlyDeletion, KeylessRecords, LinkId, LostOffsets, MirrorStatus, MissedDeletions,
    NodeId, ProducerIdentity, SourceObservation, TopicId, WatermarkSample,
};
use crate::positions::SavedPositions;
use crate::relays::Relays;
use crate::replaced_configs::ReplacedConfig;
use crate::secret_keys::SecretKey;
use crate::stop;
use crate::writers::Writers;

#[derive(Deserialize)]
pub(in crate::codec) struct Catalog<L = Link> {
    nodes: BTreeMap<NodeId, records::Node>,
    clusters: BTreeMap<Arc<str>, records::Cluster>,
    links: BTreeMap<LinkId, L>,
    fleet: records::Fleet,
    deleted_mirrors: BTreeMap<LinkId, Arc<crate::PersistentSet<Arc<str>>>>,
    acls: BTreeMap<LinkId, Arc<AclRecord>>,
    events: Arc<Events>,
    positions: Arc<SavedPositions>,
    audit: Arc<AuditTrail>,
    secret_key: Option<SecretKey>,
    capabilities: BTreeMap<Arc<str>, Arc<Capabilities>>,
    relays: Arc<Relays>,
}

impl<L: Into<model::Link>> From<Catalog<L>> for model::Catalog {
    fn from(old: Catalog<L>) -> Self {
        Self {
            nodes: old.nodes.into_iter().map(|(id, node)| (id, node.into())).collect(),
            clusters: into_model(old.clusters),
            links: into_model(old.links),
            fleet: old.fleet.into(),
            deleted_mirrors: old.deleted_mirrors,
            acls: old.acls,
            events: old.events,
            positions: old.positions,
            audit: old.audit,
            secret_key: old.secret_key,
            capabilities: old.capabilities,
            relays: old.relays,
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(in crate::codec) struct Link<M = MirrorTopic> {
    id: LinkId,
    name: Arc<str>,
    destination: Arc<str>,
    source: Option<Arc<str>>,
    source_cluster_id: Arc<str>,
    destination_cluster_id: Arc<str>,
    configs: BTreeMap<String, String>,
    mirrors: BTreeMap<Arc<str>, M>,
    has_used_filler_records: bool,
}

impl<M: Into<model::MirrorTopic>> From<Link<M>> for model::Link {
    fn from(old: Link<M>) -> Self {
        Self {
            id: old.id,
            name: old.name,
            destination: old.destination,
            source: old.source,
            source_cluster_id: old.source_cluster_id,
            destination_cluster_id: old.destination_cluster_id,
            configs: old.configs,
            mirrors: into_model(old.mirrors).into_iter().collect(),
            has_used_filler_records: old.has_used_filler_records,
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(in crate::codec) struct MirrorTopic<P = MirrorPartition> {
    name: Arc<str>,
    source_topic: Arc<str>,
    source_topic_id: TopicId,
    destination_topic_id: TopicId,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, String>,
    status: MirrorStatus,
    status_since_ms: i64,
    producer: Option<ProducerIdentity>,
    stop: Option<Stop>,
    partitions: Vec<P>,
    history: History,
    former_source: Option<FormerSource>,
    adopted: Option<Arc<ExistingTopicState>>,
    overridden_source_configs: BTreeMap<String, String>,
    writers: Writers,
    replaced_configs: BTreeMap<String, ReplacedConfig>,
}

impl<P: Into<model::MirrorPartition>> From<MirrorTopic<P>> for model::MirrorTopic {
    fn from(old: MirrorTopic<P>) -> Self {
        Self {
            name: old.name,
            source_topic: old.source_topic,
            source_topic_id: old.source_topic_id,
            destination_topic_id: old.destination_topic_id,
            replication_factor: old.replication_factor,
            configs: old.configs.into(),
            status: old.status,
            status_since_ms: old.status_since_ms,
            producer: old.producer,
            stop: old.stop.map(Into::into),
            partitions: old.partitions.into_iter().map(Into::into).collect(),
            history: old.history,
            former_source: old.former_source.map(|former| Arc::new(former.into())),
            adopted: old.adopted,
            overridden_source_configs: old.overridden_source_configs,
            writers: old.writers,
            replaced_configs: old.replaced_configs,
            ..Default::default()
        }
    }
}

#[derive(Deserialize)]
pub(in crate::codec) struct MirrorPartition {
    first_fields: records::MirrorPartition,
    fill: Option<Fill>,
    missed_deletions: Option<MissedDeletions>,
    lost: Option<LostOffsets>,
    divergence: Option<Divergence>,
    lag_history: Option<Arc<[WatermarkSample]>>,
    last_seen: Option<SourceObservation>,
    keyless: Option<KeylessRecords>,
    deleted_early: Option<EarlyDeletion>,
    fillers: Option<Fillers>,
    fillers_revision: u64,
}

impl From<MirrorPartition> for model::MirrorPartition {
    fn from(old: MirrorPartition) -> Self {
        Self {
            fill: old.fill,
            missed_deletions: old.missed_deletions,
            lost: old.lost,
            divergence: old.divergence,
            lag_history: old.lag_history,
            last_seen: old.last_seen,
            keyless: old.keyless,
            deleted_early: old.deleted_early,
            fillers: old.fillers,
            fillers_revision: old.fillers_revision,
            ..old.first_fields.into()
        }
    }
}

#[derive(Deserialize)]
struct Stop {
    first_fields: records::Stop,
    reversal: Option<Arc<Failback>>,
}

impl From<Stop> for stop::Stop {
    fn from(old: Stop) -> Self {
        Self { reversal: old.reversal, ..old.first_fields.into() }
    }
}

#[derive(Deserialize)]
struct FormerSource {
    first_fields: records::FormerSource,
    remarks: Vec<Arc<str>>,
}

impl From<FormerSource> for failback::FormerSource {
    fn from(old: FormerSource) -> Self {
        Self { remarks: old.remarks, ..old.first_fields.into() }
    }
}

fn into_model<K: Ord, Old: Into<New>, New>(map: BTreeMap<K, Old>) -> BTreeMap<K, Arc<New>> {
    map.into_iter().map(|(key, old)| (key, Arc::new(old.into()))).collect()
}
