//! Encodes every value that is stored or sent between nodes: one version byte, followed by bincode 2 in its
//! standard configuration (variable-length integers, little endian).
//!
//! Only this module depends on bincode, which is unmaintained (RUSTSEC-2025-0141), so that it can be
//! replaced. bincode is positional. Add new enum variants at the end and never reorder fields. Any other
//! change of layout requires a new version.
//!
//! A catalog snapshot has its own version, because the catalog gains fields while commands only gain
//! variants. A build reads all older versions and rejects newer ones.

mod legacy;
#[cfg(test)]
mod tests;
mod v16;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::adoption::ExistingTopicState;
use crate::events::History;
use crate::fail_back::FailBack;
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorPartition, MirrorTopic};

use legacy::{
    CatalogV1, CatalogV2, CatalogV3, CatalogV4, CatalogV5, CatalogV6, CatalogV7, CatalogV8, CatalogV9,
    CatalogV10, CatalogV11, CatalogV12, CatalogV13, CatalogV14,
};

/// The format version of every value except a whole catalog.
pub const VERSION: u8 = 1;

/// The newest format version of a whole catalog. Each version adds the following to version 1, which
/// describes a single-node fleet:
///
/// - 2: fleets of several nodes, with node addresses
/// - 3: the highest assignment epoch of deleted mirrors
/// - 4: stops of mirror topics
/// - 5: the deleted mirrors that are excluded from auto-creation
/// - 6: ACL records
/// - 7: the event history
/// - 8: the producer identities that fill gaps
/// - 9: former sources, for failback
/// - 10: missed deletions
/// - 11: offsets that the source deleted before they were mirrored
/// - 12: divergence from the source
/// - 13: the source's values of the configs that a mirror overrides
/// - 14: the lag history of partitions that are far behind
/// - 15: adopted topics, and promotions that are followed by a reversal
/// - 16: the fields of command level 18
pub const CATALOG_VERSION: u8 = 16;

/// The maximum decoded size. It bounds the allocation that a corrupt length can cause.
const DECODED_BYTES_MAX: usize = 256 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the value is empty: its version byte is missing")]
    Empty,
    #[error("written in format {found}, this build reads up to {reads}: use a newer lockstep")]
    Version { found: u8, reads: u8 },
    #[error("the value is not valid in its format")]
    Malformed(#[source] bincode::error::DecodeError),
    #[error("the value is followed by {0} unexpected bytes")]
    Trailing(usize),
}

impl CodecError {
    /// Returns true if the error may come from a command variant of a newer build. New variants do not change
    /// the format version.
    pub fn may_be_a_newer_kind(&self) -> bool {
        use bincode::error::DecodeError::{OtherString, UnexpectedVariant};
        matches!(self, Self::Malformed(UnexpectedVariant { .. } | OtherString(_)))
    }
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODED_BYTES_MAX>()
}

pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_as(VERSION, value)
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match version(bytes)? {
        (VERSION, body) => decode_body(body),
        (found, _) => Err(CodecError::Version { found, reads: VERSION }),
    }
}

/// Encodes the catalog in the oldest format that can represent its contents, so that older builds can read it
/// during a rolling upgrade.
pub fn encode_catalog(catalog: &Catalog) -> Vec<u8> {
    let Catalog { nodes, clusters, links, fleet, deleted_mirrors: forgotten, acls, events, positions: _ } =
        catalog;
    let (fills, formers) = (
        collect_by_partition(links, |p| p.fill.as_ref()),
        collect_by_mirror(links, |m| m.former_source.as_ref()),
    );
    let missed = collect_by_partition(links, |p| p.missed_deletions.as_ref());
    let lost = collect_by_partition(links, |p| p.lost.as_ref());
    let v7 = (nodes, clusters, links, fleet, forgotten, acls, events, histories(links));
    let divergences = collect_by_partition(links, |p| p.divergence.as_ref());
    let source_configs =
        collect_by_mirror(links, |m| Some(&m.overridden_source_configs).filter(|held| !held.is_empty()));
    let lags = collect_by_partition(links, |p| p.lag_history.as_ref());
    let adopted = collect_by_mirror(links, |m| m.adopted.as_ref());
    let reversals = collect_by_mirror(links, |m| m.stop.as_ref()?.reversal.as_ref());
    let remarks =
        collect_by_mirror(links, |m| Some(&m.former_source.as_ref()?.remarks).filter(|all| !all.is_empty()));
    let additions = v16::Additions::of(catalog);
    match (acls.is_empty(), forgotten.is_empty()) {
        // Nested tuples have the same encoding as one flat tuple.
        _ if additions.is_some() || !adopted.is_empty() || !reversals.is_empty() || !remarks.is_empty() => {
            let v14 = (v7, fills, formers, missed, lost, divergences, source_configs, lags);
            let v15 = (v14, adopted, reversals, remarks);
            match additions {
                Some(additions) => encode_as(CATALOG_VERSION, &(v15, additions)),
                None => encode_as(15, &v15),
            }
        }
        _ if !lags.is_empty() => {
            encode_as(14, &(v7, fills, formers, missed, lost, divergences, source_configs, lags))
        }
        _ if !source_configs.is_empty() => {
            encode_as(13, &(v7, fills, formers, missed, lost, divergences, source_configs))
        }
        _ if !divergences.is_empty() => encode_as(12, &(v7, fills, formers, missed, lost, divergences)),
        _ if !lost.is_empty() => encode_as(11, &(v7, fills, formers, missed, lost)),
        _ if !missed.is_empty() => encode_as(10, &(v7, fills, formers, missed)),
        _ if !formers.is_empty() => encode_as(9, &(v7, fills, formers)),
        _ if !fills.is_empty() => encode_as(8, &(v7, fills)),
        _ if events.count > 0 => encode_as(7, &v7),
        (false, _) => encode_as(6, &(nodes, clusters, links, fleet, forgotten, acls)),
        (true, false) => encode_as(5, &(nodes, clusters, links, fleet, forgotten)),
        (true, true) => encode_as(4, &(nodes, clusters, links, fleet)),
    }
}

/// Decodes a catalog of any supported format version.
///
/// # Errors
/// Returns an error if the version is newer than [`CATALOG_VERSION`], or if the bytes are not a valid
/// catalog.
pub fn decode_catalog(bytes: &[u8]) -> Result<Catalog, CodecError> {
    match version(bytes)? {
        (CATALOG_VERSION, body) => decode_body::<v16::CatalogV16>(body).map(Catalog::from),
        (15, body) => decode_body::<CatalogV15>(body).map(Catalog::from),
        (14, body) => decode_body::<CatalogV14>(body).map(Catalog::from),
        (13, body) => decode_body::<CatalogV13>(body).map(Catalog::from),
        (12, body) => decode_body::<CatalogV12>(body).map(Catalog::from),
        (11, body) => decode_body::<CatalogV11>(body).map(Catalog::from),
        (10, body) => decode_body::<CatalogV10>(body).map(Catalog::from),
        (9, body) => decode_body::<CatalogV9>(body).map(Catalog::from),
        (8, body) => decode_body::<CatalogV8>(body).map(Catalog::from),
        (7, body) => decode_body::<CatalogV7>(body).map(Catalog::from),
        (6, body) => decode_body::<CatalogV6>(body).map(Catalog::from),
        (5, body) => decode_body::<CatalogV5>(body).map(Catalog::from),
        (4, body) => decode_body::<CatalogV4>(body).map(Catalog::from),
        (3, body) => decode_body::<CatalogV3>(body).map(Catalog::from),
        (2, body) => decode_body::<CatalogV2>(body).map(Catalog::from),
        (1, body) => decode_body::<CatalogV1>(body).map(Catalog::from),
        (found, _) => Err(CodecError::Version { found, reads: CATALOG_VERSION }),
    }
}

/// Checks that this build can read the catalog that starts with these bytes. The rest of the catalog does not
/// have to be available yet.
///
/// # Errors
/// Returns [`CodecError::Version`] or [`CodecError::Empty`].
pub fn check_catalog_version(first_bytes: &[u8]) -> Result<(), CodecError> {
    match version(first_bytes)? {
        (1..=CATALOG_VERSION, _) => Ok(()),
        (found, _) => Err(CodecError::Version { found, reads: CATALOG_VERSION }),
    }
}

/// Encodes `value` after the given version byte.
///
/// # Panics
/// Panics if serde cannot determine the length of a sequence. No type in this workspace has that problem.
fn encode_as<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![version];
    bincode::serde::encode_into_std_write(value, &mut bytes, config()).expect("encoding to memory");
    bytes
}

fn version(bytes: &[u8]) -> Result<(u8, &[u8]), CodecError> {
    bytes.split_first().map(|(version, body)| (*version, body)).ok_or(CodecError::Empty)
}

fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    let (value, used) = bincode::serde::decode_from_slice(body, config()).map_err(CodecError::Malformed)?;
    if used != body.len() {
        return Err(CodecError::Trailing(body.len() - used));
    }
    Ok(value)
}

#[derive(Deserialize)]
struct CatalogV15 {
    before: CatalogV14,
    adopted: BTreeMap<MirrorKey, Arc<ExistingTopicState>>,
    reversals: BTreeMap<MirrorKey, Arc<FailBack>>,
    remarks: BTreeMap<MirrorKey, Vec<Arc<str>>>,
}

impl From<CatalogV15> for Catalog {
    fn from(CatalogV15 { before, adopted, reversals, remarks }: CatalogV15) -> Self {
        let mut catalog = Self::from(before);
        legacy::set_by_mirror(&mut catalog, adopted, |mirror, found| mirror.adopted = Some(found));
        legacy::set_by_mirror(&mut catalog, reversals, |mirror, reversal| {
            if let Some(stop) = &mut mirror.stop {
                stop.reversal = Some(reversal);
            }
        });
        legacy::set_by_mirror(&mut catalog, remarks, |mirror, remarks| {
            if let Some(former) = &mut mirror.former_source {
                Arc::make_mut(former).remarks = remarks;
            }
        });
        catalog
    }
}

/// Collects an optional field from every mirror topic that has it.
fn collect_by_mirror<'a, T>(
    links: &'a BTreeMap<LinkId, Arc<Link>>,
    field: impl Fn(&'a MirrorTopic) -> Option<&'a T>,
) -> BTreeMap<MirrorKey, &'a T> {
    let mirrors = links.values().flat_map(|link| link.mirrors.values().map(move |mirror| (link, mirror)));
    mirrors.filter_map(|(link, mirror)| Some((link.key(&mirror.name), field(mirror)?))).collect()
}

/// Collects an optional field from every partition that has it.
fn collect_by_partition<'a, T>(
    links: &'a BTreeMap<LinkId, Arc<Link>>,
    field: impl Fn(&'a MirrorPartition) -> Option<&'a T>,
) -> BTreeMap<MirrorKey, BTreeMap<u32, &'a T>> {
    let mirrors =
        links.values().flat_map(|link| link.mirrors.iter().map(|(topic, mirror)| (link.key(topic), mirror)));
    let all = mirrors.map(|(key, mirror)| {
        let partitions = (0..).zip(&mirror.partitions);
        (key, partitions.filter_map(|(index, p)| Some((index, field(p)?))).collect::<BTreeMap<_, _>>())
    });
    all.filter(|(_, by_partition)| !by_partition.is_empty()).collect()
}

/// Collects the non-empty histories, by link and topic.
fn histories(links: &BTreeMap<LinkId, Arc<Link>>) -> BTreeMap<&LinkId, BTreeMap<&Arc<str>, &History>> {
    let by_link = links.iter().map(|(id, link)| {
        let mirrors = link.mirrors.iter().map(|(topic, mirror)| (topic, &mirror.history));
        (id, mirrors.filter(|(_, history)| !history.is_empty()).collect::<BTreeMap<_, _>>())
    });
    by_link.filter(|(_, by_topic)| !by_topic.is_empty()).collect()
}
