//! RL-1: a relay delivers only requests that change nothing. It may deliver a request at any later time, so no wait
//! could make a write safe.

use kafka_protocol::messages::ApiKey;

use super::Invariant;
use crate::checks::checker::Observation;
use crate::model::relay::RelayEvent;

/// A request that is not listed here counts as a change.
const READS: [ApiKey; 17] = [
    ApiKey::ApiVersions,
    ApiKey::DescribeAcls,
    ApiKey::DescribeCluster,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeGroups,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTransactions,
    ApiKey::Fetch,
    ApiKey::FindCoordinator,
    ApiKey::ListGroups,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetFetch,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::SaslAuthenticate,
    ApiKey::SaslHandshake,
];

#[derive(Default)]
pub struct ReadsOnly;

impl Invariant for ReadsOnly {
    fn id(&self) -> &'static str {
        "RL-1"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        let Observation::Relay(RelayEvent::Forwarded { address, api_key }) = observation else {
            return Ok(());
        };
        match ApiKey::try_from(api_key) {
            Ok(api) if READS.contains(&api) => Ok(()),
            Ok(api) => Err(format!("a relay delivered a {api:?} request to {address}")),
            Err(()) => Err(format!("a relay delivered the unknown API key {api_key} to {address}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_write_and_an_unknown_request() {
        let forward = |api_key| {
            ReadsOnly.observe(Observation::Relay(RelayEvent::Forwarded { address: "north-1:9092", api_key }))
        };
        assert_eq!(forward(ApiKey::Fetch as i16), Ok(()));
        for api_key in [ApiKey::Produce as i16, ApiKey::OffsetCommit as i16, i16::MAX] {
            assert!(forward(api_key).is_err(), "{api_key}");
        }
    }
}
