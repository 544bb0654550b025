//! The runtime status of the whole fleet, available on any node.
//!
//! A node asks every node for the status of its own partitions, and reports the nodes that do not respond in
//! time.
//!
//! - `collector` sends and serves status requests.
//! - `response` builds this node's response.
//! - `history` keeps an hour of the measures of each link.
//! - `protection_log` records the changes of each link's protection.
//!
//! The messages are JSON, so that nodes of different versions can exchange them.

pub(crate) mod collector;
pub mod history;
pub mod protection_log;
pub mod response;

pub use collector::StatusCollector;
pub use history::History;
