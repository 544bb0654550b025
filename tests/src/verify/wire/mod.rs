//! A minimal blocking Kafka client that sends one request at a time, each with a timeout. It exposes raw
//! batch bytes, which public clients hide, and it shares no code with Lockstep.
//!
//! The client does not produce records and does not support TLS or SASL. It is written for clarity, not
//! speed.

mod connection;
mod cursor;
pub mod groups;
mod metadata;

#[cfg(feature = "witness")]
mod batch;
#[cfg(feature = "witness")]
mod compression;
#[cfg(feature = "witness")]
mod reader;
#[cfg(feature = "witness")]
mod stream;

pub use connection::{Api, Connection};
pub use cursor::{Cursor, put_string};
pub use metadata::{Broker, Metadata, PartitionMetadata};

#[cfg(feature = "witness")]
pub use batch::{BATCH_HEADER_BYTES, Marker, RawBatch, RawRecord};
#[cfg(feature = "witness")]
pub use reader::{RawReader, TopicEnds};
#[cfg(feature = "witness")]
pub use stream::Batches;
