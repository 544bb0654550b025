//! Names the topic that is reserved for failback, and its mirror.

use crate::model::intent::MANUAL_MIRROR_INFIX;

pub const TOPIC: &str = "home";

/// Returns the name of the destination's mirror, which is marked as manual like all of the operator's mirrors.
pub fn mirror_topic_name() -> String {
    format!("{TOPIC}{MANUAL_MIRROR_INFIX}0")
}

/// Returns true for the failback topic and its mirror. Faults that lose records or add partitions skip them.
pub fn is_failback_topic(topic: &str) -> bool {
    topic == TOPIC || topic == mirror_topic_name()
}
