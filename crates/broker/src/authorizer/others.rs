//! The rules for requests about configs, groups, transactions and ACLs.

use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, CreateAclsRequest,
    CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    EndTxnRequest, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kafka_protocol::messages::{alter_configs_response, incremental_alter_configs_response};

use super::{
    ALTER, ALTER_CONFIGS, Access, CLUSTER_ACTION, DESCRIBE, DESCRIBE_CONFIGS, Decision, GROUP,
    IDEMPOTENT_WRITE, READ, TOPIC, TRANSACTIONAL_ID, WRITE, amend, denial, take_forbidden,
};
use crate::acls::{CLUSTER, CLUSTER_NAME};
use crate::profile::Quirk;

/// The resource type of a group in the requests about configs.
const GROUP_CONFIGS: i8 = 32;

/// Returns the type of the ACLs that decide about the configs of such a resource.
fn acl_type(config_type: i8) -> i8 {
    match config_type {
        TOPIC => TOPIC,
        GROUP_CONFIGS => GROUP,
        _ => CLUSTER,
    }
}

fn allows_configs(access: &Access<'_>, operation: i8, config_type: i8, name: &str) -> bool {
    let kind = acl_type(config_type);
    access.allows(operation, kind, if kind == CLUSTER { CLUSTER_NAME } else { name })
}

pub(super) fn describe_configs(
    _: &Access<'_>,
    _: &mut DescribeConfigsRequest,
) -> Decision<DescribeConfigsResponse> {
    amend(|access, response: &mut DescribeConfigsResponse| {
        for result in &mut response.results {
            if !allows_configs(access, DESCRIBE_CONFIGS, result.resource_type, &result.resource_name) {
                result.error_code = denial(acl_type(result.resource_type));
                result.configs.clear();
            }
        }
    })
}

pub(super) fn alter_configs(
    access: &Access<'_>,
    request: &mut AlterConfigsRequest,
) -> Decision<AlterConfigsResponse> {
    let forbidden = take_forbidden(&mut request.resources, |resource| {
        allows_configs(access, ALTER_CONFIGS, resource.resource_type, &resource.resource_name)
    });
    amend(move |_, response: &mut AlterConfigsResponse| {
        for resource in forbidden {
            let refused = alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(denial(acl_type(resource.resource_type)))
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name);
            response.responses.push(refused);
        }
    })
}

pub(super) fn incremental_alter_configs(
    access: &Access<'_>,
    request: &mut IncrementalAlterConfigsRequest,
) -> Decision<IncrementalAlterConfigsResponse> {
    let forbidden = take_forbidden(&mut request.resources, |resource| {
        allows_configs(access, ALTER_CONFIGS, resource.resource_type, &resource.resource_name)
    });
    amend(move |_, response: &mut IncrementalAlterConfigsResponse| {
        for resource in forbidden {
            let refused = incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(denial(acl_type(resource.resource_type)))
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name);
            response.responses.push(refused);
        }
    })
}

pub(super) fn find_coordinator(
    access: &Access<'_>,
    request: &mut FindCoordinatorRequest,
) -> Decision<FindCoordinatorResponse> {
    let kind = if request.key_type == 0 { GROUP } else { TRANSACTIONAL_ID };
    if !request.key.is_empty() && !access.allows(DESCRIBE, kind, &request.key) {
        return Decision::Refuse(FindCoordinatorResponse::default().with_error_code(denial(kind)));
    }
    amend(move |access, response: &mut FindCoordinatorResponse| {
        for found in &mut response.coordinators {
            if !access.allows(DESCRIBE, kind, &found.key) {
                found.error_code = denial(kind);
            }
        }
    })
}

pub(super) fn list_groups(_: &Access<'_>, _: &mut ListGroupsRequest) -> Decision<ListGroupsResponse> {
    amend(|access, response: &mut ListGroupsResponse| {
        if !access.on_cluster(DESCRIBE) {
            response.groups.retain(|group| access.allows(DESCRIBE, GROUP, &group.group_id));
        }
    })
}

pub(super) fn describe_groups(
    access: &Access<'_>,
    request: &mut DescribeGroupsRequest,
) -> Decision<DescribeGroupsResponse> {
    let forbidden = take_forbidden(&mut request.groups, |group| access.allows(DESCRIBE, GROUP, group));
    amend(move |_, response: &mut DescribeGroupsResponse| {
        for group in forbidden {
            response
                .groups
                .push(DescribedGroup::default().with_group_id(group).with_error_code(denial(GROUP)));
        }
    })
}

pub(super) fn offset_fetch(
    access: &Access<'_>,
    request: &mut OffsetFetchRequest,
) -> Decision<OffsetFetchResponse> {
    if request.groups.is_empty() && !access.allows(DESCRIBE, GROUP, &request.group_id) {
        return Decision::Refuse(OffsetFetchResponse::default().with_error_code(denial(GROUP)));
    }
    let lists_all = request.groups.iter().all(|group| group.topics.is_none());
    amend(move |access, response: &mut OffsetFetchResponse| {
        response.topics.retain(|topic| access.on_topic(DESCRIBE, &topic.name));
        for group in &mut response.groups {
            if !access.allows(DESCRIBE, GROUP, &group.group_id) {
                group.error_code = denial(GROUP);
                group.topics.clear();
            }
            let mut forbidden =
                take_forbidden(&mut group.topics, |topic| access.on_topic(DESCRIBE, &topic.name));
            for partition in forbidden.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.error_code = denial(TOPIC);
                partition.committed_offset = -1;
            }
            if !lists_all {
                group.topics.extend(forbidden);
            }
        }
    })
}

pub(super) fn offset_commit(
    access: &Access<'_>,
    request: &mut OffsetCommitRequest,
) -> Decision<OffsetCommitResponse> {
    let may_commit = access.allows(READ, GROUP, &request.group_id);
    let refused = OffsetCommitResponsePartition::default().with_error_code(denial(if may_commit {
        TOPIC
    } else {
        GROUP
    }));
    let mut results = Vec::new();
    for topic in take_forbidden(&mut request.topics, |topic| may_commit && access.on_topic(READ, &topic.name))
    {
        let partitions =
            topic.partitions.iter().map(|at| refused.clone().with_partition_index(at.partition_index));
        results.push(
            OffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect()),
        );
    }
    if request.topics.is_empty() {
        return Decision::Refuse(OffsetCommitResponse::default().with_topics(results));
    }
    amend(move |_, response: &mut OffsetCommitResponse| response.topics.extend(results))
}

pub(super) fn init_producer_id(
    access: &Access<'_>,
    request: &mut InitProducerIdRequest,
) -> Decision<InitProducerIdResponse> {
    let needs_grant = access.state.profile.has(Quirk::NeedsIdempotentWrite);
    let refused = match &request.transactional_id {
        Some(id) if !access.allows(WRITE, TRANSACTIONAL_ID, id) => TRANSACTIONAL_ID,
        None if needs_grant && !access.on_cluster(IDEMPOTENT_WRITE) => CLUSTER,
        _ => return Decision::Allow,
    };
    Decision::Refuse(InitProducerIdResponse::default().with_error_code(denial(refused)))
}

pub(super) fn add_partitions_to_txn(
    access: &Access<'_>,
    request: &mut AddPartitionsToTxnRequest,
) -> Decision<AddPartitionsToTxnResponse> {
    let topics = &request.v3_and_below_topics;
    let code = if !access.allows(WRITE, TRANSACTIONAL_ID, &request.v3_and_below_transactional_id) {
        denial(TRANSACTIONAL_ID)
    } else if topics.iter().any(|topic| !access.on_topic(WRITE, &topic.name)) {
        denial(TOPIC)
    } else {
        return Decision::Allow;
    };
    let refused = AddPartitionsToTxnPartitionResult::default().with_partition_error_code(code);
    let mut response = AddPartitionsToTxnResponse::default();
    for topic in topics {
        let partitions = topic.partitions.iter().map(|index| refused.clone().with_partition_index(*index));
        let result = AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone());
        response.results_by_topic_v3_and_below.push(result.with_results_by_partition(partitions.collect()));
    }
    Decision::Refuse(response)
}

pub(super) fn end_txn(access: &Access<'_>, request: &mut EndTxnRequest) -> Decision<EndTxnResponse> {
    if access.allows(WRITE, TRANSACTIONAL_ID, &request.transactional_id) {
        return Decision::Allow;
    }
    Decision::Refuse(EndTxnResponse::default().with_error_code(denial(TRANSACTIONAL_ID)))
}

pub(super) fn write_txn_markers(
    access: &Access<'_>,
    request: &mut WriteTxnMarkersRequest,
) -> Decision<WriteTxnMarkersResponse> {
    if access.on_cluster(ALTER) || access.on_cluster(CLUSTER_ACTION) {
        return Decision::Allow;
    }
    let refused = WritableTxnMarkerPartitionResult::default().with_error_code(denial(CLUSTER));
    let mut response = WriteTxnMarkersResponse::default();
    for marker in &request.markers {
        let mut result = WritableTxnMarkerResult::default().with_producer_id(marker.producer_id);
        for topic in &marker.topics {
            let partitions =
                topic.partition_indexes.iter().map(|index| refused.clone().with_partition_index(*index));
            let named = WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
            result.topics.push(named.with_partitions(partitions.collect()));
        }
        response.markers.push(result);
    }
    Decision::Refuse(response)
}

pub(super) fn describe_acls(
    access: &Access<'_>,
    _: &mut DescribeAclsRequest,
) -> Decision<DescribeAclsResponse> {
    if access.on_cluster(DESCRIBE) {
        return Decision::Allow;
    }
    Decision::Refuse(DescribeAclsResponse::default().with_error_code(denial(CLUSTER)))
}

pub(super) fn reassign(
    access: &Access<'_>,
    _: &mut AlterPartitionReassignmentsRequest,
) -> Decision<AlterPartitionReassignmentsResponse> {
    if access.on_cluster(ALTER) {
        return Decision::Allow;
    }
    Decision::Refuse(AlterPartitionReassignmentsResponse::default().with_error_code(denial(CLUSTER)))
}

pub(super) fn create_acls(
    access: &Access<'_>,
    request: &mut CreateAclsRequest,
) -> Decision<CreateAclsResponse> {
    if access.on_cluster(ALTER) {
        return Decision::Allow;
    }
    let refused = AclCreationResult::default().with_error_code(denial(CLUSTER));
    Decision::Refuse(CreateAclsResponse::default().with_results(vec![refused; request.creations.len()]))
}

pub(super) fn delete_acls(
    access: &Access<'_>,
    request: &mut DeleteAclsRequest,
) -> Decision<DeleteAclsResponse> {
    if access.on_cluster(ALTER) {
        return Decision::Allow;
    }
    let refused = DeleteAclsFilterResult::default().with_error_code(denial(CLUSTER));
    Decision::Refuse(DeleteAclsResponse::default().with_filter_results(vec![refused; request.filters.len()]))
}
