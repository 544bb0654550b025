//! DP-5: the bytes in flight never exceed the credit.
//!
//! The check computes these bytes from the logs, as what a node has fetched and the destination has not
//! acknowledged. It caps them at what the partition reports, because a stopping partition frees its buffers
//! before its status changes. The result must fit the link limit, the partition limit and the link's own
//! count, which also includes outstanding fetches.

use std::collections::BTreeMap;

use super::Invariant;
use crate::checks::checker::{Observation, PartitionRow, ReportedStatus};

/// The smallest response that the product asks for, whatever the credit.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

#[derive(Default)]
pub struct WithinCredit;

impl Invariant for WithinCredit {
    fn id(&self) -> &'static str {
        "DP-5"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Status(reported) = observation else { return Ok(()) };
        for row in reported.rows {
            check_partition(row, reported)?;
        }
        let in_flight = in_flight_by_link(reported);
        for (link, counted) in reported.credit_in_use {
            let found = in_flight.get(link.as_str()).copied().unwrap_or_default();
            let limit = reported.memory.credit.link_bytes_max;
            if found > limit || found > *counted {
                return Err(format!(
                    "link {link} counts {counted} bytes of {limit} in use, and {found} are in flight"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a partition holds at most its credit plus one response. A full partition is not fetched.
fn check_partition(row: &PartitionRow, reported: &ReportedStatus<'_>) -> Result<(), String> {
    let found = in_flight(row, reported);
    let response_bytes_max =
        reported.memory.response_bytes_max.min(reported.memory.credit.link_bytes_max).max(RESPONSE_BYTES_MIN);
    let limit = reported.memory.credit.partition_bytes_max + response_bytes_max;
    if found <= limit {
        return Ok(());
    }
    let (topic, partition) = &row.key;
    Err(format!("{topic}[{partition}] has {found} bytes in flight, and its limit is {limit}"))
}

/// Returns a lower bound for each link, because mirrors of one source partition may share fetched data.
pub fn in_flight_by_link<'a>(reported: &ReportedStatus<'a>) -> BTreeMap<&'a str, usize> {
    let mut by_source: BTreeMap<(&str, &str, i32), usize> = BTreeMap::new();
    for row in reported.rows {
        let Some(mirror) = reported.mirrors.get(&row.key.0) else { continue };
        let most = by_source.entry((&row.link, &mirror.source_topic, row.key.1)).or_default();
        *most = (*most).max(in_flight(row, reported));
    }
    let mut by_link = BTreeMap::new();
    for ((link, ..), bytes) in by_source {
        *by_link.entry(link).or_default() += bytes;
    }
    by_link
}

/// Bytes that a partition has fetched and the destination hasn't acknowledged.
pub fn in_flight(row: &PartitionRow, reported: &ReportedStatus<'_>) -> usize {
    let view = &row.view;
    // In any other state nothing is in flight, and the last offsets are those of the run before.
    let (true, Some(fetched), Some(end)) =
        (view.state == "RUNNING", view.last_source_fetch_offset, view.mirror_end_offset)
    else {
        return 0;
    };
    let source =
        reported.mirrors.get(&row.key.0).and_then(|m| reported.history.partition(&m.source_topic, row.key.1));
    source
        .map_or(0, |partition_history| partition_history.bytes_within(end..fetched + 1))
        .min(view.outstanding_bytes)
}
