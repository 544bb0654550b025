//! Relays, which let nodes read a source that accepts no inbound connection (ADR 22).
//!
//! A relay process runs beside the source and keeps one control connection to each node. When a node needs a
//! broker, the relay connects to that broker, dials the node again and copies bytes both ways.
//!
//! - [`agent`] is the relay process.
//! - [`hub`] is a node's side. It accepts relays and opens connections through them.
//! - [`token`] holds the secret with which the two sides authenticate each other.
//! - `wire` defines their messages.
//!
//! This crate parses no Kafka request. Kafka's TLS and SASL run from the node to the broker.

// The simulation runs this crate, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod agent;
pub mod hub;
#[cfg(test)]
mod recorded;
pub mod token;
mod warning_limit;
mod wire;

pub use hub::Hub;
pub use token::Token;
