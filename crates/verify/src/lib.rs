//! The implementation of `lockstep verify`, which checks that a mirror has the same records at the same
//! offsets as its source.
//!
//! An audit must not share the product's bugs. It therefore reads records with librdkafka, a widely used
//! client, as a `read_committed` consumer sees them. It takes topic names and client configurations from
//! Lockstep, but no log positions and no record data.
//!
//! - `record` compares two records.
//! - `comparison` compares two streams of records over a range of offsets.
//! - `compaction` decides whether compaction explains a record that the mirror lacks.
//! - `extent` determines which offsets are compared.
//! - `missing` finds and explains the offsets that only the source has, and `completeness` reads what that needs.
//! - `rate_limiter` limits the read rate.
//! - `report` holds the results.
//! - `settings` converts a cluster's client configuration to librdkafka properties.
//! - `token` supplies librdkafka with bearer tokens.
//! - `reader` reads one cluster with librdkafka.
//! - `read_ahead` reads small partitions in sets, and `stream` gives the audit their records or those of a reader.
//! - `audit` compares both clusters, one partition at a time.
//!
//! Only `reader` requests records. The audit holds one bounded set of records from each cluster, plus
//! librdkafka's bounded queues. It cannot compare what librdkafka does not expose: batch boundaries, and the part of a header name
//! after a NUL character.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]
#![cfg(feature = "librdkafka")]

pub mod audit;
mod compaction;
pub mod comparison;
mod completeness;
pub mod extent;
pub mod missing;
pub mod rate_limiter;
mod read_ahead;
pub mod reader;
pub mod record;
pub mod report;
pub mod settings;
mod stream;
pub mod token;

use std::fmt;

use serde::Serialize;

/// The source side or the mirror side of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    Source,
    Mirror,
}

impl Side {
    /// Returns the role of this side's cluster, for use in messages.
    fn cluster(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Mirror => "destination",
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Mirror => "mirror",
        })
    }
}
