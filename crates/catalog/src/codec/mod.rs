//! Encodes every value that is stored or sent between nodes: one version byte, followed by bincode 2 in its
//! standard configuration (variable-length integers, little endian).
//!
//! Only this module depends on bincode, which is unmaintained (RUSTSEC-2025-0141), so that it can be
//! replaced. bincode is positional. Renaming a field or variant is safe, and reordering is not.
//!
//! A catalog snapshot has its own version, because the catalog gains fields while commands only gain
//! variants. The current format is the derived encoding of [`Catalog`]. The module `released` holds the
//! frozen layouts of the older formats. A build reads the formats of all releases and rejects newer ones. It writes
//! only its own format and the one before it.
//!
//! # One new format version a release
//!
//! [`CATALOG_VERSION`] rises at most once between two releases. Its layout may change freely until it is
//! released, and never afterwards. The first change of layout after a release therefore starts by freezing
//! the released format:
//!
//! 1. Record a snapshot from the released commit in `tests/it/recorded`, with every field in use.
//! 2. Copy the model types that gain fields into `released`, with conversions in both directions. Add the
//!    format to `released::decode`, let `released::encode` write it instead of its predecessor, and pin the other
//!    new types in `released::shared`.
//! 3. Raise `released::VERSION`, which also raises [`CATALOG_VERSION`], and set `released::LEVEL`.
//!
//! # Adding a field
//!
//! 1. Add the field to [`Catalog`], `Link` or `MirrorTopic`, without a serde attribute. The encoding needs no other
//!    edit. An older snapshot yields the field's default value. For the types of a link's operation, the compiler
//!    asks for that value in `released::format_17` and `released::format_18`.
//! 2. Let `apply` set the field only at a command level that is not released yet ([`crate::fleet::LEVEL`]).
//!    The field then keeps its default value while the fleet has a node of the previous release, and [`encode_catalog`]
//!    keeps writing snapshots that this node reads.
//! 3. The test `the_current_layout_changes_only_on_purpose` now fails, as a reminder of the rule above. Record
//!    the new fingerprint there.
//! 4. Decide what a link's [recovery record](crate::recovery) keeps of the field.
//!
//! Every other released struct is pinned in `released::shared`, so a new field in it fails the build. Put the
//! field into one of the types above instead. A released command never gains a field: add a new [`Action`]
//! variant. A new variant of any enum goes at the end, and must also be used only at an unreleased level.
//! For that, raise [`crate::fleet::LEVEL`] once a release, add a [`Feature`](crate::Feature) with that level, and
//! return it from [`Action::level`](crate::Action::level) for every action that can carry the variant.
//!
//! [`Action`]: crate::Action

mod released;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::model::Catalog;

/// The format version of every value except a whole catalog.
pub const VERSION: u8 = 1;

/// The newest format version of a whole catalog. No release writes it yet, so its layout may still change.
pub const CATALOG_VERSION: u8 = released::VERSION + 1;

/// The maximum decoded size. It bounds the allocation that a corrupt length can cause.
const DECODED_BYTES_MAX: usize = 256 * 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the value is empty: its version byte is missing")]
    Empty,
    #[error("written in format {found}, this build reads up to {reads}: use a newer lockstep")]
    Version { found: u8, reads: u8 },
    #[error("written in format {0}, which only unreleased builds wrote")]
    Unreleased(u8),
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

/// Encodes the catalog. While a member cannot read [`CATALOG_VERSION`], this uses the format before it, provided that
/// this format can represent the contents.
pub fn encode_catalog(catalog: &Catalog) -> Vec<u8> {
    released::encode(catalog).unwrap_or_else(|| encode_current_catalog(catalog))
}

/// Encodes the catalog in [`CATALOG_VERSION`], whatever its members can read.
pub(crate) fn encode_current_catalog(catalog: &Catalog) -> Vec<u8> {
    encode_as(CATALOG_VERSION, catalog)
}

/// Decodes a catalog of any supported format version.
///
/// # Errors
/// Returns an error if the version is newer than [`CATALOG_VERSION`] or older than any release, or if the bytes are not a valid
/// catalog.
pub fn decode_catalog(bytes: &[u8]) -> Result<Catalog, CodecError> {
    check_catalog_version(bytes)?;
    match version(bytes)? {
        (CATALOG_VERSION, body) => decode_body(body),
        (older, body) => released::decode(older, body),
    }
}

/// Checks that this build can read the catalog that starts with these bytes. The rest of the catalog does not
/// have to be available yet.
///
/// # Errors
/// Returns [`CodecError::Version`], [`CodecError::Unreleased`] or [`CodecError::Empty`].
pub fn check_catalog_version(first_bytes: &[u8]) -> Result<(), CodecError> {
    match version(first_bytes)? {
        (released::OLDEST_VERSION..=CATALOG_VERSION, _) => Ok(()),
        (found @ 1..released::OLDEST_VERSION, _) => Err(CodecError::Unreleased(found)),
        (found, _) => Err(CodecError::Version { found, reads: CATALOG_VERSION }),
    }
}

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

fn decode_body<T: DeserializeOwned>(mut body: &[u8]) -> Result<T, CodecError> {
    let value = read(&mut body)?;
    expect_end(body)?;
    Ok(value)
}

/// Decodes one value from the start of `rest`, and advances `rest` past it.
fn read<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<T, CodecError> {
    let (value, used) = bincode::serde::decode_from_slice(rest, config()).map_err(CodecError::Malformed)?;
    *rest = &rest[used..];
    Ok(value)
}

fn expect_end(rest: &[u8]) -> Result<(), CodecError> {
    if rest.is_empty() { Ok(()) } else { Err(CodecError::Trailing(rest.len())) }
}
