//! Limits how fast a link reads and writes, so that the clusters' own clients go first. The supervisors create the
//! limits, and each appender and fetcher checks them before a request.
//!
//! - `link_pacer` holds a link's throughput cap and its governors.
//! - `pacer` combines them with the broker's quota for an appender, and `read_pacer` applies them to a fetcher.
//! - `governor` measures how much capacity a cluster has to spare.
//! - `backlog_pacer` keeps backlogs below a quota of either cluster.

pub(crate) mod backlog_pacer;
pub mod governor;
pub mod link_pacer;
pub mod pacer;
pub(crate) mod read_pacer;
