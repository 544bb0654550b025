//! Handles DescribeLogDirs (KIP-113). Each broker has one directory, and a follower's log is as large as its leader's.

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{Handler, Step};
use crate::fault::Caller;
use crate::state::State;

pub(crate) struct DescribeLogDirs;

impl Handler for DescribeLogDirs {
    type Request = DescribeLogDirsRequest;

    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=4;

    fn handle(
        state: &mut State,
        caller: &Caller,
        request: DescribeLogDirsRequest,
    ) -> Step<DescribeLogDirsResponse> {
        let is_wanted = |name: &str, index: i32| {
            request.topics.as_ref().is_none_or(|topics| {
                topics.iter().any(|asked| asked.topic.as_str() == name && asked.partitions.contains(&index))
            })
        };
        let mut topics = Vec::new();
        for (name, topic) in state.topics() {
            let mut logs = Vec::new();
            for (index, partition) in (0..).zip(&topic.partitions) {
                if partition.replicas.contains(&caller.broker) && is_wanted(name, index) {
                    let log = DescribeLogDirsPartition::default().with_partition_index(index);
                    logs.push(log.with_partition_size(partition.log.stored_bytes() as i64));
                }
            }
            if !logs.is_empty() {
                let name = TopicName(StrBytes::from_string(name.to_owned()));
                topics.push(DescribeLogDirsTopic::default().with_name(name).with_partitions(logs));
            }
        }
        let directory = DescribeLogDirsResult::default().with_log_dir("/logs".into()).with_topics(topics);
        Step::Done(DescribeLogDirsResponse::default().with_results(vec![directory]))
    }
}
