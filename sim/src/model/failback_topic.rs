//! Names the topic that is reserved for failback, and its mirror.

use crate::model::intent::MANUAL_MIRROR_INFIX;

pub const TOPIC: &str = "home";

/// The mirror at the destination, by hand as all that the operator makes.
pub fn mirror_topic_name() -> String {
    format!("{TOPIC}{MANUAL_MIRROR_INFIX}0")
}

/// Faults that lose records or add partitions are for other topics.
pub fn is_failback_topic(topic: &str) -> bool {
    topic == TOPIC || topic == mirror_topic_name()
}
