//! One mirror partition. An actor manages its runs, a state machine decides what happens next, and a resume
//! check reads both logs to find where mirroring continues. Mirrored data never passes through the actor.
//!
//! The link supervisor starts one actor for each partition that this node owns. `lifecycle` reuses some of the
//! checks when it sets up or stops a mirror.

mod actor;
mod arguments;
mod cleaning;
mod context;
mod deleted_keys;
pub(crate) mod divergence;
pub mod error_policy;
pub mod first_copy;
mod first_transaction;
mod gaps;
pub mod keyless;
mod late_write;
mod leader;
mod logging;
mod lost_offsets;
pub mod machine;
mod message_size;
mod messages;
mod mirror_configs;
mod prefix;
mod prefix_trim;
pub mod readers;
pub(crate) mod resume;
mod resume_error;
mod resume_point;
mod staged;
mod tasks;
mod trim_age;

pub use actor::PartitionMirror;
pub use arguments::PartitionArguments;
pub use context::{MESSAGE_BYTES_MAX_DEFAULT, ResumeContext};
pub use machine::{InFlightExpiry, PartitionEvent};
pub use messages::PartitionMessage;
pub use prefix_trim::TRIM_SETTLES_AFTER;
