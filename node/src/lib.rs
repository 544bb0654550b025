//! The Lockstep node (`lockstep server`) and the command line of the binary.
//!
//! The binary calls [`run`]. The other public modules are public so that the simulation can run them
//! unchanged: [`api`] serves the REST API, [`status`] collects status from other nodes, [`peering`] handles
//! requests from other nodes, [`relays`] keeps the relay hub current, and [`wiring`] connects the components.
//! [`metrics`] lists the metrics, and [`protection`] assesses what a link protects.

#![forbid(unsafe_code)]
// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]

pub mod api;
mod commands;
mod config;
mod console;
mod demo;
mod doctor;
mod https;
pub mod metrics;
mod operations;
pub mod peering;
pub mod protection;
#[cfg(test)]
mod reference;
mod registries;
pub mod relays;
pub mod secrets;
mod server;
pub mod status;
pub mod wiring;

pub use commands::run;
