//! The small parts that a node's crates share. This crate depends on no other crate of the workspace.
//!
//! - [`clock`], [`entropy`] and [`stream`] have the types through which the simulation injects time, randomness
//!   and its network.
//! - [`critical`] runs the tasks that a node cannot run without.
//! - [`backoff`] computes retry delays.
//! - [`batch`] joins concurrent requests.
//! - [`declared_metric`] declares metrics.
//! - [`address`] reads `HOST:PORT`.
//! - [`file`](mod@file) replaces a file atomically.

// The simulation runs this crate, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod address;
pub mod backoff;
pub mod batch;
pub mod clock;
pub mod critical;
pub mod declared_metric;
pub mod entropy;
pub mod file;
pub mod stream;
