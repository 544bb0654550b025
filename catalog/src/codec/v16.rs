//! Catalog format 16: format 15, followed by the fields that command level 18 introduced.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{CatalogV15, collect_by_mirror, collect_by_partition, legacy};
use crate::model::{Catalog, EarlyDeletion, KeylessRecords, MirrorKey, SourceObservation};
use crate::positions::SavedPositions;
use crate::writers::Writers;

type ByPartition<T> = BTreeMap<MirrorKey, BTreeMap<u32, T>>;

/// The fields that format 16 adds. Only values that differ from their default are listed.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Additions {
    writers: BTreeMap<MirrorKey, Writers>,
    last_seen: ByPartition<SourceObservation>,
    keyless: ByPartition<KeylessRecords>,
    positions: Arc<SavedPositions>,
    deleted_early: ByPartition<EarlyDeletion>,
}

impl Additions {
    /// Returns `None` when an older format holds the whole catalog.
    pub(super) fn of(catalog: &Catalog) -> Option<Self> {
        let links = &catalog.links;
        let writers =
            collect_by_mirror(links, |m| Some(&m.writers).filter(|writers| **writers != Writers::default()));
        let additions = Self {
            writers: cloned(writers),
            last_seen: cloned_by_partition(collect_by_partition(links, |p| p.last_seen.as_ref())),
            keyless: cloned_by_partition(collect_by_partition(links, |p| p.keyless.as_ref())),
            positions: catalog.positions.clone(),
            deleted_early: cloned_by_partition(collect_by_partition(links, |p| p.deleted_early.as_ref())),
        };
        (additions != Self::default()).then_some(additions)
    }
}

fn cloned<K: Ord, T: Clone>(values: BTreeMap<K, &T>) -> BTreeMap<K, T> {
    values.into_iter().map(|(key, value)| (key, value.clone())).collect()
}

fn cloned_by_partition<T: Clone>(values: ByPartition<&T>) -> ByPartition<T> {
    values.into_iter().map(|(key, by_partition)| (key, cloned(by_partition))).collect()
}

#[derive(Deserialize)]
pub(super) struct CatalogV16 {
    before: CatalogV15,
    additions: Additions,
}

impl From<CatalogV16> for Catalog {
    fn from(CatalogV16 { before, additions }: CatalogV16) -> Self {
        let Additions { writers, last_seen, keyless, positions, deleted_early } = additions;
        let mut catalog = Self { positions, ..Self::from(before) };
        legacy::set_by_mirror(&mut catalog, writers, |mirror, writers| mirror.writers = writers);
        legacy::set_by_partition(&mut catalog, last_seen, |partition, seen| partition.last_seen = Some(seen));
        legacy::set_by_partition(&mut catalog, keyless, |partition, keyless| {
            partition.keyless = Some(keyless)
        });
        legacy::set_by_partition(&mut catalog, deleted_early, |p, deleted| p.deleted_early = Some(deleted));
        catalog
    }
}
