//! One mirror partition: an actor that owns its life, a pure machine that decides, a look at both
//! logs that says where it stands. Bytes never pass through here.

mod actor;
mod cut;
pub(crate) mod epochs;
mod footing;
mod gaps;
mod halving;
mod image;
pub(crate) mod keyless;
mod late;
mod leader;
mod look;
pub mod machine;
mod memory;
mod parted;
mod prefix;
mod question;
mod room;
pub(crate) mod seam;
mod tasks;
mod told;
mod unseen;

pub use actor::{PartitionArguments, PartitionMessage, PartitionMirror, Runner};
pub use cut::CUT_SETTLES_AFTER;
pub use footing::{Footing, FootingError, topic_partition};
#[cfg(test)]
pub(crate) use image::tests::placed;
pub use machine::{Event, Quiet};
pub use question::{MESSAGE_BYTES_MAX_DEFAULT, Question};
pub(crate) use seam::read_at;
