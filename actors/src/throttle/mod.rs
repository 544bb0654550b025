//! Limits how fast the appenders send, so that the destination's own clients go first.

pub mod governor;
pub mod pacer;
