//! Catalog formats 4 to 15. Each format appends sections to the bytes of the previous format.
//!
//! The links keep the layout of format 4. A field that a mirror topic or a partition gained later is stored
//! in a section of its own, keyed by the mirror topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::records::{Cluster, Fleet, FormerSource, Link, Node};
use crate::acls::AclRecord;
use crate::adoption::ExistingTopicState;
use crate::codec::{CodecError, expect_end, read};
use crate::events::{Events, History};
use crate::failback::Failback;
use crate::fill::Fill;
use crate::model::{
    Catalog, Divergence, LinkId, LostOffsets, MirrorKey, MirrorPartition, MirrorTopic, MissedDeletions,
    NodeId, WatermarkSample,
};

type ByMirror<T> = BTreeMap<MirrorKey, T>;
type ByPartition<T> = ByMirror<BTreeMap<u32, T>>;

/// Declares [`Snapshot`] from its sections in stored order, each with the first format that has it.
macro_rules! sections {
    ($($since:literal => $name:ident: $type:ty,)*) => {
        /// A catalog in the layout of format 15. The sections that an older format lacks are empty.
        #[derive(Default)]
        #[cfg_attr(test, derive(serde::Deserialize))]
        pub(in crate::codec) struct Snapshot {
            $(pub(super) $name: $type,)*
        }

        impl Snapshot {
            pub(super) fn decode(version: u8, mut body: &[u8]) -> Result<Self, CodecError> {
                let mut snapshot = Self::default();
                $(if version >= $since {
                    snapshot.$name = read(&mut body)?;
                })*
                expect_end(body)?;
                Ok(snapshot)
            }
        }
    };
}

sections! {
    4 => nodes: BTreeMap<NodeId, Node>,
    4 => clusters: BTreeMap<Arc<str>, Cluster>,
    4 => links: BTreeMap<LinkId, Link>,
    4 => fleet: Fleet,
    5 => deleted_mirrors: BTreeMap<LinkId, Arc<crate::PersistentSet<Arc<str>>>>,
    6 => acls: BTreeMap<LinkId, Arc<AclRecord>>,
    7 => events: Arc<Events>,
    7 => histories: BTreeMap<LinkId, BTreeMap<Arc<str>, History>>,
    8 => fills: ByPartition<Fill>,
    9 => former_sources: ByMirror<FormerSource>,
    10 => missed_deletions: ByPartition<MissedDeletions>,
    11 => lost: ByPartition<LostOffsets>,
    12 => divergences: ByPartition<Divergence>,
    13 => overridden_source_configs: ByMirror<BTreeMap<String, String>>,
    14 => lag_histories: ByPartition<Arc<[WatermarkSample]>>,
    15 => adopted: ByMirror<Arc<ExistingTopicState>>,
    15 => reversals: ByMirror<Arc<Failback>>,
    15 => former_source_remarks: ByMirror<Vec<Arc<str>>>,
}

impl From<Snapshot> for Catalog {
    fn from(old: Snapshot) -> Self {
        let mut catalog = Self {
            nodes: old.nodes.into_iter().map(|(id, node)| (id, node.into())).collect(),
            clusters: old
                .clusters
                .into_iter()
                .map(|(name, cluster)| (name, Arc::new(cluster.into())))
                .collect(),
            links: old.links.into_iter().map(|(id, link)| (id, Arc::new(link.into()))).collect(),
            fleet: old.fleet.into(),
            deleted_mirrors: old.deleted_mirrors,
            acls: old.acls,
            events: old.events,
            ..Default::default()
        };
        let histories = old.histories.into_iter().flat_map(|(link, by_topic)| {
            by_topic
                .into_iter()
                .map(move |(topic, history)| (MirrorKey { link: link.clone(), topic }, history))
        });
        set_by_mirror(&mut catalog, histories, |m, history| m.history = history);
        set_by_partition(&mut catalog, old.fills, |p| &mut p.fill);
        set_by_mirror(&mut catalog, old.former_sources, |m, former| {
            m.former_source = Some(Arc::new(former.into()))
        });
        set_by_partition(&mut catalog, old.missed_deletions, |p| &mut p.missed_deletions);
        set_by_partition(&mut catalog, old.lost, |p| &mut p.lost);
        set_by_partition(&mut catalog, old.divergences, |p| &mut p.divergence);
        set_by_mirror(&mut catalog, old.overridden_source_configs, |m, configs| {
            m.overridden_source_configs = configs
        });
        set_by_partition(&mut catalog, old.lag_histories, |p| &mut p.lag_history);
        set_by_mirror(&mut catalog, old.adopted, |m, existing| m.adopted = Some(existing));
        set_by_mirror(&mut catalog, old.reversals, |m, reversal| {
            if let Some(stop) = &mut m.stop {
                stop.reversal = Some(reversal);
            }
        });
        set_by_mirror(&mut catalog, old.former_source_remarks, |m, remarks| {
            if let Some(former) = &mut m.former_source {
                Arc::make_mut(former).remarks = remarks;
            }
        });
        catalog
    }
}

/// Stores the values of a section in the mirror topics that they belong to.
fn set_by_mirror<T>(
    catalog: &mut Catalog,
    section: impl IntoIterator<Item = (MirrorKey, T)>,
    set: impl Fn(&mut MirrorTopic, T),
) {
    for (key, value) in section {
        let link = catalog.links.get_mut(&key.link).map(Arc::make_mut);
        if let Some(mirror) = link.and_then(|link| link.mirrors.get_mut(&key.topic)) {
            set(Arc::make_mut(mirror), value);
        }
    }
}

/// Stores the values of a section in the partitions that they belong to.
fn set_by_partition<T>(
    catalog: &mut Catalog,
    section: ByPartition<T>,
    field: impl Fn(&mut MirrorPartition) -> &mut Option<T>,
) {
    set_by_mirror(catalog, section, |mirror, values| {
        for (index, value) in values {
            if let Some(partition) = mirror.partitions.get_mut(index as usize) {
                *field(partition) = Some(value);
            }
        }
    });
}
