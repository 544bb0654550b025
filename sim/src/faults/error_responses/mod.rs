//! Builds the error responses and throttled responses that brokers return for each request type.

use std::collections::BTreeSet;

use broker::Fault;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, CreateAclsRequest, CreateAclsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeConfigsRequest,
    DescribeProducersRequest, EndTxnRequest, EndTxnResponse, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListOffsetsRequest, MetadataRequest, ProduceRequest, ProduceResponse,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::Request;

use crate::model::expected_failures::FatalError;
use crate::model::source_history::TopicPartition;

pub trait InjectableRequest: Request + 'static {
    /// Rejects the request without effect. A read is executed normally, and its results are then removed.
    fn reject(&self, code: i16) -> Fault<Self::Response>;

    /// Returns the failures that need an operator after this error. Lockstep cannot tell that it was injected.
    fn fatal_errors(&self, _code: i16) -> Vec<FatalError> {
        Vec::new()
    }

    fn throttled(response: Self::Response, by_ms: i32) -> Self::Response;

    /// Returns the partitions to which the request appends.
    fn writes_to(&self) -> BTreeSet<TopicPartition> {
        BTreeSet::new()
    }
}

/// Implements `throttled`. The throttle time field has the same name in every response.
macro_rules! throttled {
    () => {
        fn throttled(answer: Self::Response, by_ms: i32) -> Self::Response {
            answer.with_throttle_time_ms(by_ms)
        }
    };
}

mod tasks;

impl InjectableRequest for ProduceRequest {
    fn reject(&self, code: i16) -> Fault<ProduceResponse> {
        let topics = self.topic_data.iter().map(|topic| {
            let rows = topic.partition_data.iter().map(|data| {
                PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_error_code(code)
                    .with_base_offset(-1)
                    .with_log_append_time_ms(-1)
            });
            TopicProduceResponse::default()
                .with_name(topic.name.clone())
                .with_partition_responses(rows.collect())
        });
        Fault::Answer(ProduceResponse::default().with_responses(topics.collect()))
    }

    /// UNSUPPORTED_FOR_MESSAGE_FORMAT, UNSUPPORTED_COMPRESSION_TYPE and INVALID_RECORD say that the batch
    /// can't be written, INVALID_PRODUCER_EPOCH and PRODUCER_FENCED that another producer has taken over.
    fn fatal_errors(&self, code: i16) -> Vec<FatalError> {
        let error = match code {
            43 | 76 | 87 => "UNSUPPORTED_MESSAGE_FORMAT",
            47 | 90 => "ILLEGAL_STATE",
            _ => return Vec::new(),
        };
        let topics = self.topic_data.iter();
        let rows = topics.flat_map(|topic| topic.partition_data.iter().map(move |data| (topic, data.index)));
        rows.map(|(topic, index)| (topic.name.to_string(), Some(index), error)).collect()
    }

    throttled!();

    fn writes_to(&self) -> BTreeSet<TopicPartition> {
        let topics = self.topic_data.iter();
        let rows = topics.flat_map(|topic| {
            topic.partition_data.iter().map(move |data| (topic.name.to_string(), data.index))
        });
        rows.collect()
    }
}

impl InjectableRequest for FetchRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            let rows = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            let mut any = false;
            for row in rows {
                any = true;
                (row.error_code, row.high_watermark, row.records) = (code, -1, None);
            }
            if !any {
                (response.error_code, response.session_id) = (code, 0);
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for ListOffsetsRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            for row in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                (row.error_code, row.offset, row.timestamp) = (code, -1, -1);
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for MetadataRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            for topic in &mut response.topics {
                topic.error_code = code;
                topic.partitions.clear();
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for DescribeProducersRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            for row in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                row.error_code = code;
                row.active_producers.clear();
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for DescribeConfigsRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            for result in &mut response.results {
                result.error_code = code;
                result.configs.clear();
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for FindCoordinatorRequest {
    fn reject(&self, code: i16) -> Fault<Self::Response> {
        Fault::ApplyThenAnswer(Box::new(move |mut response| {
            (response.error_code, response.node_id) = (code, (-1).into());
            for found in &mut response.coordinators {
                (found.error_code, found.node_id) = (code, (-1).into());
            }
            response
        }))
    }

    throttled!();
}

impl InjectableRequest for InitProducerIdRequest {
    fn reject(&self, code: i16) -> Fault<InitProducerIdResponse> {
        let response = InitProducerIdResponse::default().with_error_code(code);
        Fault::Answer(response.with_producer_id((-1).into()).with_producer_epoch(-1))
    }

    throttled!();
}

impl InjectableRequest for AddPartitionsToTxnRequest {
    fn reject(&self, code: i16) -> Fault<AddPartitionsToTxnResponse> {
        let topics = self.v3_and_below_topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|partition| {
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*partition)
                    .with_partition_error_code(code)
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(rows.collect())
        });
        let response = AddPartitionsToTxnResponse::default();
        Fault::Answer(response.with_results_by_topic_v3_and_below(topics.collect()))
    }

    throttled!();
}

impl InjectableRequest for EndTxnRequest {
    fn reject(&self, code: i16) -> Fault<EndTxnResponse> {
        Fault::Answer(EndTxnResponse::default().with_error_code(code))
    }

    throttled!();
}

impl InjectableRequest for WriteTxnMarkersRequest {
    fn reject(&self, code: i16) -> Fault<WriteTxnMarkersResponse> {
        let markers = self.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| {
                let rows = topic.partition_indexes.iter().map(|index| {
                    WritableTxnMarkerPartitionResult::default()
                        .with_partition_index(*index)
                        .with_error_code(code)
                });
                WritableTxnMarkerTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(rows.collect())
            });
            WritableTxnMarkerResult::default()
                .with_producer_id(marker.producer_id)
                .with_topics(topics.collect())
        });
        Fault::Answer(WriteTxnMarkersResponse::default().with_markers(markers.collect()))
    }

    /// CLUSTER_AUTHORIZATION_FAILED: gaps can't be filled with markers, and must not be otherwise.
    fn fatal_errors(&self, code: i16) -> Vec<FatalError> {
        if code != 31 {
            return Vec::new();
        }
        marked_partitions(&self.markers)
            .map(|(topic, index)| (topic, Some(index), "GAP_FILL_REFUSED"))
            .collect()
    }

    /// WriteTxnMarkers is exempt from quotas, and its response has no throttle time.
    fn throttled(response: WriteTxnMarkersResponse, _by_ms: i32) -> WriteTxnMarkersResponse {
        response
    }

    fn writes_to(&self) -> BTreeSet<TopicPartition> {
        marked_partitions(&self.markers).collect()
    }
}

/// Returns the partitions whose producer state is requested.
pub fn described_partitions(request: &DescribeProducersRequest) -> impl Iterator<Item = TopicPartition> {
    let topics = request.topics.iter();
    topics.flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.to_string(), *index)))
}

/// Returns the partitions that receive one of these markers.
pub fn marked_partitions(markers: &[WritableTxnMarker]) -> impl Iterator<Item = TopicPartition> {
    let topics = markers.iter().flat_map(|marker| &marker.topics);
    topics.flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.to_string(), *index)))
}

impl InjectableRequest for IncrementalAlterConfigsRequest {
    fn reject(&self, code: i16) -> Fault<IncrementalAlterConfigsResponse> {
        let rows = self.resources.iter().map(|resource| {
            AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
        });
        Fault::Answer(IncrementalAlterConfigsResponse::default().with_responses(rows.collect()))
    }

    throttled!();
}

impl InjectableRequest for DescribeAclsRequest {
    fn reject(&self, code: i16) -> Fault<DescribeAclsResponse> {
        Fault::Answer(DescribeAclsResponse::default().with_error_code(code))
    }

    throttled!();
}

impl InjectableRequest for CreateAclsRequest {
    fn reject(&self, code: i16) -> Fault<CreateAclsResponse> {
        let results = self.creations.iter().map(|_| AclCreationResult::default().with_error_code(code));
        Fault::Answer(CreateAclsResponse::default().with_results(results.collect()))
    }

    throttled!();
}

impl InjectableRequest for DeleteAclsRequest {
    fn reject(&self, code: i16) -> Fault<DeleteAclsResponse> {
        let results = self.filters.iter().map(|_| DeleteAclsFilterResult::default().with_error_code(code));
        Fault::Answer(DeleteAclsResponse::default().with_filter_results(results.collect()))
    }

    throttled!();
}

impl InjectableRequest for CreateTopicsRequest {
    fn reject(&self, code: i16) -> Fault<CreateTopicsResponse> {
        let topics = self
            .topics
            .iter()
            .map(|topic| CreatableTopicResult::default().with_name(topic.name.clone()).with_error_code(code));
        Fault::Answer(CreateTopicsResponse::default().with_topics(topics.collect()))
    }

    /// These errors reject the request itself, so a retry cannot help: INVALID_TOPIC_EXCEPTION, INVALID_PARTITIONS,
    /// INVALID_CONFIG, INVALID_REQUEST and POLICY_VIOLATION.
    fn fatal_errors(&self, code: i16) -> Vec<FatalError> {
        if self.validate_only || ![17, 37, 40, 42, 44].contains(&code) {
            return Vec::new();
        }
        self.topics.iter().map(|topic| (topic.name.to_string(), None, "ILLEGAL_STATE")).collect()
    }

    throttled!();
}

impl InjectableRequest for DeleteRecordsRequest {
    fn reject(&self, code: i16) -> Fault<DeleteRecordsResponse> {
        let topics = self.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|partition| {
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index)
                    .with_low_watermark(-1)
                    .with_error_code(code)
            });
            DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        Fault::Answer(DeleteRecordsResponse::default().with_topics(topics.collect()))
    }

    /// To a client, POLICY_VIOLATION means that the topic is compacted.
    fn fatal_errors(&self, code: i16) -> Vec<FatalError> {
        if code != 44 {
            return Vec::new();
        }
        let topics = self.topics.iter();
        let rows =
            topics.flat_map(|topic| topic.partitions.iter().map(move |row| (topic, row.partition_index)));
        rows.map(|(topic, index)| (topic.name.to_string(), Some(index), "GAP_FILL_REFUSED")).collect()
    }

    throttled!();
}
