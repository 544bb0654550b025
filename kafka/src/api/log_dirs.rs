//! Reads the sizes of a broker's logs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{ApiKey, DescribeLogDirsRequest};

use crate::api::fetch::TopicPartition;
use crate::error::{Error, ErrorCode};
use crate::net::bounds_check;
use crate::net::connection::{Api, Connection, METADATA_FRAME_BYTES_MAX};

/// From version 3 on (Kafka 3.2 and later), an authorization failure has an error code. In earlier versions
/// it is a response without any directory.
static DESCRIBE_LOG_DIRS: Api = Api {
    key: ApiKey::DescribeLogDirs as i16,
    name: "DescribeLogDirs",
    versions: &[
        (3, true, bounds_check::DESCRIBE_LOG_DIRS_V3),
        (1, false, bounds_check::DESCRIBE_LOG_DIRS_V1),
    ],
};

/// Returns the size in bytes of each log that the broker holds as leader or follower (KIP-113). A log that is
/// being moved to another directory has the size of its larger copy. Logs in an offline directory are
/// omitted.
///
/// # Errors
/// Returns [`Error::Broker`] with `CLUSTER_AUTHORIZATION_FAILED` without DESCRIBE on the cluster.
pub async fn sizes(connection: &Connection) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let timeout = connection.request_timeout();
    let response =
        connection.call_bounded(&DESCRIBE_LOG_DIRS, &request, timeout, METADATA_FRAME_BYTES_MAX).await?;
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
