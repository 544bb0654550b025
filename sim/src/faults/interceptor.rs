//! Intercepts the requests to one cluster and injects faults into them. For a limited time, requests of one
//! type arrive late, are dropped, lose their response, or return an error although they took effect.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use broker::{Caller, Change, Cluster, Fault, Late};
use kafka::config::CLIENT_ID_DEFAULT;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiKey, CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeAclsRequest, DescribeAclsResponse,
    DescribeConfigsRequest, DescribeProducersRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListGroupsRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest,
    ProduceResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::env::rng::SharedRng;
use crate::faults::error_responses::{self, InjectableRequest};
use crate::faults::partial_markers;
use crate::model::expected_failures::FatalError;
use crate::model::source_history::TopicPartition;

/// The request types into which faults are injected.
pub const APIS: [ApiKey; 10] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::DescribeProducers,
    ApiKey::InitProducerId,
    ApiKey::CreateTopics,
    ApiKey::DeleteRecords,
    ApiKey::DescribeConfigs,
    ApiKey::FindCoordinator,
];

/// The request types of link tasks, mirror setup and mirror deletion.
pub const TASK_APIS: [ApiKey; 7] = [
    ApiKey::ListGroups,
    ApiKey::OffsetFetch,
    ApiKey::OffsetCommit,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFault {
    /// The broker receives the request after at most this delay.
    Delay(Duration),
    /// The connection closes, but the broker still receives the request after at most this delay.
    DelayAfterDisconnect(Duration),
    /// The connection closes, and the broker receives the request at the worst moment: after the next
    /// DescribeProducers request for its partition, and before the write that depends on that read.
    HoldUntilRead,
    /// Like `HoldUntilRead`, but this percentage of a request's markers is appended at once.
    HoldRest(u64),
    /// The connection closes, and the request waits for this time before it behaves like `HoldUntilRead`. It
    /// may outlast every wait.
    TooLate(Duration),
    /// The request has no effect, and the connection closes.
    Drop,
    /// The request takes effect, and the connection closes without a response.
    LoseResponse,
    /// A Produce or WriteTxnMarkers request takes effect but returns this error. Other requests lose their response.
    ErrorAfterEffect(i16),
    /// The request has no effect and returns this error.
    Reject(i16),
    /// The request takes effect and returns a throttle time. The broker mutes the connection for up to this time.
    Throttle(Duration),
}

/// Errors that a broker answers with though it appended: not leader, timed out, not enough replicas after
/// the append, its disk failed.
pub const ERRORS_AFTER_APPEND: [i16; 4] = [6, 7, 20, 56];
/// The most common errors when a broker has not appended: NOT_LEADER_OR_FOLLOWER and NOT_ENOUGH_REPLICAS.
pub const ERRORS_BEFORE_APPEND: [i16; 2] = [6, 19];

impl RequestFault {
    /// Emits the coverage marks for a request that this fault hits.
    fn mark(self, caller: &Caller) {
        let (fault, code) = match self {
            Self::Delay(_) => ("delay", None),
            Self::DelayAfterDisconnect(_) | Self::TooLate(_) => ("delay-after-disconnect", None),
            Self::HoldUntilRead => ("hold-until-read", None),
            Self::HoldRest(_) => ("hold-rest", None),
            Self::Drop => ("drop", None),
            Self::LoseResponse => ("lose-response", None),
            Self::ErrorAfterEffect(code) => ("error-after-effect", Some(code)),
            Self::Reject(code) => ("reject", Some(code)),
            Self::Throttle(_) => ("throttle", None),
        };
        tracing::trace!(mark = "request-fault", api = ?caller.api, fault, code);
        let from_node = caller.client_id.starts_with(CLIENT_ID_DEFAULT);
        match caller.api {
            ApiKey::AddPartitionsToTxn | ApiKey::EndTxn => {
                tracing::trace!(mark = "transaction-request-fault", from_node)
            }
            ApiKey::DescribeAcls | ApiKey::CreateAcls | ApiKey::DeleteAcls => {
                tracing::trace!(mark = "acl-request-fault")
            }
            _ => {}
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Reject(_) => "requests refused",
            Self::Throttle(_) => "requests throttled",
            _ => "requests disturbed",
        }
    }
}

impl fmt::Display for RequestFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delay(up_to) => write!(f, "arrive up to {up_to:?} late"),
            Self::DelayAfterDisconnect(up_to) => {
                write!(f, "lose their connection and arrive up to {up_to:?} later")
            }
            Self::HoldUntilRead => {
                f.write_str("lose their connection and arrive after the next read of their log")
            }
            Self::HoldRest(percent) => write!(f, "lose their connection and stall after {percent}%"),
            Self::TooLate(by) => write!(f, "lose their connection and are executed more than {by:?} later"),
            Self::Drop => f.write_str("are dropped"),
            Self::LoseResponse => f.write_str("take effect without a response"),
            Self::ErrorAfterEffect(code) => write!(f, "take effect and return error {code}"),
            Self::Reject(code) => write!(f, "are rejected with error {code}"),
            Self::Throttle(up_to) => write!(f, "are throttled for up to {up_to:?}"),
        }
    }
}

/// Injects request faults into one cluster. Clones share their state.
#[derive(Clone)]
pub struct RequestInterceptor(Arc<Mutex<InterceptorState>>);

struct InterceptorState {
    rng: SharedRng,
    /// The active faults, each with its number, its request type and the percentage of requests that it hits.
    active: Vec<(u64, ApiKey, RequestFault, u64)>,
    begun: u64,
    fatal_errors: Vec<FatalError>,
    /// The partitions for which markers were requested.
    marked: BTreeSet<TopicPartition>,
    has_seen_shared_markers: bool,
    /// Partitions for which a request is held for too long.
    too_late: BTreeSet<TopicPartition>,
    /// The held requests. Each waits for a DescribeProducers request for one of its partitions.
    held: Vec<(BTreeSet<TopicPartition>, oneshot::Sender<()>)>,
    /// The broker that lists only some of the ACLs.
    acls_behind: Option<i32>,
    override_hook: Option<FaultHook>,
}

/// A hook that sees every request and may choose a fault for it.
type FaultHook = Box<dyn Fn(&Caller) -> Option<RequestFault> + Send>;

/// A read and the write that depends on it are several round trips apart, plus a catalog change for markers.
const RELEASE_DELAY_MS: [std::ops::RangeInclusive<u64>; 2] = [0..=80, 0..=800];
/// The longest hold, in case no read comes. Lockstep assumes a delay shorter than its ambiguity wait.
const HOLD_MAX: Duration = Duration::from_secs(12);

impl RequestInterceptor {
    pub fn install(cluster: &Cluster, rng: SharedRng) -> Self {
        let interceptor = Self(Arc::new(Mutex::new(InterceptorState::new(rng))));
        let produce = interceptor.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &ProduceRequest| {
            match produce.choose_fault(caller) {
                Some(RequestFault::ErrorAfterEffect(code)) => {
                    Fault::ApplyThenAnswer(Box::new(move |response| with_produce_error(response, code)))
                }
                request_fault => produce.apply(request_fault, request),
            }
        });
        let (markers, brokers) = (interceptor.clone(), cluster.clone());
        cluster.interceptors().add(move |caller: &Caller, request: &WriteTxnMarkersRequest| {
            let request_fault = markers.choose_fault(caller);
            markers.state().record_marked(request.writes_to(), request_fault.is_some());
            match request_fault {
                Some(RequestFault::ErrorAfterEffect(code)) => {
                    Fault::ApplyThenAnswer(Box::new(move |response| with_marker_error(response, code)))
                }
                Some(RequestFault::HoldRest(percent)) => {
                    let resume = markers.state().hold(request.writes_to());
                    partial_markers::execute(&brokers, caller.broker, request, percent, resume);
                    Fault::Drop
                }
                request_fault => markers.apply(request_fault, request),
            }
        });
        let reads = interceptor.clone();
        cluster.interceptors().add(move |_: &Caller, request: &DescribeProducersRequest| {
            reads.state().release_held(request);
            Fault::Pass
        });
        let lists = interceptor.clone();
        cluster.interceptors().add(move |caller: &Caller, _: &DescribeAclsRequest| {
            let state = lists.state();
            match state.acls_behind == Some(caller.broker) {
                true => Fault::ApplyThenAnswer(partial_acls(state.rng.clone())),
                false => Fault::Pass,
            }
        });
        interceptor.intercept::<DescribeAclsRequest>(cluster);
        interceptor.intercept::<CreateAclsRequest>(cluster);
        interceptor.intercept::<DeleteAclsRequest>(cluster);
        interceptor.intercept::<FetchRequest>(cluster);
        interceptor.intercept::<ListOffsetsRequest>(cluster);
        interceptor.intercept::<MetadataRequest>(cluster);
        interceptor.intercept::<DescribeProducersRequest>(cluster);
        interceptor.intercept::<InitProducerIdRequest>(cluster);
        interceptor.intercept::<CreateTopicsRequest>(cluster);
        interceptor.intercept::<DeleteRecordsRequest>(cluster);
        interceptor.intercept::<DescribeConfigsRequest>(cluster);
        interceptor.intercept::<FindCoordinatorRequest>(cluster);
        interceptor.intercept::<AddPartitionsToTxnRequest>(cluster);
        interceptor.intercept::<EndTxnRequest>(cluster);
        interceptor.intercept::<IncrementalAlterConfigsRequest>(cluster);
        interceptor.intercept::<ListGroupsRequest>(cluster);
        interceptor.intercept::<OffsetFetchRequest>(cluster);
        interceptor.intercept::<OffsetCommitRequest>(cluster);
        interceptor.intercept::<OffsetForLeaderEpochRequest>(cluster);
        interceptor.intercept::<CreatePartitionsRequest>(cluster);
        interceptor.intercept::<DeleteTopicsRequest>(cluster);
        interceptor
    }

    fn intercept<Q: InjectableRequest>(&self, cluster: &Cluster) {
        let own = self.clone();
        cluster
            .interceptors()
            .add(move |caller: &Caller, request: &Q| own.apply(own.choose_fault(caller), request));
    }

    fn apply<Q: InjectableRequest>(
        &self,
        request_fault: Option<RequestFault>,
        request: &Q,
    ) -> Fault<Q::Response> {
        match request_fault {
            None => Fault::Pass,
            Some(RequestFault::Delay(by)) => Fault::Delay(by),
            Some(RequestFault::DelayAfterDisconnect(by)) => Fault::drop_then_apply(by),
            Some(RequestFault::HoldUntilRead | RequestFault::HoldRest(_)) => {
                Fault::DropThenApply(self.state().hold(request.writes_to()))
            }
            Some(RequestFault::TooLate(by)) => {
                let (interceptor, keys) = (self.clone(), request.writes_to());
                self.state().too_late.extend(keys.clone());
                Fault::DropThenApply(Box::pin(async move {
                    tokio::time::sleep(by).await;
                    let held = interceptor.state().hold(keys);
                    held.await;
                }))
            }
            Some(RequestFault::Drop) => Fault::Drop,
            Some(RequestFault::LoseResponse | RequestFault::ErrorAfterEffect(_)) => Fault::ApplyThenDrop,
            Some(RequestFault::Reject(code)) => {
                self.state().fatal_errors.extend(request.fatal_errors(code));
                request.reject(code)
            }
            Some(RequestFault::Throttle(by)) => {
                let by_ms = i32::try_from(by.as_millis()).unwrap_or(i32::MAX);
                Fault::Throttle(by, Box::new(move |response| Q::throttled(response, by_ms)))
            }
        }
    }

    /// Returns the non-retriable errors injected since the last call.
    pub fn take_fatal_errors(&self) -> Vec<FatalError> {
        std::mem::take(&mut self.state().fatal_errors)
    }

    /// Returns the partitions for which markers were requested since the last call, whatever the outcome.
    pub fn take_marked(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.state().marked)
    }

    /// Returns the partitions for which a request has been held for too long since the last call.
    pub fn take_too_late(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut self.state().too_late)
    }

    /// Starts a fault and returns the number to pass to `end`.
    pub fn begin(&self, api: ApiKey, request_fault: RequestFault, percent: u64) -> u64 {
        let mut state = self.state();
        state.begun += 1;
        let number = state.begun;
        state.active.push((number, api, request_fault, percent));
        number
    }

    pub fn end(&self, number: u64) {
        self.state().active.retain(|(active, ..)| *active != number);
    }

    pub fn set_acls_behind(&self, broker: Option<i32>) {
        self.state().acls_behind = broker;
    }

    /// Sets a hook that takes precedence over the random faults.
    pub fn set_override_hook(&self, hook: impl Fn(&Caller) -> Option<RequestFault> + Send + 'static) {
        self.state().override_hook = Some(Box::new(hook));
    }

    fn choose_fault(&self, caller: &Caller) -> Option<RequestFault> {
        let (state, api) = (self.state(), caller.api);
        if let Some(request_fault) = state.override_hook.as_ref().and_then(|hook| hook(caller)) {
            // A request that is due to be rejected must have no effect, whatever happens to its response.
            let request_fault = if state.active.iter().any(|(_, of, ..)| *of == api) {
                RequestFault::Drop
            } else {
                request_fault
            };
            request_fault.mark(caller);
            tracing::info!("interceptor: {api:?} requests {request_fault} (chosen by the scenario)");
            return Some(request_fault);
        }
        let mut own = state.active.iter().filter(|(_, of, ..)| *of == api);
        let request_fault = own.find_map(|(_, _, request_fault, percent)| {
            state.rng.with(|rng| rng.percent(*percent)).then_some(*request_fault)
        })?;
        request_fault.mark(caller);
        tracing::info!("interceptor: {api:?} requests {request_fault}");
        let within = |up_to: Duration| {
            let up_to_ms = u64::try_from(up_to.as_millis()).unwrap_or(u64::MAX);
            Duration::from_millis(state.rng.with(|rng| rng.between(1..=up_to_ms)))
        };
        Some(match request_fault {
            RequestFault::Delay(up_to) => RequestFault::Delay(within(up_to)),
            RequestFault::DelayAfterDisconnect(up_to) => RequestFault::DelayAfterDisconnect(within(up_to)),
            RequestFault::Throttle(up_to) => RequestFault::Throttle(within(up_to)),
            other => other,
        })
    }

    fn state(&self) -> MutexGuard<'_, InterceptorState> {
        self.0.lock()
    }
}

impl InterceptorState {
    fn new(rng: SharedRng) -> Self {
        Self {
            rng,
            active: Vec::new(),
            begun: 0,
            fatal_errors: Vec::new(),
            marked: BTreeSet::new(),
            has_seen_shared_markers: false,
            too_late: BTreeSet::new(),
            held: Vec::new(),
            acls_behind: None,
            override_hook: None,
        }
    }

    fn record_marked(&mut self, keys: BTreeSet<TopicPartition>, has_fault: bool) {
        if keys.len() > 1 && !std::mem::replace(&mut self.has_seen_shared_markers, true) {
            tracing::trace!(mark = "marker-request-shared");
        }
        if keys.len() > 1 && has_fault {
            tracing::trace!(mark = "fault-in-shared-marker-request", ?keys);
        }
        self.marked.extend(keys);
    }

    fn hold(&mut self, keys: BTreeSet<TopicPartition>) -> Late {
        let (release, released) = oneshot::channel();
        self.held.push((keys, release));
        let after = Duration::from_millis(self.rng.with(|rng| {
            let range = rng.pick(&RELEASE_DELAY_MS).clone();
            rng.between(range)
        }));
        let arrival = async move {
            let _ = released.await;
            tokio::time::sleep(after).await;
        };
        Box::pin(async move { drop(tokio::time::timeout(HOLD_MAX, arrival).await) })
    }

    /// Releases the requests held for these partitions. Only a node that is about to write reads producer state.
    fn release_held(&mut self, request: &DescribeProducersRequest) {
        let described: BTreeSet<TopicPartition> = error_responses::described_partitions(request).collect();
        for (_, release) in self.held.extract_if(.., |(keys, _)| !keys.is_disjoint(&described)) {
            // Its broker may have stopped meanwhile.
            let _ = release.send(());
        }
    }
}

/// Drops about half of the resources from the response.
fn partial_acls(rng: SharedRng) -> Change<DescribeAclsResponse> {
    Box::new(move |mut response| {
        let has = response.resources.len();
        response.resources.retain(|_| rng.with(|rng| rng.percent(50)));
        tracing::trace!(mark = "acl-list-incomplete");
        tracing::info!("interceptor: lists the ACLs of only {} of {has} resources", response.resources.len());
        response
    })
}

fn with_produce_error(mut response: ProduceResponse, code: i16) -> ProduceResponse {
    let rows = response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
    for row in rows.filter(|row| row.error_code == 0) {
        (row.error_code, row.base_offset) = (code, -1);
    }
    response
}

fn with_marker_error(mut response: WriteTxnMarkersResponse, code: i16) -> WriteTxnMarkersResponse {
    let topics = response.markers.iter_mut().flat_map(|marker| &mut marker.topics);
    for row in topics.flat_map(|topic| &mut topic.partitions).filter(|row| row.error_code == 0) {
        row.error_code = code;
    }
    response
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_producers_request::TopicRequest;
    use tokio::time::Instant;

    use super::*;
    use crate::env::clusters::topic_name;

    fn describe_producers(partition: i32) -> DescribeProducersRequest {
        let topic = TopicRequest::default().with_name(topic_name("orders"));
        DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![partition])])
    }

    #[tokio::test(start_paused = true)]
    async fn held_request_is_released_by_a_read_or_a_timeout() {
        let mut state = InterceptorState::new(SharedRng::new(1, "test"));
        let key = |partition| BTreeSet::from([("orders".to_owned(), partition)]);
        let (first, second) = (tokio::spawn(state.hold(key(0))), tokio::spawn(state.hold(key(1))));
        tokio::time::sleep(Duration::from_secs(2)).await;
        state.release_held(&describe_producers(0));
        let released = Instant::now();
        first.await.expect("the held request is released");
        assert!(released.elapsed() <= Duration::from_millis(*RELEASE_DELAY_MS[1].end()));
        second.await.expect("the held request is released");
        assert_eq!(released.elapsed(), HOLD_MAX - Duration::from_secs(2));
    }
}
