//! Bounds the responses whose size grows with the cluster.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;

use super::versions::STREAMS_GROUP_DESCRIBE_KEY;
use super::{Api, Connection, Shared};
use crate::error::Error;

/// Returns what the response to this request lists, if its size grows with the cluster.
pub(super) fn subject(key: i16) -> Option<&'static str> {
    if key == STREAMS_GROUP_DESCRIBE_KEY {
        return Some("group members");
    }
    match ApiKey::try_from(key).ok()? {
        ApiKey::Metadata => Some("topics"),
        ApiKey::DescribeAcls => Some("ACLs"),
        ApiKey::ListGroups => Some("groups"),
        ApiKey::DescribeGroups | ApiKey::ConsumerGroupDescribe | ApiKey::ShareGroupDescribe => {
            Some("group members")
        }
        ApiKey::OffsetFetch => Some("committed offsets"),
        ApiKey::DescribeShareGroupOffsets => Some("start offsets"),
        ApiKey::ListConfigResources => Some("groups with configs"),
        ApiKey::DescribeLogDirs => Some("log sizes"),
        ApiKey::DescribeUserScramCredentials => Some("SCRAM users"),
        ApiKey::DescribeClientQuotas => Some("quotas"),
        _ => None,
    }
}

impl Connection {
    pub(crate) fn with_list_limit(self, list_bytes_max: usize) -> Self {
        Self { list_bytes_max, ..self }
    }

    /// Works like [`call`](Self::call), with the cluster's size limit for lists.
    pub(crate) async fn call_for_list<R: Request>(
        &self,
        api: &'static Api,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.call_bounded(api, request, self.request_timeout(), self.list_bytes_max).await
    }

    /// Works like [`call_for_list`](Self::call_for_list) for a request that does not use the codec. The response is unchecked,
    /// and begins after the correlation id.
    pub(crate) async fn call_for_raw_list(&self, api: &'static Api, body: Bytes) -> Result<Bytes, Error> {
        self.start(api, vec![body], self.list_bytes_max, self.request_timeout()).await?.wait().await
    }
}

impl Shared {
    /// Fails if the next response is a list and `length` exceeds its limit.
    pub(super) fn check_list_length(&self, length: i32) -> Result<(), Error> {
        let next = self.state.lock().in_flight.front().map(|sent| (sent.kind.lists, sent.frame_bytes_max));
        match (next, usize::try_from(length)) {
            (Some((Some(what), limit)), Ok(bytes)) if bytes > limit => {
                Err(Error::ListTooLarge { address: self.address.to_string(), what, bytes, limit })
            }
            _ => Ok(()),
        }
    }
}
