//! The operators' commands for offsets. They run on the node that gets the request.
//!
//! - [`report`] compares the offsets of both clusters, and [`stopped`] reads those of stopped mirrors.
//! - [`reset`] makes a group that is ahead follow the source again.
//! - [`late`] brings a group forward on promoted topics.

pub mod late;
pub mod report;
pub mod reset;
pub mod stopped;
