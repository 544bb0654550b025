//! Error responses for the requests of link tasks, mirror setup and mirror deletion.

use broker::Fault;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    OffsetForLeaderEpochRequest,
};

use super::InjectableRequest;

impl InjectableRequest for ListGroupsRequest {
    fn reject(&self, code: i16) -> Fault<ListGroupsResponse> {
        Fault::Answer(ListGroupsResponse::default().with_error_code(code))
    }

    throttled!();
}

/// These codes are not rejections. They state that the group is unknown, or that the partitions already exist.
const GROUP_ID_NOT_FOUND: i16 = 69;
const INVALID_PARTITIONS: i16 = 37;
const UNKNOWN_SERVER_ERROR: i16 = -1;

/// The error affects one partition, if the response has any. The other offsets stay correct.
impl InjectableRequest for OffsetFetchRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        let code = if code == GROUP_ID_NOT_FOUND { UNKNOWN_SERVER_ERROR } else { code };
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            match response.topics.iter_mut().flat_map(|topic| &mut topic.partitions).next() {
                Some(row) => (row.error_code, row.committed_offset) = (code, -1),
                None => response.error_code = code,
            }
            for group in &mut response.groups {
                match group.topics.iter_mut().flat_map(|topic| &mut topic.partitions).next() {
                    Some(row) => (row.error_code, row.committed_offset) = (code, -1),
                    None => group.error_code = code,
                }
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for OffsetCommitRequest {
    fn reject(&self, code: i16) -> Fault<OffsetCommitResponse> {
        let topics = self.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|partition| {
                OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            OffsetCommitResponseTopic::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        Fault::Answer(OffsetCommitResponse::default().with_topics(topics.collect()))
    }

    throttled!();
}

impl InjectableRequest for OffsetForLeaderEpochRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            for row in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                (row.error_code, row.leader_epoch, row.end_offset) = (code, -1, -1);
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for CreatePartitionsRequest {
    fn reject(&self, code: i16) -> Fault<CreatePartitionsResponse> {
        let code = if code == INVALID_PARTITIONS { UNKNOWN_SERVER_ERROR } else { code };
        let results = self.topics.iter().map(|topic| {
            CreatePartitionsTopicResult::default().with_name(topic.name.clone()).with_error_code(code)
        });
        Fault::Answer(CreatePartitionsResponse::default().with_results(results.collect()))
    }

    throttled!();
}

impl InjectableRequest for DeleteTopicsRequest {
    fn reject(&self, code: i16) -> Fault<DeleteTopicsResponse> {
        let named = self.topic_names.iter().map(|name| (Some(name.clone()), Default::default()));
        let topics = named.chain(self.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id)));
        let results = topics.map(|(name, id)| {
            DeletableTopicResult::default().with_name(name).with_topic_id(id).with_error_code(code)
        });
        Fault::Answer(DeleteTopicsResponse::default().with_responses(results.collect()))
    }

    throttled!();
}
