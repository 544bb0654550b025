//! Finds out what each node is asked to copy and what it achieves (ADR 6). This module does no I/O.
//!
//! - `demand` estimates the bytes per second that one partition needs.
//! - `meter` sums a node's partitions up into a `report`, and `throttles` finds the links that it must leave out.
//! - `reported` holds the partitions' demand on the coordinator.
//! - `verdict` compares the reports, to tell a slow node from a shared cause.
//! - `tracker` turns lasting verdicts into limits for the planner, and lifts them gradually.

mod demand;
pub mod meter;
#[cfg(test)]
mod recorded;
pub mod report;
pub mod reported;
#[cfg(test)]
mod tests;
pub mod throttles;
pub mod tracker;
mod verdict;
