//! What is in the way of the requests to one cluster: for a while, requests of a kind come late, have no
//! effect, lose their answers after it, or are answered with an error though they had it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use broker::{Caller, Change, Cluster, Fault, Late};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, ApiKey, CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeAclsRequest, DescribeAclsResponse,
    DescribeConfigsRequest, DescribeProducersRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, ListGroupsRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest,
    ProduceResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use tokio::sync::oneshot;

use crate::chance::SharedChance;
use crate::history::Key;
use crate::refusal::{self, GivenUp, Refuse};

/// Kinds of requests that something is put in the way of.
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

/// Those of a link's tasks, and of who sets mirrors up or deletes them.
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
pub enum Trick {
    /// The broker hears of it up to so much later.
    Delay(Duration),
    /// The connection ends, and the broker hears of it up to so much later all the same.
    Overdue(Duration),
    /// The connection ends, and the broker hears of it when it does most harm: behind the next look at where it writes
    /// to, before what comes of that.
    Lurk,
    /// The connection ends, and the request waits for this time before it lurks. It may outlast every wait.
    TooLate(Duration),
    /// No effect, and the connection ends.
    Drop,
    /// Effect, and the connection ends without an answer.
    LoseAnswer,
    /// Effect, and an answer that says otherwise. Of produce requests and markers only; others lose their answers.
    Lie(i16),
    /// No effect, and an error.
    Refuse(i16),
    /// Effect, an answer that tells of it, and for up to so long the connection isn't heard.
    Throttle(Duration),
}

/// Errors that a broker answers with though it appended: not leader, timed out, not enough replicas after
/// the append, its disk failed.
pub const LIES: [i16; 4] = [6, 7, 20, 56];
/// Errors that it answers with most often when it didn't: not leader, not enough replicas.
pub const REFUSALS: [i16; 2] = [6, 19];

impl Trick {
    pub fn name(self) -> &'static str {
        match self {
            Self::Refuse(_) => "requests refused",
            Self::Throttle(_) => "requests throttled",
            _ => "requests disturbed",
        }
    }
}

impl fmt::Display for Trick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Delay(up_to) => write!(f, "come up to {up_to:?} late"),
            Self::Overdue(up_to) => {
                write!(f, "lose their connection and come up to {up_to:?} after it")
            }
            Self::Lurk => f.write_str("lose their connection and come behind the next look at their log"),
            Self::TooLate(by) => write!(f, "lose their connection and are executed more than {by:?} later"),
            Self::Drop => f.write_str("are dropped"),
            Self::LoseAnswer => f.write_str("take effect without an answer"),
            Self::Lie(code) => write!(f, "take effect and are answered with error {code}"),
            Self::Refuse(code) => write!(f, "are answered with error {code}"),
            Self::Throttle(up_to) => write!(f, "are throttled for up to {up_to:?}"),
        }
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Mischief(Arc<Mutex<State>>);

struct State {
    chance: SharedChance,
    /// With how many requests of a hundred are hit.
    active: Vec<(u64, ApiKey, Trick, u64)>,
    begun: u64,
    given_up: Vec<GivenUp>,
    /// Partitions that somebody wants to write markers to.
    marked: BTreeSet<Key>,
    /// Partitions for which a request is held for too long.
    too_late: BTreeSet<Key>,
    /// Requests that wait for a look at one of these.
    lurking: Vec<(BTreeSet<Key>, oneshot::Sender<()>)>,
    /// The broker that tells only a part of the ACLs.
    acls_behind: Option<i32>,
    first: Option<Aimed>,
}

/// Hears of every request, and says what becomes of some.
type Aimed = Box<dyn Fn(&Caller) -> Option<Trick> + Send>;

/// From a look to what is sent upon it some round trips go by, and a change of the catalog where markers are.
const LURKS_MS: [std::ops::RangeInclusive<u64>; 2] = [0..=80, 0..=800];
/// Nobody may look. The product counts on less than its ambiguity wait.
const LURKS_MAX: Duration = Duration::from_secs(12);

impl Mischief {
    pub fn put_in_the_way_of(cluster: &Cluster, chance: SharedChance) -> Self {
        let mischief = Self(Arc::new(Mutex::new(State::new(chance))));
        let produce = mischief.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &ProduceRequest| {
            match produce.draw(caller) {
                Some(Trick::Lie(code)) => Fault::ApplyThenAnswer(Box::new(move |answer| lie(answer, code))),
                trick => produce.play(trick, request),
            }
        });
        let markers = mischief.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &WriteTxnMarkersRequest| {
            markers.state().marked.extend(refusal::marked(&request.markers));
            match markers.draw(caller) {
                Some(Trick::Lie(code)) => {
                    Fault::ApplyThenAnswer(Box::new(move |answer| lie_of_markers(answer, code)))
                }
                trick => markers.play(trick, request),
            }
        });
        let looks = mischief.clone();
        cluster.interceptors().add(move |_: &Caller, request: &DescribeProducersRequest| {
            looks.state().are_looked_at(request);
            Fault::Pass
        });
        let lists = mischief.clone();
        cluster.interceptors().add(move |caller: &Caller, _: &DescribeAclsRequest| {
            let state = lists.state();
            match state.acls_behind == Some(caller.broker) {
                true => Fault::ApplyThenAnswer(a_part_of_acls(state.chance.clone())),
                false => Fault::Pass,
            }
        });
        mischief.watch::<DescribeAclsRequest>(cluster);
        mischief.watch::<CreateAclsRequest>(cluster);
        mischief.watch::<DeleteAclsRequest>(cluster);
        mischief.watch::<FetchRequest>(cluster);
        mischief.watch::<ListOffsetsRequest>(cluster);
        mischief.watch::<MetadataRequest>(cluster);
        mischief.watch::<DescribeProducersRequest>(cluster);
        mischief.watch::<InitProducerIdRequest>(cluster);
        mischief.watch::<CreateTopicsRequest>(cluster);
        mischief.watch::<DeleteRecordsRequest>(cluster);
        mischief.watch::<DescribeConfigsRequest>(cluster);
        mischief.watch::<FindCoordinatorRequest>(cluster);
        mischief.watch::<AddPartitionsToTxnRequest>(cluster);
        mischief.watch::<EndTxnRequest>(cluster);
        mischief.watch::<IncrementalAlterConfigsRequest>(cluster);
        mischief.watch::<ListGroupsRequest>(cluster);
        mischief.watch::<OffsetFetchRequest>(cluster);
        mischief.watch::<OffsetCommitRequest>(cluster);
        mischief.watch::<OffsetForLeaderEpochRequest>(cluster);
        mischief.watch::<CreatePartitionsRequest>(cluster);
        mischief.watch::<DeleteTopicsRequest>(cluster);
        mischief
    }

    fn watch<Q: Refuse>(&self, cluster: &Cluster) {
        let own = self.clone();
        cluster.interceptors().add(move |caller: &Caller, request: &Q| own.play(own.draw(caller), request));
    }

    fn play<Q: Refuse>(&self, trick: Option<Trick>, request: &Q) -> Fault<Q::Response> {
        match trick {
            None => Fault::Pass,
            Some(Trick::Delay(by)) => Fault::Delay(by),
            Some(Trick::Overdue(by)) => Fault::drop_then_apply(by),
            Some(Trick::Lurk) => Fault::DropThenApply(self.state().lurk(request.writes_to())),
            Some(Trick::TooLate(by)) => {
                let (mischief, keys) = (self.clone(), request.writes_to());
                self.state().too_late.extend(keys.clone());
                Fault::DropThenApply(Box::pin(async move {
                    tokio::time::sleep(by).await;
                    let lurks = mischief.state().lurk(keys);
                    lurks.await;
                }))
            }
            Some(Trick::Drop) => Fault::Drop,
            Some(Trick::LoseAnswer | Trick::Lie(_)) => Fault::ApplyThenDrop,
            Some(Trick::Refuse(code)) => {
                self.state().given_up.extend(request.given_up(code));
                request.refuse(code)
            }
            Some(Trick::Throttle(by)) => {
                let by_ms = i32::try_from(by.as_millis()).unwrap_or(i32::MAX);
                Fault::Throttle(by, Box::new(move |answer| Q::throttled(answer, by_ms)))
            }
        }
    }

    /// What was said since the last call that only a person can mend.
    pub fn take_given_up(&self) -> Vec<GivenUp> {
        std::mem::take(&mut self.state().given_up)
    }

    /// Partitions that markers were asked for since the last call, whatever became of them.
    pub fn take_marked(&self) -> BTreeSet<Key> {
        std::mem::take(&mut self.state().marked)
    }

    /// Returns the partitions for which a request has been held for too long since the last call.
    pub fn take_too_late(&self) -> BTreeSet<Key> {
        std::mem::take(&mut self.state().too_late)
    }

    /// Begins; the number ends it.
    pub fn begin(&self, api: ApiKey, trick: Trick, percent: u64) -> u64 {
        let mut state = self.state();
        state.begun += 1;
        let number = state.begun;
        state.active.push((number, api, trick, percent));
        number
    }

    pub fn end(&self, number: u64) {
        self.state().active.retain(|(active, ..)| *active != number);
    }

    pub fn set_acls_behind(&self, broker: Option<i32>) {
        self.state().acls_behind = broker;
    }

    /// Before anything is drawn.
    pub fn ask_first(&self, aimed: impl Fn(&Caller) -> Option<Trick> + Send + 'static) {
        self.state().first = Some(Box::new(aimed));
    }

    fn draw(&self, caller: &Caller) -> Option<Trick> {
        let (state, api) = (self.state(), caller.api);
        if let Some(trick) = state.first.as_ref().and_then(|aimed| aimed(caller)) {
            // What is to be refused has no effect, whatever becomes of the answer.
            let trick = if state.active.iter().any(|(_, of, ..)| *of == api) { Trick::Drop } else { trick };
            tracing::info!("mischief: {api:?} requests {trick}: this one");
            return Some(trick);
        }
        let mut own = state.active.iter().filter(|(_, of, ..)| *of == api);
        let trick = own.find_map(|(_, _, trick, percent)| {
            state.chance.draw(|chance| chance.percent(*percent)).then_some(*trick)
        })?;
        tracing::info!("mischief: {api:?} requests {trick}");
        let within = |up_to: Duration| {
            let up_to_ms = u64::try_from(up_to.as_millis()).unwrap_or(u64::MAX);
            Duration::from_millis(state.chance.draw(|chance| chance.between(1..=up_to_ms)))
        };
        Some(match trick {
            Trick::Delay(up_to) => Trick::Delay(within(up_to)),
            Trick::Overdue(up_to) => Trick::Overdue(within(up_to)),
            Trick::Throttle(up_to) => Trick::Throttle(within(up_to)),
            other => other,
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(chance: SharedChance) -> Self {
        Self {
            chance,
            active: Vec::new(),
            begun: 0,
            given_up: Vec::new(),
            marked: BTreeSet::new(),
            too_late: BTreeSet::new(),
            lurking: Vec::new(),
            acls_behind: None,
            first: None,
        }
    }

    fn lurk(&mut self, keys: BTreeSet<Key>) -> Late {
        let (look, looked) = oneshot::channel();
        self.lurking.push((keys, look));
        let after = Duration::from_millis(self.chance.draw(|chance| {
            let range = chance.pick(&LURKS_MS).clone();
            chance.between(range)
        }));
        let comes = async move {
            let _ = looked.await;
            tokio::time::sleep(after).await;
        };
        Box::pin(async move { drop(tokio::time::timeout(LURKS_MAX, comes).await) })
    }

    /// Only who is about to write asks what a partition remembers of producers.
    fn are_looked_at(&mut self, request: &DescribeProducersRequest) {
        let looked_at: BTreeSet<Key> = refusal::described(request).collect();
        for (_, look) in self.lurking.extract_if(.., |(keys, _)| !keys.is_disjoint(&looked_at)) {
            // Its broker may have stopped meanwhile.
            let _ = look.send(());
        }
    }
}

/// Half of the resources, or thereabouts.
fn a_part_of_acls(chance: SharedChance) -> Change<DescribeAclsResponse> {
    Box::new(move |mut answer| {
        let has = answer.resources.len();
        answer.resources.retain(|_| chance.draw(|chance| chance.percent(50)));
        tracing::info!("mischief: ACLs of {} resources of {has} are told", answer.resources.len());
        answer
    })
}

fn lie(mut answer: ProduceResponse, code: i16) -> ProduceResponse {
    let rows = answer.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
    for row in rows.filter(|row| row.error_code == 0) {
        (row.error_code, row.base_offset) = (code, -1);
    }
    answer
}

fn lie_of_markers(mut answer: WriteTxnMarkersResponse, code: i16) -> WriteTxnMarkersResponse {
    let topics = answer.markers.iter_mut().flat_map(|marker| &mut marker.topics);
    for row in topics.flat_map(|topic| &mut topic.partitions).filter(|row| row.error_code == 0) {
        row.error_code = code;
    }
    answer
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_producers_request::TopicRequest;
    use tokio::time::Instant;

    use super::*;
    use crate::wire::topic_name;

    fn look(partition: i32) -> DescribeProducersRequest {
        let topic = TopicRequest::default().with_name(topic_name("orders"));
        DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![partition])])
    }

    #[tokio::test(start_paused = true)]
    async fn what_lurks_comes_behind_a_look_at_its_partition_or_when_nobody_looks() {
        let mut state = State::new(SharedChance::of(1, "test"));
        let key = |partition| BTreeSet::from([("orders".to_owned(), partition)]);
        let (first, second) = (tokio::spawn(state.lurk(key(0))), tokio::spawn(state.lurk(key(1))));
        tokio::time::sleep(Duration::from_secs(2)).await;
        state.are_looked_at(&look(0));
        let looked = Instant::now();
        first.await.expect("it comes");
        assert!(looked.elapsed() <= Duration::from_millis(*LURKS_MS[1].end()));
        second.await.expect("it comes");
        assert_eq!(looked.elapsed(), LURKS_MAX - Duration::from_secs(2));
    }
}
