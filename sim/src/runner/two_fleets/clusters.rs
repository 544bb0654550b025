//! The clusters of a run with two fleets: the source's changes, and what happens to the old fleet's requests.

use std::sync::Arc;
use std::time::Duration;

use broker::{Caller, Committed, Committer, Fault, TopicConfigs};
use catalog::ownership::RECORD_PREFIX;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DeleteRecordsRequest, DeleteTopicsRequest, EndTxnRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListOffsetsRequest, OffsetCommitRequest,
    ProduceRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::sleep;

use crate::checks::invariants::OneFleetWrites;
use crate::env::clusters::Side;
use crate::env::time::SimTime;
use crate::faults::cluster::{ClusterOptions, SimCluster};
use crate::workload::acl_admin::read_acl;

pub const TOPIC: &str = "orders";
pub const PARTITIONS: i32 = 3;
pub const OLD_CLIENT_ID: &str = "lockstep-old";
const CHANGE_EVERY: Duration = Duration::from_millis(500);
/// The brokers soon forget a producer of old records.
const PRODUCER_CHECK_MS: i64 = 1_000;

#[derive(Default)]
pub struct OldFleetFaults {
    pub is_down: bool,
    /// The fleet cannot read the claims, although all its other requests succeed.
    pub is_blind: bool,
    /// The time after which a broker executes a write whose connection it has closed.
    pub writes_late_by: Option<Duration>,
}

#[derive(Clone)]
pub struct Clusters {
    pub source: SimCluster,
    pub destination: SimCluster,
    pub faults: Arc<Mutex<OldFleetFaults>>,
    pub invariant: Arc<Mutex<OneFleetWrites>>,
}

impl Clusters {
    pub fn new(seed: u64, time: &SimTime) -> Self {
        let [source, destination] = Side::BOTH.map(|side| {
            let options = ClusterOptions {
                seed,
                id: side.spec().id,
                profile: Default::default(),
                producer_check_ms: PRODUCER_CHECK_MS,
                markers: None,
            };
            let embedded = SimCluster::new(side, options, time);
            embedded.cluster.with(|state| state.acls = Some(Default::default()));
            embedded
        });
        source.cluster.with(|state| state.create_topic(TOPIC, PARTITIONS, 3, TopicConfigs::default()));
        let clusters = Self { source, destination, faults: Arc::default(), invariant: Arc::default() };
        clusters.watch::<AddPartitionsToTxnRequest>();
        clusters.watch::<CreateAclsRequest>();
        clusters.watch::<CreatePartitionsRequest>();
        clusters.watch::<CreateTopicsRequest>();
        clusters.watch::<DeleteAclsRequest>();
        clusters.watch::<DeleteRecordsRequest>();
        clusters.watch::<DeleteTopicsRequest>();
        clusters.watch::<EndTxnRequest>();
        clusters.watch::<IncrementalAlterConfigsRequest>();
        clusters.watch::<InitProducerIdRequest>();
        clusters.watch::<OffsetCommitRequest>();
        clusters.watch::<ProduceRequest>();
        clusters.watch::<WriteTxnMarkersRequest>();
        let faults = clusters.faults.clone();
        clusters.destination.cluster.interceptors().add(
            move |caller: &Caller, request: &ListOffsetsRequest| {
                let reads_claims = request.topics.iter().any(|topic| topic.name.starts_with(RECORD_PREFIX));
                let is_blind = caller.client_id == OLD_CLIENT_ID && faults.lock().is_blind;
                if reads_claims && is_blind { Fault::Drop } else { Fault::Pass }
            },
        );
        clusters
    }

    /// Reports the old fleet's requests of one type to the invariant.
    fn watch<Q: Request + 'static>(&self) {
        for embedded in [&self.source, &self.destination] {
            let Self { faults, invariant, .. } = self.clone();
            embedded.cluster.interceptors().add(move |caller: &Caller, _: &Q| {
                if caller.client_id != OLD_CLIENT_ID {
                    return Fault::Pass;
                }
                let api = caller.api;
                let Some(delay) = faults.lock().writes_late_by else {
                    invariant.lock().old_fleet_writes(api);
                    return Fault::Pass;
                };
                let invariant = invariant.clone();
                Fault::DropThenApply(Box::pin(async move {
                    sleep(delay).await;
                    invariant.lock().old_fleet_writes(api);
                }))
            });
        }
    }

    /// Keeps changing the source's records, a group's offset, a config and the ACLs.
    pub async fn change_source(self, record_age_ms: i64) {
        for round in 0..i64::MAX {
            self.source.cluster.with(|state| change(state, round, record_age_ms));
            sleep(CHANGE_EVERY).await;
        }
    }
}

fn change(state: &mut broker::State, round: i64, record_age_ms: i64) {
    let now_ms = state.now_ms();
    let rules = state.topic(TOPIC).expect("the topic exists").configs.rules();
    let record =
        Record { key: Some(round.to_string().into()), ..Record::new(now_ms - record_age_ms, "value") };
    let batch = batch::write(&[record], BatchIdentity::NONE);
    for partition in 0..PARTITIONS {
        let log = &mut state.partition_mut(TOPIC, partition).expect("the partition exists").log;
        log.append(&batch, &rules, 0, now_ms).expect("the batch is valid");
    }
    let nobody = Committer { generation: -1, member_id: "", instance_id: None };
    let position = Committed {
        offset: round,
        leader_epoch: -1,
        metadata: "".into(),
        committed_ms: now_ms,
        expires_ms: None,
    };
    let group = state.groups.committing("app", nobody, now_ms).expect("the group has no members");
    group.commit((TOPIC.to_owned(), 0), position);
    // The syncs confirm a value before they copy it, so configs and ACLs change less often.
    let phase = round / 10;
    state
        .configure_topic(TOPIC, "max.message.bytes", &(2_000_000 + phase).to_string())
        .expect("the value is valid");
    state.acls.get_or_insert_default().insert(read_acl(TOPIC, &format!("User:reader-{phase}")));
}
