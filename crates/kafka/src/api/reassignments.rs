//! Changes the replicas of partitions (KIP-455).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
};

use super::topics::{TopicAdminError, check_admin_result};
use crate::client::dedicated::{CREATE_DEADLINE, CREATE_TIMEOUT};
use crate::client::{Client, topic_name};
use crate::net::bounds_check::Field::{Array, I16, I32, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection, Gate};

pub(crate) static ALTER_PARTITION_REASSIGNMENTS: Api = api!(
    AlterPartitionReassignments,
    versions: [0],
    flexible_from: 0,
    response: &[I32, I16, Str, Array(&[Str, Array(&[I32, I16, Str, Tags]), Tags]), Tags]
);

/// Gives partitions of a topic these replicas. The controller returns before new replicas have caught up. The request is
/// sent only while the optional `gate` is open.
///
/// # Errors
/// Returns [`TopicAdminError::Refused`] with the first refusal. Other partitions may have changed.
pub async fn reassign(
    client: &Client,
    topic: &str,
    replicas: &BTreeMap<i32, Vec<i32>>,
    gate: Option<Gate>,
) -> Result<(), TopicAdminError> {
    let partitions = replicas.iter().map(|(index, brokers)| {
        let brokers = brokers.iter().copied().map(BrokerId).collect();
        ReassignablePartition::default().with_partition_index(*index).with_replicas(Some(brokers))
    });
    let wanted =
        ReassignableTopic::default().with_name(topic_name(topic)).with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32);
    let (request, gate) = (&request, &gate);
    let send = |connection: Connection| async move {
        connection
            .call_gated_within(&ALTER_PARTITION_REASSIGNMENTS, request, CREATE_DEADLINE, gate.clone())
            .await
    };
    let code = |response: &AlterPartitionReassignmentsResponse| response.error_code;
    let response = client.send_to_controller(send, code).await?;
    check_admin_result(response.error_code, response.error_message.as_ref())?;
    let mut replies = response.responses.iter().flat_map(|topic| &topic.partitions);
    replies.try_for_each(|reply| check_admin_result(reply.error_code, reply.error_message.as_ref()))
}
