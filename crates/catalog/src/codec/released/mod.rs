//! The frozen layouts of everything that a released build stores or sends. They must never change.
//!
//! - [`records`]: copies of the model types that gain fields, as formats 4 to 15 lay them out.
//! - [`snapshot`]: formats 4 to 15, and their conversion to a [`Catalog`].
//! - [`format_16`] and [`format_17`]: these formats, and their conversion to a [`Catalog`].
//! - [`format_18`], [`format_19`] and [`format_20`]: these formats, and their conversion from and to a [`Catalog`]. Each builds
//!   on the one before it, and only the last is written.
//! - [`shared`]: the types that released builds and this build have in common, with their fields pinned.
//!
//! No code here names a field that was added after the last release. Decoding gives such a field its default
//! value, and [`encode`] detects that the field is in use.

// A `..Default::default()` tail stands for the fields that a model type gains after the release.
#![allow(clippy::needless_update)]

pub(super) mod format_16;
pub(super) mod format_17;
pub(super) mod format_18;
pub(super) mod format_19;
pub(super) mod format_20;
mod records;
mod shared;
pub(super) mod snapshot;

use super::{CodecError, decode_body, encode_as};
use crate::model::Catalog;
use snapshot::Snapshot;

/// The oldest catalog format that a release wrote.
pub(super) const OLDEST_VERSION: u8 = 4;

/// The newest catalog format whose layout this module holds.
pub(super) const VERSION: u8 = 20;

/// The command level of the release that writes [`VERSION`].
pub(super) const LEVEL: u32 = 22;

/// Decodes a catalog of a format from [`OLDEST_VERSION`] to [`VERSION`].
pub(super) fn decode(version: u8, body: &[u8]) -> Result<Catalog, CodecError> {
    match version {
        16 => decode_body::<format_16::Catalog>(body).map(Catalog::from),
        17 => decode_body::<format_17::Catalog>(body).map(Catalog::from),
        18 => decode_body::<format_18::Catalog>(body).map(Catalog::from),
        19 => decode_body::<format_19::Catalog>(body).map(Catalog::from),
        20 => decode_body::<format_20::Catalog>(body).map(Catalog::from),
        _ => Snapshot::decode(version, body).map(Catalog::from),
    }
}

/// Encodes the catalog in the format [`VERSION`]. Returns `None` if converting the catalog to that layout and back
/// changes it, or if every member is above [`LEVEL`].
///
/// The conversion cannot detect a new enum variant, because the released layouts share their enums with the
/// model. Such a variant occurs only at a level where the fleet admits no older build. That build must then
/// report a newer format, and not a damaged snapshot, so the level decides too.
pub(super) fn encode(catalog: &Catalog) -> Option<Vec<u8>> {
    // A catalog without members reports the level of this build.
    if !catalog.nodes.is_empty() && catalog.level() > LEVEL {
        return None;
    }
    let frozen = format_20::Catalog::from(catalog);
    let bytes = encode_as(VERSION, &frozen);
    (Catalog::from(frozen) == *catalog).then_some(bytes)
}
