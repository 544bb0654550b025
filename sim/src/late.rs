//! Scenes in which a time limit of `docs/time-limits.md` is tested or exceeded. A scene replaces the drawn topics and
//! faults, so that the limit is the only thing that can make a mirror wrong.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::{Caller, Fault as Answer};
use kafka_protocol::messages::{ApiKey, InitProducerIdRequest, ProduceRequest, ProduceResponse};

use crate::chance::Chance;
use crate::clusters::{Embedded, Side};
use crate::disk::Crash;
use crate::faults::{Fault, Kind, OfFleet};
use crate::mischief::Trick;
use crate::options::{Age, Options, SourceTopic};
use crate::stops::Stops;
use crate::time::Time;
use crate::transactions::{Markers, Mix, Transactional, Transactions};

/// The share of seeds that have one of these scenes.
const PERCENT: u64 = 10;
/// Mirrors run by this time.
const FROM_MS: RangeInclusive<u64> = 10_000..=16_000;
/// A mute outlasts a request's deadline and the takeover wait.
const MUTE_MS: RangeInclusive<u64> = 45_000..=110_000;
/// Doubt can last for four pipelined requests that each cause a mute.
const QUIET_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub enum Scene {
    /// Each destination broker mutes one connection. No record may be written twice.
    Mutes(BTreeMap<i32, Mute>),
    /// Requests are executed after every wait has ended. DP-6 checks that the partition fails and says why.
    TooLate,
    /// From this time on, brokers forget a producer after a second, while the nodes still assume a day.
    ProducersExpire(Duration),
    /// The coordinator has forgotten every transactional id when a stop asks for it.
    TransactionalIdsExpire,
}

#[derive(Clone, Copy, Debug)]
pub struct Mute {
    at: Duration,
    lasts: Duration,
    end: End,
}

/// What the client sees of the connection that is muted.
#[derive(Clone, Copy, Debug)]
enum End {
    StaysOpen,
    AfterResponse,
    WithoutResponse,
}

pub fn stage(options: Options, chance: &mut Chance) -> Options {
    if options.nodes > 3 || options.crowd.is_some() || !chance.percent(PERCENT) {
        return options;
    }
    let commands = options.commands;
    let mut options = Options { producer_check_ms: 10, request_timeout_ms: 5_000, ..options.bare() };
    let at = milliseconds(chance, FROM_MS);
    options.busy = at + Duration::from_secs(15);
    // A request that is too late arrives within a minute.
    options.quiet = Duration::from_secs(60)..=QUIET_MAX;
    let requests = |api, trick, percent| {
        let lasts = Duration::from_secs(3);
        Fault { at, kind: Kind::Requests { side: Side::Destination, api, trick, percent, lasts } }
    };
    let scene = match chance.between(0..=9) {
        0..5 => {
            options.commands = commands.min(*chance.pick(&[0, 12]));
            mutes(&mut options, at, chance)
        }
        5 | 6 => {
            options.topics = vec![topic(Age::Old, 3, 300)];
            if chance.percent(50) {
                add_transactions(&mut options);
            }
            let late = Trick::TooLate(milliseconds(chance, 25_000..=40_000));
            options.faults.push(requests(ApiKey::Produce, late, 100));
            Scene::TooLate
        }
        7 => {
            options.topics = vec![topic(Age::Fresh, 3, 300)];
            add_transactions(&mut options);
            if chance.percent(70) {
                // With long gaps, surplus markers can cover a whole transaction and end in the next gap.
                options.transactions.markers = Some(Markers { delay_ms: 5, copies: 30 });
                options.transactions.topics.values_mut().for_each(|mix| *mix = Mix::Alone);
            }
            // These markers then wait for the check that follows the ambiguity wait.
            options.faults.push(requests(
                ApiKey::WriteTxnMarkers,
                Trick::TooLate(Duration::from_secs(15)),
                100,
            ));
            Scene::TooLate
        }
        8 => {
            options.topics = vec![topic(Age::Fresh, 6, 600)];
            options.faults.push(requests(ApiKey::Produce, Trick::TooLate(Duration::from_secs(3)), 30));
            Scene::ProducersExpire(at)
        }
        _ => {
            options.topics = vec![topic(Age::Fresh, 3, 300)];
            options.commands = commands;
            options.stops = Stops { wishes_percent: 60, has_clients: true, ..Stops::default() };
            // A stop fences only while a request is in doubt.
            let (side, trick) = (Side::Destination, Trick::Overdue(Duration::from_secs(12)));
            let kind = Kind::Requests { side, api: ApiKey::Produce, trick, percent: 20, lasts: options.busy };
            options.faults.push(Fault { at: Duration::ZERO, kind });
            Scene::TransactionalIdsExpire
        }
    };
    options.faults.sort_by_key(|fault| fault.at);
    Options { late: Some(scene), ..options }
}

/// A fresh batch that is followed by an old one is safe only while its sender knows about the mute
/// (`docs/time-limits.md`). Topics with both kinds therefore get no lost response and no lost node.
fn mutes(options: &mut Options, at: Duration, chance: &mut Chance) -> Scene {
    let both = Age::FreshUntil(at + Duration::from_secs(4));
    let age = *chance.pick(&[Age::Old, Age::Old, both, both, Age::Fresh]);
    options.topics = vec![topic(age, 12, 300)];
    let ends =
        [End::AfterResponse, End::AfterResponse, End::StaysOpen, End::WithoutResponse, End::WithoutResponse];
    let ends = if age == both { &ends[..3] } else { &ends[..] };
    let mut draw = |broker| {
        let (after, lasts) = (milliseconds(chance, 0..=2_000), milliseconds(chance, MUTE_MS));
        (broker, Mute { at: at + after, lasts, end: *chance.pick(ends) })
    };
    let mutes: BTreeMap<i32, Mute> = (1..=3).map(&mut draw).collect();
    // The run must last until the brokers have read what is in the muted sockets.
    options.quiet = mutes.values().map(|mute| mute.lasts).max().unwrap_or_default()..=QUIET_MAX;
    if age != both {
        let (which, down_for) = (chance.next(), milliseconds(chance, 1..=5_000));
        let kind = match options.nodes > 1 && chance.percent(50) {
            true => Kind::Fleet(OfFleet::Leave { which, down_for }),
            false => Kind::Node { which, crash: Crash::Kill, changes: None, down_for },
        };
        options.faults.push(Fault { at: at + Duration::from_secs(4), kind });
    }
    Scene::Mutes(mutes)
}

fn topic(age: Age, partitions: i32, pause_ms: u64) -> SourceTopic {
    SourceTopic { age, partitions, ..SourceTopic::plain("topic-1", Duration::from_millis(pause_ms)) }
}

fn add_transactions(options: &mut Options) {
    let name = options.topics[0].name.clone();
    let producer =
        Transactional { topics: vec![name.clone()], timeout_ms: 5_000, pause: Duration::from_millis(200) };
    let topics = BTreeMap::from([(name, Mix::WithOthers)]);
    options.transactions = Transactions { topics, producers: vec![producer], ..Transactions::default() };
}

fn milliseconds(chance: &mut Chance, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(chance.between(range))
}

impl Scene {
    pub fn begin(&self, destination: &Embedded, time: &Time) {
        let (cluster, time) = (destination.cluster.clone(), time.clone());
        let interceptors = destination.cluster.interceptors();
        match self.clone() {
            Self::Mutes(mut mutes) => interceptors.add(move |caller: &Caller, _: &ProduceRequest| {
                let is_due = mutes.get(&caller.broker).is_some_and(|mute| mute.at <= time.elapsed());
                is_due.then(|| mutes.remove(&caller.broker)).flatten().map_or(Answer::Pass, Mute::strike)
            }),
            Self::TooLate => return,
            Self::ProducersExpire(at) => interceptors.add(move |_: &Caller, _: &ProduceRequest| {
                if at <= time.elapsed() {
                    cluster.with(|state| state.settings.producer_id_expiration_ms = 1_000);
                }
                Answer::Pass
            }),
            Self::TransactionalIdsExpire => {
                interceptors.add(move |_: &Caller, request: &InitProducerIdRequest| {
                    let id = request.transactional_id.as_ref();
                    if id.is_some_and(|id| cluster.with(|state| state.expire_transactional_id(id))) {
                        tracing::info!("late: a transactional id has expired");
                    }
                    Answer::Pass
                })
            }
        };
    }
}

impl Mute {
    fn strike(self) -> Answer<ProduceResponse> {
        tracing::info!("late: a connection is muted for {:?} ({:?})", self.lasts, self.end);
        let throttle_ms = self.lasts.as_millis() as i32;
        let announce = Box::new(move |response: ProduceResponse| response.with_throttle_time_ms(throttle_ms));
        match self.end {
            End::StaysOpen => Answer::Throttle(self.lasts, announce),
            End::AfterResponse => Answer::ThrottleAndHangUp(self.lasts, Some(announce)),
            End::WithoutResponse => Answer::ThrottleAndHangUp(self.lasts, None),
        }
    }
}
