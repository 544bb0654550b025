//! Keeps a connection through a relay from sending any request that changes the cluster.
//!
//! A relay can deliver a request at any later time, so no wait can rule out a late write (ADR 22).

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;

use super::versions::STREAMS_GROUP_DESCRIBE_KEY;
use super::{Api, Connection};
use crate::config::{ConfigError, RELAY_KEY};
use crate::error::Error;

/// The list names reads, so that a request that is added later is refused until someone has considered it.
const READS: [ApiKey; 21] = [
    ApiKey::ApiVersions,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::DescribeAcls,
    ApiKey::DescribeClientQuotas,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeGroups,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::Fetch,
    ApiKey::FindCoordinator,
    ApiKey::ListConfigResources,
    ApiKey::ListGroups,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetFetch,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::SaslAuthenticate,
    ApiKey::SaslHandshake,
    ApiKey::ShareGroupDescribe,
];

pub(super) fn is_read(api: &Api) -> bool {
    api.key == STREAMS_GROUP_DESCRIBE_KEY || READS.iter().any(|key| *key as i16 == api.key)
}

impl Connection {
    /// Limits the connection to reads, because it leads through `relay`.
    pub(crate) fn limit_to_reads(&self, relay: Arc<str>) {
        let _ = self.shared.relay.set(relay);
    }

    pub(super) fn check_may_send(&self, api: &Api) -> Result<(), Error> {
        match self.shared.relay.get() {
            Some(relay) if !is_read(api) => {
                let message =
                    format!("Lockstep never writes through relay '{relay}', so it did not send {}", api.name);
                Err(ConfigError::new(RELAY_KEY, message).into())
            }
            _ => Ok(()),
        }
    }
}
