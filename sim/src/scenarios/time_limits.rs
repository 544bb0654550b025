//! Scenarios that reach or exceed one of Lockstep's documented time limits. Each replaces the random topics
//! and faults, so that only the limit can make a mirror wrong.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::{Caller, Fault as Answer};
use clap::ValueEnum;
use kafka_protocol::messages::{ApiKey, InitProducerIdRequest, ProduceRequest, ProduceResponse};

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::faults::cluster::{MarkerPlan, SimCluster};
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::{FaultKind, FleetFault, ScheduledFault};
use crate::model::source_topic::{RecordAge, SourceTopic};
use crate::scenarios::options::SimOptions;
use crate::workload::promotions::StopPlan;
use crate::workload::transaction_plan::{ProducerMix, TransactionPlan, TransactionalProducerPlan};

/// The share of seeds that have one of these scenes.
const PERCENT: u64 = 10;
/// Mirrors run by this time.
const FROM_MS: RangeInclusive<u64> = 10_000..=16_000;
/// A mute outlasts a request's deadline and the takeover wait.
const MUTE_MS: RangeInclusive<u64> = 45_000..=110_000;
/// Doubt can last for four pipelined requests that each cause a mute.
const QUIET_MAX: Duration = Duration::from_secs(600);
const NODES_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum TimeLimitScene {
    /// Each destination broker mutes a connection for longer than the takeover wait
    Mutes,
    /// Batches are executed after the ambiguity wait
    TooLate,
    /// Gap markers are executed after the ambiguity wait
    TooLateMarkers,
    /// Brokers suddenly forget producers after a second
    ProducersExpire,
    /// The coordinator has forgotten the transactional id of a mirror that stops
    TransactionalIdsExpire,
}

/// A scene with its random parameters.
#[derive(Clone, Debug)]
pub enum TimeLimitScenario {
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
    end: MuteBehavior,
}

/// The behaviour of a muted connection, as the client sees it.
#[derive(Clone, Copy, Debug)]
enum MuteBehavior {
    StaysOpen,
    AfterResponse,
    WithoutResponse,
}

/// Returns the options of a seed that is reserved for markers that arrive too late. Few other seeds have them.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    const SEEDS: std::ops::Range<u64> = 28_000_000_000..29_000_000_000;
    SEEDS.contains(&seed).then(|| TimeLimitScene::TooLateMarkers.apply(SimOptions::without_scene(seed)))
}

pub fn apply_scenario(options: SimOptions, rng: &mut SeededRng) -> SimOptions {
    if options.nodes > NODES_MAX || options.busy_destination.is_some() || !rng.percent(PERCENT) {
        return options;
    }
    let at = milliseconds(rng, FROM_MS);
    let scene = match rng.between(0..=9) {
        0..5 => TimeLimitScene::Mutes,
        5 | 6 => TimeLimitScene::TooLate,
        7 => TimeLimitScene::TooLateMarkers,
        8 => TimeLimitScene::ProducersExpire,
        _ => TimeLimitScene::TransactionalIdsExpire,
    };
    build(options, scene, at, rng)
}

impl TimeLimitScene {
    /// Replaces the random topics and faults with those of this scene.
    pub fn apply(self, mut options: SimOptions) -> SimOptions {
        options.nodes = options.nodes.min(NODES_MAX);
        options.clock_rates.truncate(NODES_MAX as usize);
        let mut rng = SeededRng::new(options.seed, "time limits");
        let at = milliseconds(&mut rng, FROM_MS);
        build(options, self, at, &mut rng)
    }
}

/// Returns the options of a scene whose fault begins at `at`.
fn build(options: SimOptions, scene: TimeLimitScene, at: Duration, rng: &mut SeededRng) -> SimOptions {
    let commands = options.commands;
    let mut options = SimOptions { producer_check_ms: 10, request_timeout_ms: 5_000, ..options.minimal() };
    options.busy = at + Duration::from_secs(15);
    // A request that is too late arrives within a minute.
    options.quiet = Duration::from_secs(60)..=QUIET_MAX;
    let requests = |api, request_fault, percent| {
        let lasts = Duration::from_secs(3);
        ScheduledFault {
            at,
            kind: FaultKind::Requests { side: Side::Destination, api, request_fault, percent, lasts },
        }
    };
    let scenario = match scene {
        TimeLimitScene::Mutes => {
            options.commands = commands.min(*rng.pick(&[0, 12]));
            mutes(&mut options, at, rng)
        }
        TimeLimitScene::TooLate => {
            options.topics = vec![topic(RecordAge::Old, 3, 300)];
            if rng.percent(50) {
                add_transactions(&mut options);
            }
            let late = RequestFault::TooLate(milliseconds(rng, 25_000..=40_000));
            options.faults.push(requests(ApiKey::Produce, late, 100));
            TimeLimitScenario::TooLate
        }
        TimeLimitScene::TooLateMarkers => {
            // A guarded partition would fence most late markers long before they arrive.
            options.topics = vec![topic(RecordAge::Old, 3, 300)];
            add_transactions(&mut options);
            if rng.percent(70) {
                // With long gaps, surplus markers can cover a whole transaction and end in the next gap.
                options.transactions.markers = Some(MarkerPlan { delay_ms: 5, copies: 30 });
                options.transactions.topics.values_mut().for_each(|mix| *mix = ProducerMix::Alone);
            }
            // These markers then wait for the check that follows the ambiguity wait.
            options.faults.push(requests(
                ApiKey::WriteTxnMarkers,
                RequestFault::TooLate(Duration::from_secs(15)),
                100,
            ));
            TimeLimitScenario::TooLate
        }
        TimeLimitScene::ProducersExpire => {
            options.topics = vec![topic(RecordAge::Fresh, 6, 600)];
            options.faults.push(requests(ApiKey::Produce, RequestFault::TooLate(Duration::from_secs(3)), 30));
            TimeLimitScenario::ProducersExpire(at)
        }
        TimeLimitScene::TransactionalIdsExpire => {
            options.topics = vec![topic(RecordAge::Fresh, 3, 300)];
            options.commands = commands;
            options.stops = StopPlan { commands_percent: 60, has_clients: true, ..StopPlan::default() };
            // A stop fences only while a request is in doubt.
            let (side, request_fault) =
                (Side::Destination, RequestFault::DelayAfterDisconnect(Duration::from_secs(12)));
            let kind = FaultKind::Requests {
                side,
                api: ApiKey::Produce,
                request_fault,
                percent: 20,
                lasts: options.busy,
            };
            options.faults.push(ScheduledFault { at: Duration::ZERO, kind });
            TimeLimitScenario::TransactionalIdsExpire
        }
    };
    options.faults.sort_by_key(|fault| fault.at);
    SimOptions { time_limit: Some(scenario), ..options }
}

/// A fresh batch that is followed by an old one is safe only while its sender knows about the mute
/// (`docs/internals/time-limits.md`). Topics with both kinds therefore get no lost response and no lost node.
fn mutes(options: &mut SimOptions, at: Duration, rng: &mut SeededRng) -> TimeLimitScenario {
    let both = RecordAge::FreshUntil(at + Duration::from_secs(4));
    let age = *rng.pick(&[RecordAge::Old, RecordAge::Old, both, both, RecordAge::Fresh]);
    options.topics = vec![topic(age, 12, 300)];
    let ends = [
        MuteBehavior::AfterResponse,
        MuteBehavior::AfterResponse,
        MuteBehavior::StaysOpen,
        MuteBehavior::WithoutResponse,
        MuteBehavior::WithoutResponse,
    ];
    let ends = if age == both { &ends[..3] } else { &ends[..] };
    let mut draw = |broker| {
        let (after, lasts) = (milliseconds(rng, 0..=2_000), milliseconds(rng, MUTE_MS));
        (broker, Mute { at: at + after, lasts, end: *rng.pick(ends) })
    };
    let mutes: BTreeMap<i32, Mute> = (1..=3).map(&mut draw).collect();
    // The run must last until the brokers have read what is in the muted sockets.
    options.quiet = mutes.values().map(|mute| mute.lasts).max().unwrap_or_default()..=QUIET_MAX;
    if age != both {
        let (which, down_for) = (rng.next(), milliseconds(rng, 1..=5_000));
        let kind = match options.nodes > 1 && rng.percent(50) {
            true => FaultKind::Fleet(FleetFault::Leave { which, down_for }),
            false => FaultKind::Node { which, crash: Crash::Kill, changes: None, down_for },
        };
        options.faults.push(ScheduledFault { at: at + Duration::from_secs(4), kind });
    }
    TimeLimitScenario::Mutes(mutes)
}

fn topic(age: RecordAge, partitions: i32, pause_ms: u64) -> SourceTopic {
    SourceTopic { age, partitions, ..SourceTopic::plain("topic-1", Duration::from_millis(pause_ms)) }
}

fn add_transactions(options: &mut SimOptions) {
    let name = options.topics[0].name.clone();
    let producer = TransactionalProducerPlan {
        topics: vec![name.clone()],
        timeout_ms: 5_000,
        pause: Duration::from_millis(200),
    };
    let topics = BTreeMap::from([(name, ProducerMix::WithOthers)]);
    options.transactions =
        TransactionPlan { topics, producers: vec![producer], ..TransactionPlan::default() };
}

fn milliseconds(rng: &mut SeededRng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

impl TimeLimitScenario {
    pub fn begin(&self, destination: &SimCluster, time: &SimTime) {
        let (cluster, time) = (destination.cluster.clone(), time.clone());
        let interceptors = destination.cluster.interceptors();
        match self.clone() {
            Self::Mutes(mut mutes) => interceptors.add(move |caller: &Caller, _: &ProduceRequest| {
                let is_due = mutes.get(&caller.broker).is_some_and(|mute| mute.at <= time.elapsed());
                is_due.then(|| mutes.remove(&caller.broker)).flatten().map_or(Answer::Pass, Mute::inject)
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
                        tracing::trace!(mark = "transactional-id-expired");
                        tracing::info!("late: a transactional id has expired");
                    }
                    Answer::Pass
                })
            }
        };
    }
}

impl Mute {
    fn inject(self) -> Answer<ProduceResponse> {
        tracing::trace!(mark = "long-mute");
        tracing::info!("late: a connection is muted for {:?} ({:?})", self.lasts, self.end);
        let throttle_ms = self.lasts.as_millis() as i32;
        let announce = Box::new(move |response: ProduceResponse| response.with_throttle_time_ms(throttle_ms));
        match self.end {
            MuteBehavior::StaysOpen => Answer::Throttle(self.lasts, announce),
            MuteBehavior::AfterResponse => Answer::ThrottleAndHangUp(self.lasts, Some(announce)),
            MuteBehavior::WithoutResponse => Answer::ThrottleAndHangUp(self.lasts, None),
        }
    }
}
