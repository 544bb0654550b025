//! A minimal Kafka client and record batch builder. The simulation, the demo, the differential test, the
//! benchmarks and unit tests use it to write to clusters and read from them.
//!
//! The crate shares no code with the product's client (`kafka`) or the embedded broker (`broker`), so it
//! cannot hide a bug in either by repeating it. It supports neither TLS nor SASL.
//!
//! - [`batch`] builds record batches, including invalid ones.
//! - [`Connection`] sends requests over any asynchronous stream, real or simulated.
//! - [`BlockingConnection`] sends requests over TCP without a runtime.
//! - [`Bandwidth`] limits the rate of asynchronous streams, also in virtual time.

mod bandwidth;
pub mod batch;
mod blocking;
mod connection;
mod frame;

pub use bandwidth::Bandwidth;
pub use blocking::BlockingConnection;
pub use connection::Connection;
