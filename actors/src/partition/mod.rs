//! One mirror partition. An actor manages its runs, a state machine decides what happens next, and a resume
//! check reads both logs to find where mirroring continues. Mirrored data never passes through the actor.

mod actor;
pub(crate) mod divergence;
pub mod error_policy;
mod gaps;
pub(crate) mod keyless;
mod late_write;
mod leader;
mod logging;
pub mod machine;
mod message_size;
mod prefix;
mod prefix_trim;
pub(crate) mod resume;
mod tasks;

#[cfg(test)]
pub(crate) use crate::clusters::log::batch_compare::tests::stored_bytes;
pub(crate) use crate::clusters::log::tail_check::read_at;
pub use actor::{PartitionArguments, PartitionHandle, PartitionMessage, PartitionMirror};
pub use machine::{InFlightExpiry, PartitionEvent};
pub use prefix_trim::TRIM_SETTLES_AFTER;
pub use resume::context::{MESSAGE_BYTES_MAX_DEFAULT, ResumeContext};
pub use resume::point::{ResumeFailure, ResumePoint, topic_partition};
