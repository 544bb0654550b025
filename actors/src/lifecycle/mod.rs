//! Creates, extends and stops mirror topics, and checks commands before they are submitted. The link
//! supervisor and the HTTP API call it.

pub mod add_partitions;
pub mod auto_create;
pub mod create;
pub mod preflight;
pub mod start_offset;
pub mod stop;
pub mod transactional_id_refresh;
