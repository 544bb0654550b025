//! Encodes a record as [`MAGIC`], [`VERSION`] and one zstd frame with a checksum. The frame holds a catalog snapshot
//! in the current format. The records of 0.3.0 to 0.5.0 have format 18, or format 20 for a way back.

use std::io::{self, Read};
use std::sync::Arc;

use super::{LinkRecord, RecordedMirrors, check, released};
use crate::codec::{self, CodecError};

const MAGIC: &[u8] = b"LSRR";
const VERSION: u8 = 1;
/// The fastest level, because a manager compresses on the runtime of its data path.
const COMPRESSION_LEVEL: i32 = 1;

/// One command carries the whole record, and any node can forward 8 MiB.
pub const ENCODED_BYTES_MAX: usize = 7 * 1024 * 1024;
/// A topic takes about 1.2 kB and an ACL about 70 bytes, so 20,000 topics and 200,000 ACLs fit.
const SNAPSHOT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A tag or a short length takes one byte in a snapshot, and about 30 in memory. A partition has 15 of them.
const SMALL_VALUES_MAX: usize = 8_000_000;

/// The text completes a sentence whose subject is the record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("is damaged: {0}")]
    Damaged(String),
    #[error("has the newer format {found}, and this build reads up to {reads}: use a newer lockstep")]
    Newer { found: u8, reads: u8 },
    #[error("exceeds the limit of {0} bytes")]
    TooLarge(usize),
    #[error("has too many topics, partitions or ACLs")]
    TooManyValues,
}

/// A record as its topic holds it.
pub struct EncodedRecord {
    pub bytes: Vec<u8>,
    /// The limit that the whole record would exceed. The bytes then lack its large lists.
    pub exceeded: Option<RecordError>,
}

impl LinkRecord {
    /// Encodes the record, and leaves its large lists out if it does not fit otherwise.
    ///
    /// # Errors
    /// Fails if a reader would refuse that record too.
    pub fn encode_to_fit(&self) -> Result<EncodedRecord, RecordError> {
        match self.encode() {
            Err(limit @ (RecordError::TooLarge(_) | RecordError::TooManyValues)) => {
                Ok(EncodedRecord { bytes: self.without_lists().encode()?, exceeded: Some(limit) })
            }
            whole => Ok(EncodedRecord { bytes: whole?, exceeded: None }),
        }
    }

    /// # Errors
    /// Fails if a reader would refuse the record.
    pub fn encode(&self) -> Result<Vec<u8>, RecordError> {
        check::record(self).and_then(|()| check::newer_fields(&self.link)).map_err(RecordError::Damaged)?;
        let mut catalog = self.rest.clone();
        catalog.links.insert(self.link.id.clone(), Arc::new(self.link.clone()));
        let snapshot = codec::encode_current_catalog(&catalog);
        check_snapshot(&snapshot)?;
        let mut bytes = MAGIC.to_vec();
        bytes.push(VERSION);
        bytes.extend(compress(&snapshot).map_err(damaged)?);
        check_size(&bytes, ENCODED_BYTES_MAX)?;
        Ok(bytes)
    }

    /// Returns false if these bytes hold a snapshot in a format that 0.5.0 cannot read. Every version refuses other bytes.
    pub(crate) fn is_of_release(bytes: &[u8]) -> bool {
        let Some([VERSION, frame @ ..]) = bytes.strip_prefix(MAGIC) else { return true };
        let mut format = [0];
        let read =
            zstd::Decoder::with_buffer(frame).and_then(|mut snapshot| snapshot.read_exact(&mut format));
        read.is_err() || format[0] <= released::FORMAT_MAX
    }

    /// Decodes a record from outside. The caller must check its names and configs, whose rules the catalog lacks.
    ///
    /// # Errors
    /// Refuses a damaged, newer or oversized record.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        check_size(bytes, ENCODED_BYTES_MAX)?;
        let frame = match bytes.strip_prefix(MAGIC) {
            Some([VERSION, frame @ ..]) => frame,
            Some(&[found, ..]) if found > VERSION => {
                return Err(RecordError::Newer { found, reads: VERSION });
            }
            _ => return Err(damaged("it does not start like a recovery record")),
        };
        let snapshot = decompress(frame).map_err(damaged)?;
        check_snapshot(&snapshot)?;
        let catalog = codec::decode_catalog(&snapshot).map_err(|error| match error {
            CodecError::Version { found, reads } if found > reads => RecordError::Newer { found, reads },
            error => damaged(error),
        })?;
        let [link] = Vec::from_iter(catalog.links.values())[..] else {
            return Err(damaged(format!("it has {} links", catalog.links.len())));
        };
        let mut record = Self::of(&catalog, link, |_, _| true, &mut RecordedMirrors::default());
        if Self::is_of_release(bytes) {
            released::select(&mut record.link);
        } else {
            check::newer_fields(&record.link).map_err(RecordError::Damaged)?;
        }
        check::record(&record).map_err(RecordError::Damaged)?;
        Ok(record)
    }
}

fn compress(snapshot: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL)?;
    compressor.include_checksum(true)?;
    compressor.compress(snapshot)
}

/// Stops one byte after the limit.
fn decompress(frame: &[u8]) -> io::Result<Vec<u8>> {
    let mut snapshot = Vec::new();
    zstd::Decoder::with_buffer(frame)?.take(SNAPSHOT_BYTES_MAX as u64 + 1).read_to_end(&mut snapshot)?;
    Ok(snapshot)
}

/// Bounds the memory that the decoded snapshot takes. Text does not count as small values, because it keeps its size.
fn check_snapshot(snapshot: &[u8]) -> Result<(), RecordError> {
    check_size(snapshot, SNAPSHOT_BYTES_MAX)?;
    let small_values = snapshot.iter().filter(|byte| **byte < b' ').count();
    if small_values > SMALL_VALUES_MAX { Err(RecordError::TooManyValues) } else { Ok(()) }
}

fn check_size(bytes: &[u8], limit: usize) -> Result<(), RecordError> {
    if bytes.len() > limit { Err(RecordError::TooLarge(limit)) } else { Ok(()) }
}

fn damaged(why: impl ToString) -> RecordError {
    RecordError::Damaged(why.to_string())
}
