//! Creates, extends and stops mirror topics, and checks commands before they are submitted. The link
//! supervisor and the HTTP API call it.

pub(crate) mod add_partitions;
pub mod auto_create;
pub(crate) mod create;
pub mod deleted_topics;
mod empty_logs;
pub mod link_operation;
pub(crate) mod open_mirrors;
pub mod preflight;
pub mod rescue;
pub mod single_replica;
pub mod start_offset;
pub(crate) mod stop;
pub(crate) mod transactional_id_refresh;

pub use stop::catch_up::QUIET;
pub use stop::unread::stalled_groups;
