//! The frozen layouts of everything that a released build stores or sends. They must never change.
//!
//! - [`records`]: copies of the model types that gain fields, as formats 4 to 15 lay them out.
//! - [`snapshot`]: formats 4 to 15, and their conversion from and to a [`Catalog`].
//! - [`early`]: formats 1 to 3, which are only read.
//! - [`shared`]: the types that released builds and this build have in common, with their fields pinned.
//!
//! No code here names a field that was added after the release. Decoding gives such a field its default
//! value, and [`encode`] detects that the field is in use.

// A `..Default::default()` tail stands for the fields that a model type gains after the release.
#![allow(clippy::needless_update)]

mod early;
mod records;
mod shared;
pub(super) mod snapshot;

use super::{CodecError, decode_body};
use crate::model::Catalog;
use snapshot::Snapshot;

/// The newest catalog format that a released build reads.
pub(super) const VERSION: u8 = 15;

/// Decodes a catalog of a format from 1 to [`VERSION`].
pub(super) fn decode(version: u8, body: &[u8]) -> Result<Catalog, CodecError> {
    let snapshot = match version {
        1 => decode_body::<early::CatalogV1>(body)?.into(),
        2 => decode_body::<early::CatalogV2>(body)?.into(),
        3 => decode_body::<early::CatalogV3>(body)?.into(),
        _ => Snapshot::decode(version, body)?,
    };
    Ok(snapshot.into())
}

/// Encodes the catalog in the oldest released format that holds all of it. Returns `None` if converting the
/// catalog to the released layout and back changes it.
pub(super) fn encode(catalog: &Catalog) -> Option<Vec<u8>> {
    let snapshot = Snapshot::from(catalog);
    let bytes = snapshot.encode(snapshot.oldest_version());
    (Catalog::from(snapshot) == *catalog).then_some(bytes)
}
