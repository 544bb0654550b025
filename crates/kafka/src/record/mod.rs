//! Reads and writes record batches. These modules split fetched bytes into batches and gaps, re-encode or
//! coalesce batches, and build filler batches. They do no I/O.

pub mod batch;
pub(crate) mod checksum;
pub mod cleaner_filler;
pub mod coalesce;
pub(crate) mod compression;
pub mod coordinator_logs;
pub mod expansion;
pub mod filler;
pub mod filler_timestamp;
pub mod fingerprint;
pub mod keyless;
pub(crate) mod legacy;
mod max_timestamp;
mod pad;
pub(crate) mod piece;
pub mod records;
pub mod reencode;
pub mod split;
pub mod tombstones;
pub mod transactional;

pub use checksum::crc32c;
