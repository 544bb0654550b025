//! Reads the sizes of a broker's logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;

use crate::api::fetch::TopicPartition;
use crate::client::topic_name;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check::Field::{self, Array, Bool, I16, I32, I64, Since, Str, Tags};
use crate::net::connection::versions::api;
use crate::net::connection::{Api, Connection};

/// From version 3 on (Kafka 3.2 and later), an authorization failure has an error code. In earlier versions
/// it is a response without any directory.
pub(crate) static DESCRIBE_LOG_DIRS: Api = api!(
    DescribeLogDirs,
    versions: [3, 1, 2, 4],
    flexible_from: 2,
    response: &[I32, Since(3, &[I16]), Array(&[I16, Str, Array(TOPIC), Since(4, &[I64, I64]), Tags]), Tags]
);
const TOPIC: &[Field] = &[Str, Array(&[I32, I64, I64, Bool, Tags]), Tags];

/// Returns the size in bytes of each log that the broker holds as leader or follower (KIP-113). A log that is
/// being moved to another directory has the size of its larger copy. Logs in an offline directory are
/// omitted.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` without DESCRIBE on the cluster.
pub async fn sizes(connection: &Connection) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    sizes_of(connection, None).await
}

/// Works like [`sizes`], for only these partitions if any are given.
///
/// # Errors
/// Returns the errors of [`sizes`].
pub async fn sizes_of(
    connection: &Connection,
    partitions: Option<&BTreeSet<TopicPartition>>,
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let topics = partitions.map(|partitions| {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for at in partitions {
            topics.entry(&at.topic).or_default().push(at.partition);
        }
        let topic = |(name, partitions)| {
            DescribableLogDirTopic::default().with_topic(topic_name(name)).with_partitions(partitions)
        };
        topics.into_iter().map(topic).collect()
    });
    let request = DescribeLogDirsRequest::default().with_topics(topics);
    let response = connection.call_for_list(&DESCRIBE_LOG_DIRS, &request).await?;
    ErrorCode::check(response.error_code, "DescribeLogDirs")?;
    if response.results.is_empty() {
        ErrorCode::check(ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0, "DescribeLogDirs")?;
    }
    let mut sizes = BTreeMap::new();
    for directory in response.results {
        for found in directory.topics {
            let topic: Arc<str> = found.name.as_str().into();
            for log in found.partitions {
                let key = TopicPartition { topic: topic.clone(), partition: log.partition_index };
                let size = sizes.entry(key).or_default();
                *size = log.partition_size.max(*size);
            }
        }
    }
    Ok(sizes)
}
