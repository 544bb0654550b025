//! Request handlers, one module per API key.
//!
//! A handler is a function of the cluster state. A request that must wait returns a deadline and is polled
//! again whenever the state changes.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
pub(crate) mod api_versions;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_cluster;
pub(crate) mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_transactions;
mod end_txn;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_groups;
mod list_offsets;
mod list_transactions;
pub(crate) mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod sync_group;
mod txn_offset_commit;
mod write_txn_markers;

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError as Code;
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request, StrBytes};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use crate::authorizer::{Access, Decision};
use crate::cluster::Cluster;
use crate::connection::ConnectionError;
use crate::decode::decode;
use crate::fault::{Caller, Change, Fault};
use crate::state::State;

/// The handler of one request type.
pub(crate) trait Handler: 'static {
    type Request: Request + Send + 'static;

    const VERSIONS: RangeInclusive<i16>;

    fn handle(state: &mut State, caller: &Caller, request: Self::Request) -> Step<Response<Self>>;
}

pub(crate) type Response<H> = <<H as Handler>::Request as Request>::Response;

/// The result of running a handler.
pub(crate) enum Step<R> {
    Done(R),
    /// The request gets no response (`acks=0`).
    NoResponse,
    /// The broker closes the connection.
    Close,
    Wait(Wait<R>),
}

/// A request that waits.
pub(crate) struct Wait<R> {
    pub until_ms: i64,
    /// The shortest time between two polls. It does not postpone the poll at the deadline.
    pub pause_ms: i64,
    /// The callback that runs after each state change. At the deadline it receives `true` and must return a response.
    pub poll: Poll<R>,
}

pub(crate) type Poll<R> = Box<dyn FnMut(&mut State, bool) -> Option<R> + Send>;

impl<R: 'static> Step<R> {
    /// Applies `change` to the step's response, now or when the response is ready.
    fn map(self, mut change: impl FnMut(R) -> R + Send + 'static) -> Self {
        match self {
            Self::Done(response) => Self::Done(change(response)),
            Self::Wait(Wait { until_ms, pause_ms, mut poll }) => {
                let poll = move |state: &mut State, expired: bool| poll(state, expired).map(&mut change);
                Self::Wait(Wait { until_ms, pause_ms, poll: Box::new(poll) })
            }
            Self::NoResponse | Self::Close => self,
        }
    }
}

/// Calls `submit` with a reply channel and waits for the response. The wait has no deadline, because the state's own
/// timers bound it. The response is `superseded` if a later request of the same member replaced the channel.
fn wait_for_reply<R: Clone + Send + 'static>(
    state: &mut State,
    superseded: R,
    submit: impl FnOnce(&mut State, oneshot::Sender<R>),
) -> Step<R> {
    let (reply, mut receiver) = oneshot::channel();
    submit(state, reply);
    state.changed();
    let poll = move |_: &mut State, _: bool| match receiver.try_recv() {
        Err(TryRecvError::Empty) => None,
        Ok(response) => Some(response),
        Err(TryRecvError::Closed) => Some(superseded.clone()),
    };
    Step::Wait(Wait { until_ms: i64::MAX, pause_ms: 0, poll: Box::new(poll) })
}

/// The action that the connection takes after a request.
pub(crate) enum Reply {
    Respond(Bytes),
    /// The broker sends the response, and then reads nothing for this duration.
    RespondThenMute(Bytes, Duration),
    /// The broker sends the response, if there is one, and stops writing. It reads again after the mute.
    HangUpThenMute(Option<Bytes>, Duration),
    NoResponse,
    Close,
}

type Running<'a> = Pin<Box<dyn Future<Output = Result<Reply, ConnectionError>> + Send + 'a>>;

/// A request type with its supported versions and its handler.
pub(crate) struct Api {
    pub key: ApiKey,
    pub versions: RangeInclusive<i16>,
    run: for<'a> fn(&'a Cluster, Caller, i32, Bytes) -> Running<'a>,
}

impl Api {
    pub fn run<'a>(
        &self,
        cluster: &'a Cluster,
        caller: Caller,
        correlation_id: i32,
        body: Bytes,
    ) -> Running<'a> {
        (self.run)(cluster, caller, correlation_id, body)
    }
}

const fn api<H: Handler>(key: ApiKey) -> Api
where
    Response<H>: Send,
{
    Api {
        key,
        versions: H::VERSIONS,
        run: |cluster, caller, id, body| Box::pin(run::<H>(cluster, caller, id, body)),
    }
}

pub(crate) const APIS: &[Api] = &[
    api::<produce::Produce>(ApiKey::Produce),
    api::<fetch::Fetch>(ApiKey::Fetch),
    api::<list_offsets::ListOffsets>(ApiKey::ListOffsets),
    api::<metadata::Metadata>(ApiKey::Metadata),
    api::<find_coordinator::FindCoordinator>(ApiKey::FindCoordinator),
    api::<api_versions::ApiVersions>(ApiKey::ApiVersions),
    api::<create_topics::CreateTopics>(ApiKey::CreateTopics),
    api::<delete_topics::DeleteTopics>(ApiKey::DeleteTopics),
    api::<delete_records::DeleteRecords>(ApiKey::DeleteRecords),
    api::<init_producer_id::InitProducerId>(ApiKey::InitProducerId),
    api::<offset_for_leader_epoch::OffsetForLeaderEpoch>(ApiKey::OffsetForLeaderEpoch),
    api::<add_partitions_to_txn::AddPartitionsToTxn>(ApiKey::AddPartitionsToTxn),
    api::<add_offsets_to_txn::AddOffsetsToTxn>(ApiKey::AddOffsetsToTxn),
    api::<end_txn::EndTxn>(ApiKey::EndTxn),
    api::<write_txn_markers::WriteTxnMarkers>(ApiKey::WriteTxnMarkers),
    api::<txn_offset_commit::TxnOffsetCommit>(ApiKey::TxnOffsetCommit),
    api::<describe_configs::DescribeConfigs>(ApiKey::DescribeConfigs),
    api::<alter_configs::AlterConfigs>(ApiKey::AlterConfigs),
    api::<create_partitions::CreatePartitions>(ApiKey::CreatePartitions),
    api::<incremental_alter_configs::IncrementalAlterConfigs>(ApiKey::IncrementalAlterConfigs),
    api::<alter_partition_reassignments::AlterPartitionReassignments>(ApiKey::AlterPartitionReassignments),
    api::<describe_cluster::DescribeCluster>(ApiKey::DescribeCluster),
    api::<describe_log_dirs::DescribeLogDirs>(ApiKey::DescribeLogDirs),
    api::<describe_producers::DescribeProducers>(ApiKey::DescribeProducers),
    api::<describe_transactions::DescribeTransactions>(ApiKey::DescribeTransactions),
    api::<list_transactions::ListTransactions>(ApiKey::ListTransactions),
    api::<offset_commit::OffsetCommit>(ApiKey::OffsetCommit),
    api::<offset_fetch::OffsetFetch>(ApiKey::OffsetFetch),
    api::<join_group::JoinGroup>(ApiKey::JoinGroup),
    api::<heartbeat::Heartbeat>(ApiKey::Heartbeat),
    api::<leave_group::LeaveGroup>(ApiKey::LeaveGroup),
    api::<sync_group::SyncGroup>(ApiKey::SyncGroup),
    api::<describe_groups::DescribeGroups>(ApiKey::DescribeGroups),
    api::<list_groups::ListGroups>(ApiKey::ListGroups),
    api::<delete_groups::DeleteGroups>(ApiKey::DeleteGroups),
    api::<offset_delete::OffsetDelete>(ApiKey::OffsetDelete),
    api::<describe_acls::DescribeAcls>(ApiKey::DescribeAcls),
    api::<create_acls::CreateAcls>(ApiKey::CreateAcls),
    api::<delete_acls::DeleteAcls>(ApiKey::DeleteAcls),
];

pub(crate) fn find(key: ApiKey, version: i16) -> Option<&'static Api> {
    APIS.iter().find(|api| api.key == key && api.versions.contains(&version))
}

async fn run<H: Handler>(
    cluster: &Cluster,
    caller: Caller,
    correlation_id: i32,
    mut body: Bytes,
) -> Result<Reply, ConnectionError>
where
    Response<H>: Send,
{
    let version = caller.version;
    let refused = |what: &str, error: &dyn std::fmt::Display| {
        ConnectionError(format!("{:?} version {version}: {what}: {error}", caller.api))
    };
    let mut request: H::Request =
        decode(&mut body, version).map_err(|error| refused("unreadable", &error))?;
    if !body.is_empty() {
        // Kafka also ignores bytes after the end of a request, and librdkafka 2.16 sends such bytes.
        tracing::warn!(?caller, bytes = body.len(), "there is more behind the end of a request");
    }
    let mut change: Option<Change<Response<H>>> = None;
    let (mut answered, mut mute, mut hangs_up) = (true, None, false);
    match cluster.interceptors().fault_for(&caller, &request) {
        Fault::Pass => {}
        Fault::Answer(response) => {
            let frame = encode(&response, correlation_id, version).map_err(|e| refused("answer", &e))?;
            return Ok(Reply::Respond(frame));
        }
        Fault::Delay(duration) => tokio::time::sleep(duration).await,
        Fault::Drop => return Ok(Reply::Close),
        Fault::ApplyThenDrop => answered = false,
        Fault::DropThenApply(late) => {
            let (cluster, stops) = (cluster.clone(), cluster.stops());
            tokio::spawn(async move {
                late.await;
                // A queued request is lost if a broker has stopped in the meantime.
                if let Some(cluster) = cluster.view_for(&caller).filter(|_| cluster.stops() == stops) {
                    cluster.with(|state| drop(H::handle(state, &caller, request)));
                }
            });
            return Ok(Reply::Close);
        }
        Fault::ApplyThenAnswer(with) => change = Some(with),
        Fault::Throttle(by, with) => (change, mute) = (Some(with), Some(by)),
        Fault::ThrottleAndHangUp(by, with) => {
            (answered, change, mute, hangs_up) = (with.is_some(), with, Some(by), true)
        }
    }
    let Some(cluster) = &cluster.view_for(&caller) else { return Ok(Reply::Close) };
    let (step, amendment) = cluster.with(|state| {
        match Access::of(state, &caller).map(|access| access.decide(caller.api, &mut request)) {
            None | Some(Decision::Allow) => (H::handle(state, &caller, request), None),
            Some(Decision::Amend(amendment)) => (H::handle(state, &caller, request), Some(amendment)),
            Some(Decision::Refuse(response)) => (Step::Done(response), None),
        }
    });
    let mut response = match step {
        Step::Done(response) => response,
        Step::NoResponse => return Ok(Reply::NoResponse),
        Step::Close => return Ok(Reply::Close),
        Step::Wait(wait) => wait_for(cluster, wait).await,
    };
    if let Some(amend) = amendment {
        cluster.with(|state| Access::of(state, &caller).map(|access| amend(&access, &mut response)));
    }
    if !answered {
        return Ok(mute.map_or(Reply::Close, |by| Reply::HangUpThenMute(None, by)));
    }
    let response = match change {
        Some(change) => change(response),
        None => response,
    };
    let frame = encode(&response, correlation_id, version).map_err(|error| refused("answer", &error))?;
    Ok(match mute {
        Some(by) if hangs_up => Reply::HangUpThenMute(Some(frame), by),
        Some(by) => Reply::RespondThenMute(frame, by),
        None => Reply::Respond(frame),
    })
}

async fn wait_for<R>(cluster: &Cluster, mut wait: Wait<R>) -> R {
    let duration = |milliseconds: i64| Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0));
    let mut changes = cluster.changes();
    // The handler has just polled the request.
    let mut polled = Instant::now();
    loop {
        if wait.pause_ms > 0 {
            let until_deadline = duration(wait.until_ms - cluster.with(|state| state.now_ms));
            let pause = duration(wait.pause_ms).saturating_sub(polled.elapsed()).min(until_deadline);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        changes.mark_unchanged();
        let (now_ms, wake_ms) = cluster.with(|state| (state.now_ms, state.next_timer_ms(wait.until_ms)));
        let expired = now_ms >= wait.until_ms;
        if let Some(response) = cluster.with(|state| (wait.poll)(state, expired)) {
            return response;
        }
        polled = Instant::now();
        let pause = duration((wake_ms - now_ms).max(1));
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// The error for one part of a request. It has a message where Kafka has one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub code: Code,
    pub message: Option<String>,
}

impl ApiError {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl From<Code> for ApiError {
    fn from(code: Code) -> Self {
        Self { code, message: None }
    }
}

/// Returns the error code and message for one part of a response. Success has code 0 and no message.
pub(crate) fn outcome<T>(result: Result<T, ApiError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (0, None),
        Err(ApiError { code, message }) => (code.code(), message.map(StrBytes::from_string)),
    }
}

/// Encodes a response frame: the size, the header with the correlation id, and the body.
pub(crate) fn encode<R: Encodable + HeaderVersion>(
    response: &R,
    correlation_id: i32,
    version: i16,
) -> Result<Bytes, String> {
    let header = ResponseHeader::default().with_correlation_id(correlation_id);
    let mut frame = BytesMut::from(&[0; 4][..]);
    let encoded = header.encode(&mut frame, R::header_version(version));
    encoded.and_then(|()| response.encode(&mut frame, version)).map_err(|error| format!("{error:#}"))?;
    let length = i32::try_from(frame.len() - 4).map_err(|_| "longer than a frame can be".to_owned())?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame.freeze())
}
