//! The server of a Lockstep node. The binary calls [`node::run`], and the simulation runs the parts below it unchanged.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `node` starts the node and shuts it down.
//! - `relays` keeps the relay hub current.
//! - `wiring` connects the components.
//! - `watchdog` notices a stuck coordinator or data plane.
//! - `resources` watches the disk space and the file descriptors.
//! - `https` accepts connections, with TLS, deadlines and limits.
//! - `api` has the routes, the access control and the web console.
//! - `metrics` lists and exports the metrics, and sets up the log.
//! - `peering` joins the fleet, and handles the requests of other nodes.
//! - `config` reads the node's settings.
//! - `systemd` reports the start, and recognises the journal.
//! - `hangup` keeps SIGHUP from ending the process.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]

pub mod api;
pub mod config;
pub mod hangup;
mod https;
pub mod metrics;
pub mod node;
pub mod peering;
pub mod relays;
mod resources;
mod systemd;
mod watchdog;
pub mod wiring;
