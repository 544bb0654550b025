//! Remote calls between the nodes of a fleet.
//!
//! - [`call`]: the interface that consensus and the actors use. A call sends bytes to a member's service and
//!   returns the response within a deadline.
//! - [`transport`]: implements calls over connections ([`dial`]) that [`tls`] secures. It finds members in
//!   the `address_book` and records contact with them in `last_seen`.
//! - [`join`]: admits a new node that presents a [`token`].
//! - `pki`: signs and stores node certificates.
//!
//! This crate does not interpret payloads. It never retries a call, because only the caller knows whether a
//! retry is safe.

// The simulation runs this crate, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod address_book;
pub mod call;
mod connection;
mod deferred;
pub mod dial;
mod frame;
pub mod handshake_error;
mod hello;
mod inbound;
pub mod join;
pub mod last_seen;
mod listener;
pub mod metrics;
mod outbound;
pub mod pki;
mod shared;
pub mod tls;
pub mod token;
mod traffic_class;
pub mod transport;

pub use address_book::AddressBook;
pub use call::{Call, CallError, CallFuture, NoPeers, Serve, ServeFuture, Service};
pub use deferred::DeferredTransport;
pub use handshake_error::HandshakeError;
pub use join::JoinGate;
pub use last_seen::LastSeen;
pub use tls::{Security, Tls};
pub use token::Token;
pub use transport::Transport;
