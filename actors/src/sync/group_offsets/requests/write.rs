//! Sends every OffsetCommit of the syncs, the stops and the operators' commands. Each needs a gate, which
//! [`permit`](crate::sync::permit) builds. The connection must lead to the group's coordinator.

use std::collections::BTreeMap;

use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffsets};
use kafka::net::connection::Gate;
use kafka::{Connection, Error, ErrorCode};

/// Commits the positions, and fails at the first partition that the coordinator rejects.
pub async fn commit(
    connection: &Connection,
    group: &str,
    positions: &GroupOffsets,
    gate: Gate,
) -> Result<(), Error> {
    groups::commit(connection, group, positions, Some(gate)).await
}

/// Commits one result of [`groups::batches`], and returns the partitions that the coordinator has rejected.
pub async fn commit_batch(
    connection: &Connection,
    group: &str,
    batch: &GroupOffsets,
    gate: Gate,
) -> Result<BTreeMap<TopicPartition, ErrorCode>, Error> {
    groups::commit_batch(connection, group, batch, Some(gate)).await
}
