//! Limits how fast the appenders send, so that the destination's own clients go first. The supervisors create the
//! limits, and each appender checks them before a request.
//!
//! - `pacer` combines the link's throughput cap, the governor's budget and the broker's quota.
//! - `governor` measures how much capacity a destination cluster has to spare.
//! - `backlog_pacer` keeps backlogs below a quota of either cluster.

pub(crate) mod backlog_pacer;
pub mod governor;
pub mod pacer;
