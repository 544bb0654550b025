//! The bytes of everything durable or sent between nodes: one version byte, then bincode 2
//! (standard configuration: variable-length integers, little endian).
//!
//! The only module that names bincode (unmaintained upstream, RUSTSEC-2025-0141), so that it can
//! be replaced. bincode is positional: new enum kinds go to the end, fields are never reordered;
//! any other change of shape is a new version.
//!
//! The catalog as a whole (in snapshots) has a version of its own, because its shape grows where
//! commands only get new kinds. A build reads every older version; a newer one it refuses.

mod older;
#[cfg(test)]
mod tests;
mod v16;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::adoption::FoundTopic;
use crate::events::History;
use crate::fail_back::FailBack;
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorPartition, MirrorTopic};

use older::{
    CatalogV1, CatalogV2, CatalogV3, CatalogV4, CatalogV5, CatalogV6, CatalogV7, CatalogV8, CatalogV9,
    CatalogV10, CatalogV11, CatalogV12, CatalogV13, CatalogV14,
};

/// Version of every value but a whole catalog.
pub const VERSION: u8 = 1;

/// Version of a whole catalog as this build writes it. 1: a fleet of one, its nodes without address. 2: it
/// doesn't know which assignment epochs deleted mirrors had. 3: its mirror topics don't stop. 4: its
/// links forget which mirrors were deleted. 5: it doesn't know who wrote which ACLs. 6: it doesn't know what
/// has happened. 7: it fills no gaps. 8: no source becomes a mirror. 9: mirrors miss no deletions. 10: no source
/// deletes what isn't mirrored yet. 11: no mirror is known to differ from its source. 12: it doesn't know what sources have for
/// the configs that mirrors hold. 13: nor since when mirrors have been far behind. 14: no topic is adopted, and no
/// promotion goes on with a reversal. 15: it has none of the fields of command level 18.
pub const CATALOG_VERSION: u8 = 16;

/// Decoding stops beyond this: a bound on what a corrupt length can make us allocate.
const DECODED_BYTES_MAX: usize = 256 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("empty value: not even a version byte")]
    Empty,
    #[error("written in format {found}, this build reads up to {reads}: use a newer lockstep")]
    Version { found: u8, reads: u8 },
    #[error("not a valid value of its format")]
    Malformed(#[source] bincode::error::DecodeError),
    #[error("{0} bytes behind the value's end")]
    Trailing(usize),
}

impl CodecError {
    /// A newer build's kinds of commands, which come without a new version, look like this.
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

/// As a build before this one can read it, as long as there is nothing in it that the other wouldn't know: a
/// fleet is upgraded node by node.
pub fn encode_catalog(catalog: &Catalog) -> Vec<u8> {
    let Catalog { nodes, clusters, links, fleet, forgotten, acls, events, positions: _ } = catalog;
    let (fills, formers) =
        (of_partitions(links, |p| p.fill.as_ref()), of_mirrors(links, |m| m.former.as_ref()));
    let missed = of_partitions(links, |p| p.missed.as_ref());
    let lost = of_partitions(links, |p| p.lost.as_ref());
    let to_histories = (nodes, clusters, links, fleet, forgotten, acls, events, histories(links));
    let parted = of_partitions(links, |p| p.parted.as_ref());
    let held = of_mirrors(links, |m| Some(&m.held_at_source).filter(|held| !held.is_empty()));
    let behind = of_partitions(links, |p| p.behind.as_ref());
    let adopted = of_mirrors(links, |m| m.adopted.as_ref());
    let reversals = of_mirrors(links, |m| m.stop.as_ref()?.reversal.as_ref());
    let remarks = of_mirrors(links, |m| Some(&m.former.as_ref()?.remarks).filter(|all| !all.is_empty()));
    let additions = v16::Additions::of(catalog);
    match (acls.is_empty(), forgotten.is_empty()) {
        // A tuple of tuples has the bytes of one.
        _ if additions.is_some() || !adopted.is_empty() || !reversals.is_empty() || !remarks.is_empty() => {
            let v14 = (to_histories, fills, formers, missed, lost, parted, held, behind);
            let v15 = (v14, adopted, reversals, remarks);
            match additions {
                Some(additions) => encode_as(CATALOG_VERSION, &(v15, additions)),
                None => encode_as(15, &v15),
            }
        }
        _ if !behind.is_empty() => {
            encode_as(14, &(to_histories, fills, formers, missed, lost, parted, held, behind))
        }
        _ if !held.is_empty() => encode_as(13, &(to_histories, fills, formers, missed, lost, parted, held)),
        _ if !parted.is_empty() => encode_as(12, &(to_histories, fills, formers, missed, lost, parted)),
        _ if !lost.is_empty() => encode_as(11, &(to_histories, fills, formers, missed, lost)),
        _ if !missed.is_empty() => encode_as(10, &(to_histories, fills, formers, missed)),
        _ if !formers.is_empty() => encode_as(9, &(to_histories, fills, formers)),
        _ if !fills.is_empty() => encode_as(8, &(to_histories, fills)),
        _ if events.count > 0 => encode_as(7, &to_histories),
        (false, _) => encode_as(6, &(nodes, clusters, links, fleet, forgotten, acls)),
        (true, false) => encode_as(5, &(nodes, clusters, links, fleet, forgotten)),
        (true, true) => encode_as(4, &(nodes, clusters, links, fleet)),
    }
}

/// # Errors
/// A newer version than [`CATALOG_VERSION`], or bytes that are none.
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

/// Whether a whole catalog that begins so is of a version that this build reads: all of it may still be on
/// its way.
///
/// # Errors
/// [`CodecError::Version`], [`CodecError::Empty`].
pub fn check_catalog_version(beginning: &[u8]) -> Result<(), CodecError> {
    match version(beginning)? {
        (1..=CATALOG_VERSION, _) => Ok(()),
        (found, _) => Err(CodecError::Version { found, reads: CATALOG_VERSION }),
    }
}

/// # Panics
/// Never for the types of this workspace: encoding to memory fails only for types that serde
/// can't size (none here).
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
    adopted: BTreeMap<MirrorKey, Arc<FoundTopic>>,
    reversals: BTreeMap<MirrorKey, Arc<FailBack>>,
    remarks: BTreeMap<MirrorKey, Vec<Arc<str>>>,
}

impl From<CatalogV15> for Catalog {
    fn from(CatalogV15 { before, adopted, reversals, remarks }: CatalogV15) -> Self {
        let mut catalog = Self::from(before);
        older::of_mirrors(&mut catalog, adopted, |mirror, found| mirror.adopted = Some(found));
        older::of_mirrors(&mut catalog, reversals, |mirror, reversal| {
            if let Some(stop) = &mut mirror.stop {
                stop.reversal = Some(reversal);
            }
        });
        older::of_mirrors(&mut catalog, remarks, |mirror, remarks| {
            if let Some(former) = &mut mirror.former {
                Arc::make_mut(former).remarks = remarks;
            }
        });
        catalog
    }
}

/// Of the mirror topics that have one.
fn of_mirrors<'a, T>(
    links: &'a BTreeMap<LinkId, Arc<Link>>,
    of: impl Fn(&'a MirrorTopic) -> Option<&'a T>,
) -> BTreeMap<MirrorKey, &'a T> {
    let mirrors = links.values().flat_map(|link| link.mirrors.values().map(move |mirror| (link, mirror)));
    mirrors.filter_map(|(link, mirror)| Some((link.key(&mirror.name), of(mirror)?))).collect()
}

/// Of the partitions that have one.
fn of_partitions<'a, T>(
    links: &'a BTreeMap<LinkId, Arc<Link>>,
    of: impl Fn(&'a MirrorPartition) -> Option<&'a T>,
) -> BTreeMap<MirrorKey, BTreeMap<u32, &'a T>> {
    let mirrors =
        links.values().flat_map(|link| link.mirrors.iter().map(|(topic, mirror)| (link.key(topic), mirror)));
    let all = mirrors.map(|(key, mirror)| {
        let partitions = (0..).zip(&mirror.partitions);
        (key, partitions.filter_map(|(index, p)| Some((index, of(p)?))).collect::<BTreeMap<_, _>>())
    });
    all.filter(|(_, of_mirror)| !of_mirror.is_empty()).collect()
}

/// Of the mirror topics that have one.
fn histories(links: &BTreeMap<LinkId, Arc<Link>>) -> BTreeMap<&LinkId, BTreeMap<&Arc<str>, &History>> {
    let of = links.iter().map(|(id, link)| {
        let mirrors = link.mirrors.iter().map(|(topic, mirror)| (topic, &mirror.history));
        (id, mirrors.filter(|(_, history)| !history.is_empty()).collect::<BTreeMap<_, _>>())
    });
    of.filter(|(_, of_link)| !of_link.is_empty()).collect()
}
