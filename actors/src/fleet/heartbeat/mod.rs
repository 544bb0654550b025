//! The messages between a node and the coordinator, and their encoding.
//!
//! A heartbeat carries only the rates that have changed, so an idle node's heartbeat is a few bytes long.

pub mod sender;

use std::collections::BTreeSet;

use catalog::{NodeId, PartitionKey, codec};
use data_path::status::paths::PathReport;
use data_path::status::registry::{DistancesMs, ReachableLinks};
use serde::{Deserialize, Serialize};

use crate::fleet::load::report::{LoadReport, Standing};

/// A request from a node to the coordinator. The encoding is positional, so add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorRequest {
    Heartbeat(Heartbeat),
    /// The reachability of every link that runs on the node. The node sends it after each change and every
    /// few seconds.
    Reachability(ReachableLinks),
    /// The load of a node, and the standing that it last received. A busy node sends it after each sample, and a node
    /// with a limit before each heartbeat.
    Load(LoadReport, Standing),
    /// The node sends its distances with each report of its reachability.
    Distances(DistancesMs),
    /// Probes the path to any member. It asks for the member's own report, and for those of these nodes.
    Paths(BTreeSet<NodeId>),
}

/// A node's report about its paths, which may have passed through other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgedReport {
    pub node: NodeId,
    pub age_ms: u64,
    pub report: PathReport,
}

/// Reports that a node is alive, and requests a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The number of recorded starts of the node, which identifies its current process.
    pub starts: u64,
    /// The log index that the node has applied.
    pub applied: u64,
    /// The number of mirror partitions that run on the node.
    pub running: u32,
    /// The demand in bytes per second of each partition for which it has changed significantly.
    pub rates: Vec<(PartitionKey, u64)>,
}

/// The coordinator's response. The encoding is positional, so add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorResponse {
    Lease {
        /// The log index that the coordinator had applied. The lease takes effect once the node has applied
        /// this index.
        applied: u64,
        /// The number of other live nodes that can accept partitions.
        live_peers: u32,
    },
    NoLease(NoLeaseReason),
    /// The coordinator has recorded the reachability report.
    Recorded,
    /// The response to a load report.
    Standing(Standing),
    Paths(Vec<AgedReport>),
}

/// The reason why the coordinator granted no lease or rejected a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NoLeaseReason {
    #[error("the node that received the request is not the coordinator, or not yet")]
    NotCoordinator,
    #[error("node {0} is not a member of the fleet")]
    NotMember(NodeId),
    #[error("the heartbeat is from start {reported} of this node, but its last recorded start is {last}")]
    StartMismatch { reported: u64, last: u64 },
    #[error("partitions of this node are being reassigned to other nodes")]
    BeingTakenOver,
    #[error("cannot decode the request: {0}")]
    Malformed(String),
    #[error(
        "this node has applied the Raft log only up to index {applied}, but index {needed} is required: \
         the node is not receiving entries from the Raft leader"
    )]
    Behind { applied: u64, needed: u64 },
}

impl CoordinatorRequest {
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }
}

impl CoordinatorResponse {
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    /// Nodes of two versions communicate during a rolling upgrade. A node whose heartbeat cannot be decoded
    /// loses its lease.
    #[test]
    fn the_encoding_matches_earlier_versions() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let link = fixture::link(&[]);
        let partition = PartitionKey { mirror: link.key(&"orders".into()), partition: 2 };
        let heartbeat =
            Heartbeat { starts: 3, applied: 70_000, running: 20_000, rates: vec![(partition, 1_000)] };
        let requests = [
            CoordinatorRequest::Heartbeat(heartbeat),
            CoordinatorRequest::Reachability([(link.id, true)].into()),
        ];
        let reasons = [
            NoLeaseReason::NotCoordinator,
            NoLeaseReason::NotMember(NodeId(7)),
            NoLeaseReason::StartMismatch { reported: 1, last: 2 },
            NoLeaseReason::BeingTakenOver,
            NoLeaseReason::Malformed("x".to_owned()),
            NoLeaseReason::Behind { applied: 1, needed: 2 },
        ];
        let responses =
            [CoordinatorResponse::Lease { applied: 70_000, live_peers: 2 }, CoordinatorResponse::Recorded]
                .into_iter()
                .chain(reasons.map(CoordinatorResponse::NoLease));
        assert_eq!(
            requests.map(|request| hex(request.encode())),
            ["010003fc70110100fb204e01016c066f726465727302fbe803", "010101016c01"]
        );
        assert_eq!(
            responses.map(|response| hex(response.encode())).collect::<Vec<_>>(),
            [
                "0100fc7011010002",
                "0102",
                "010100",
                "01010107",
                "0101020102",
                "010103",
                "0101040178",
                "0101050102"
            ]
        );
    }

    #[test]
    fn a_probe_and_its_response_keep_their_encoding() {
        use catalog::placement::destination::Access;
        let link = fixture::link(&[]).id;
        let report = PathReport {
            responding: [NodeId(2)].into(),
            silent: [NodeId(3)].into(),
            without_source: [link].into(),
            without_destination: [].into(),
            destinations: [("w".into(), Access::Recovering)].into(),
            failovers: ["x".into()].into(),
        };
        assert_eq!(CoordinatorRequest::Paths([NodeId(7)].into()).encode(), [1, 4, 1, 7]);
        let response = CoordinatorResponse::Paths(vec![AgedReport { node: NodeId(7), age_ms: 9, report }]);
        assert_eq!(response.encode(), [1, 4, 1, 7, 9, 1, 2, 1, 3, 1, 1, b'l', 0, 1, 1, b'w', 4, 1, 1, b'x']);
    }

    #[test]
    fn an_idle_heartbeat_is_a_few_bytes() {
        let heartbeat = Heartbeat { starts: 3, applied: 70_000, running: 20_000, rates: Vec::new() };
        let bytes = CoordinatorRequest::Heartbeat(heartbeat.clone()).encode();
        assert!(bytes.len() <= 16, "{} bytes", bytes.len());
        assert_eq!(
            codec::decode::<CoordinatorRequest>(&bytes).expect("readable"),
            CoordinatorRequest::Heartbeat(heartbeat)
        );
        assert!(CoordinatorResponse::Lease { applied: 70_000, live_peers: 2 }.encode().len() <= 16);
    }
}
