//! Handles AlterPartitionReassignments. It models only targets that keep the leader, and no cancellation.

use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use super::{ApiError, Handler, Step, outcome};
use crate::fault::Caller;
use crate::state::State;

/// The time in which a new replica catches up, whatever the size of its log.
const CATCH_UP_MS: i64 = 2_000;

pub(crate) struct AlterPartitionReassignments;

impl Handler for AlterPartitionReassignments {
    type Request = AlterPartitionReassignmentsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;

    fn handle(
        state: &mut State,
        _: &Caller,
        request: Self::Request,
    ) -> Step<AlterPartitionReassignmentsResponse> {
        let mut responses = Vec::new();
        for topic in request.topics {
            let partitions = topic.partitions.iter().map(|wanted| {
                let (code, message) = outcome(reassign(state, &topic.name, wanted));
                let row =
                    ReassignablePartitionResponse::default().with_partition_index(wanted.partition_index);
                row.with_error_code(code).with_error_message(message)
            });
            let row = ReassignableTopicResponse::default().with_partitions(partitions.collect());
            responses.push(row.with_name(topic.name));
        }
        state.changed();
        Step::Done(
            AlterPartitionReassignmentsResponse::default().with_error_message(None).with_responses(responses),
        )
    }
}

fn reassign(state: &mut State, topic: &str, wanted: &ReassignablePartition) -> Result<(), ApiError> {
    let target = Vec::from_iter(wanted.replicas.iter().flatten().map(|broker| broker.0));
    let are_known = target.iter().all(|broker| state.endpoint(*broker).is_some());
    let index = wanted.partition_index;
    let partition = state.partition_mut(topic, index).ok_or(Code::UnknownTopicOrPartition)?;
    let leader = partition.leader.filter(|leader| are_known && target.contains(leader));
    let leader = leader.ok_or(Code::InvalidReplicaAssignment)?;
    if partition.replicas.iter().any(|replica| !target.contains(replica)) {
        partition.lead(leader);
    }
    partition.in_sync.retain(|replica| target.contains(replica));
    partition.replicas = target;
    state.catching_up.entry((topic.to_owned(), index)).or_insert(state.now_ms + CATCH_UP_MS);
    Ok(())
}

impl State {
    /// Adds the running replicas of reassigned partitions to the in-sync replicas once they have caught up.
    pub(crate) fn complete_reassignments(&mut self) {
        let now_ms = self.now_ms;
        for ((topic, index), _) in
            Vec::from_iter(self.catching_up.extract_if(.., |_, at_ms| *at_ms <= now_ms))
        {
            let live = self.live();
            let Some(partition) = self.partition_mut(&topic, index) else { continue };
            if partition.leader.is_some() {
                let is_in_sync =
                    |replica: &&i32| live.contains(replica) || partition.in_sync.contains(replica);
                partition.in_sync = partition.replicas.iter().filter(is_in_sync).copied().collect();
            }
        }
    }
}
