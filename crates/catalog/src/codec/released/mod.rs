//! The frozen layouts of everything that a released build stores or sends. They must never change.
//!
//! - [`records`]: copies of the model types that gain fields, as formats 4 to 15 lay them out.
//! - [`snapshot`]: formats 4 to 15, and their conversion from and to a [`Catalog`].
//! - [`format_16`], [`format_17`] and [`format_18`]: these formats, and their conversion from and to a [`Catalog`].
//! - [`early`]: formats 1 to 3, which are only read.
//! - [`shared`]: the types that released builds and this build have in common, with their fields pinned.
//!
//! No code here names a field that was added after the last release. Decoding gives such a field its default
//! value, and [`encode`] detects that the field is in use.

// A `..Default::default()` tail stands for the fields that a model type gains after the release.
#![allow(clippy::needless_update)]

mod early;
pub(super) mod format_16;
pub(super) mod format_17;
pub(super) mod format_18;
mod records;
mod shared;
pub(super) mod snapshot;

use super::{CodecError, decode_body, encode_as};
use crate::model::Catalog;
use snapshot::Snapshot;

/// The newest catalog format whose layout this module holds.
pub(super) const VERSION: u8 = 18;

/// The command level of the release that writes [`VERSION`].
pub(super) const LEVEL: u32 = 20;

/// The command level of the last release that does not read format 18.
pub(super) const LEVEL_OF_FORMAT_17: u32 = 19;

/// The command level of the last release that does not read format 17.
pub(super) const LEVEL_OF_FORMAT_16: u32 = 18;

/// Decodes a catalog of a format from 1 to [`VERSION`].
pub(super) fn decode(version: u8, body: &[u8]) -> Result<Catalog, CodecError> {
    let snapshot = match version {
        1 => decode_body::<early::CatalogV1>(body)?.into(),
        2 => decode_body::<early::CatalogV2>(body)?.into(),
        3 => decode_body::<early::CatalogV3>(body)?.into(),
        16 => return decode_body::<format_16::Catalog>(body).map(Catalog::from),
        17 => return decode_body::<format_17::Catalog>(body).map(Catalog::from),
        18 => return decode_body::<format_18::Catalog>(body).map(Catalog::from),
        _ => Snapshot::decode(version, body)?,
    };
    Ok(snapshot.into())
}

/// Encodes the catalog in the oldest released format that holds all of it. Returns `None` if converting the
/// catalog to each released layout and back changes it, or if every member is above [`LEVEL`].
///
/// The conversion cannot detect a new enum variant, because the released layouts share their enums with the
/// model. Such a variant occurs only at a level where the fleet admits no older build. That build must then
/// report a newer format, and not a damaged snapshot, so the level sets the oldest format.
pub(super) fn encode(catalog: &Catalog) -> Option<Vec<u8>> {
    // A catalog without members reports the level of this build.
    let level = if catalog.nodes.is_empty() { 0 } else { catalog.level() };
    let older = match level {
        ..=LEVEL_OF_FORMAT_16 => {
            encode_up_to_15(catalog).or_else(|| encode_16(catalog)).or_else(|| encode_17(catalog))
        }
        LEVEL_OF_FORMAT_17 => encode_17(catalog),
        LEVEL => None,
        _ => return None,
    };
    older.or_else(|| encode_18(catalog))
}

fn encode_up_to_15(catalog: &Catalog) -> Option<Vec<u8>> {
    let snapshot = Snapshot::from(catalog);
    let bytes = snapshot.encode(snapshot.oldest_version());
    (Catalog::from(snapshot) == *catalog).then_some(bytes)
}

fn encode_16(catalog: &Catalog) -> Option<Vec<u8>> {
    let frozen: format_16::Catalog = catalog.into();
    let bytes = encode_as(16, &frozen);
    (Catalog::from(frozen) == *catalog).then_some(bytes)
}

fn encode_17(catalog: &Catalog) -> Option<Vec<u8>> {
    let frozen = format_17::Catalog::from(catalog);
    let bytes = encode_as(17, &frozen);
    (Catalog::from(frozen) == *catalog).then_some(bytes)
}

fn encode_18(catalog: &Catalog) -> Option<Vec<u8>> {
    let frozen = format_18::Catalog::from(catalog);
    let bytes = encode_as(18, &frozen);
    (Catalog::from(frozen) == *catalog).then_some(bytes)
}
