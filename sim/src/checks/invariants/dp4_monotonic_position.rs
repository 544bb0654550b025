//! DP-4: the position that a node reports for a mirror partition never moves back within an assignment epoch.
//! The exception is an unclean election at the destination, after which Lockstep follows the truncated log.

use std::collections::BTreeMap;

use super::Invariant;
use crate::checks::checker::{Observation, PartitionRow};
use crate::model::source_history::TopicPartition;

/// The last assignment epoch and position, by node and mirror partition.
#[derive(Default)]
pub struct PositionIsMonotonic(BTreeMap<(usize, TopicPartition), (u64, i64)>);

impl Invariant for PositionIsMonotonic {
    fn id(&self) -> &'static str {
        "DP-4"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let (Observation::Status(shown) | Observation::End(_, shown)) = observation else { return Ok(()) };
        let is_checked =
            |row: &&PartitionRow| !shown.expected_failures.is_unclean_mirror(&row.key.0, row.key.1);
        shown.rows.iter().filter(is_checked).try_for_each(|row| self.check_row(row))
    }
}

impl PositionIsMonotonic {
    fn check_row(&mut self, row: &PartitionRow) -> Result<(), String> {
        let (epoch, Some(position)) = (row.assignment_epoch, row.view.mirror_end_offset) else {
            return Ok(());
        };
        match self.0.insert((row.node, row.key.clone()), (epoch, position)) {
            Some((before_epoch, before)) if before_epoch == epoch && position < before => {
                let (topic, partition) = &row.key;
                Err(format!(
                    "{topic}[{partition}] went from offset {before} back to {position} in epoch {epoch}"
                ))
            }
            _ => Ok(()),
        }
    }
}
