//! Plans the source transactions of a seed: their topics, their producers, how coordinators write markers,
//! and the faults that hit transactions and gap fills. The plan uses its own random streams, so it does not
//! affect seeds without transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker::{State, Status};
use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::cluster::MarkerPlan;
use crate::faults::interceptor::{ERRORS_AFTER_APPEND, RequestFault};
use crate::faults::plan::{FaultKind, ScheduledFault, TriggeredFault};
use crate::model::source_history::TopicPartition;

/// The percentage of seeds with transactions.
const PERCENT: u64 = 35;
/// The percentage of topics with transactions in those seeds. At least one topic has them.
const TOPIC_PERCENT: u64 = 60;
/// The percentage of those topics that have only transactional producers.
const ALONE_PERCENT: u64 = 40;
const PRODUCERS_MAX: u64 = 3;
/// The values of `transaction.timeout.ms`. A coordinator checks for expired transactions every ten seconds.
const TIMEOUT_MS: [i32; 3] = [2_000, 5_000, 15_000];
const PAUSE_MS: RangeInclusive<u64> = 20..=1_500;

/// The link's `gap.fill` key and its values. `None` keeps the default, `auto`.
const GAP_FILL: &str = "gap.fill";
const FILL_METHODS: [Option<&str>; 5] = [None, None, Some("control"), Some("control"), Some("record")];

/// The percentage of seeds with transactions that exhaust the producer id for gap markers.
const USES_UP_FILL_IDS_PERCENT: u64 = 30;

const SOURCE_FAULTS_MAX: u64 = 4;
const DESTINATION_FAULTS_MAX: u64 = 3;
const TRIGGERS_MAX: u64 = 6;
/// A gap is filled in some round trips.
const TRIGGER_DELAY_MS: RangeInclusive<u64> = 0..=400;
const DOWN_MS: RangeInclusive<u64> = 1..=5_000;
const LASTS_MS: RangeInclusive<u64> = 50..=8_000;
const LATE_MS: RangeInclusive<u64> = 1..=12_000;
/// The maximum number and the duration of faults that hold markers until their gap is filled again.
const HOLDS_MAX: u64 = 3;
const HOLD_MS: RangeInclusive<u64> = 50..=500;
/// The maximum number and the duration of faults in which markers are written but not acknowledged.
const IN_DOUBT_FAULTS_MAX: u64 = 3;
const IN_DOUBT_MS: RangeInclusive<u64> = 500..=5_000;
/// Followers may stall in the middle of the next write, and for longer than any request waits for them.
const FURTHER_MAX: u64 = 4;
const HELD_MS: RangeInclusive<u64> = 50..=25_000;

/// The request types that a transactional producer sends.
const SOURCE_APIS: [ApiKey; 7] = [
    ApiKey::Produce,
    ApiKey::Produce,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::EndTxn,
    ApiKey::EndTxn,
    ApiKey::FindCoordinator,
];
/// Not coordinator, concurrent transactions, timed out, coordinator loading, unknown.
const SOURCE_CODES: [i16; 5] = [16, 51, 7, 14, -1];
/// The request types that a gap fill sends, weighted towards markers.
const FILL_APIS: [ApiKey; 7] = [
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::WriteTxnMarkers,
    ApiKey::ListOffsets,
    ApiKey::DescribeProducers,
    ApiKey::InitProducerId,
];
/// UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS,
/// NOT_ENOUGH_REPLICAS_AFTER_APPEND, INVALID_PRODUCER_EPOCH, KAFKA_STORAGE_ERROR and UNKNOWN_SERVER_ERROR.
const FILL_CODES: [i16; 8] = [3, 6, 7, 19, 20, 47, 56, -1];
/// The error for a missing permission, which only an operator can fix.
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const NOT_ALLOWED_PERCENT: u64 = 5;

#[derive(Clone, Debug, Default)]
pub struct TransactionPlan {
    pub topics: BTreeMap<String, ProducerMix>,
    pub producers: Vec<TransactionalProducerPlan>,
    /// The source's marker plan. `None` keeps the coordinators' defaults.
    pub markers: Option<MarkerPlan>,
    /// The link's `gap.fill` value, if it is set.
    pub gap_fill: Option<&'static str>,
    /// True if an owner exhausts the epochs of the producer id that writes gap markers.
    pub uses_up_fill_ids: bool,
    pub faults: Vec<ScheduledFault>,
    /// The faults that gap fills trigger.
    pub triggers: Vec<TriggeredFault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerMix {
    Alone,
    WithOthers,
}

#[derive(Clone, Debug)]
pub struct TransactionalProducerPlan {
    /// The topics to whose partitions the producer writes, often to several in one transaction.
    pub topics: Vec<String>,
    pub timeout_ms: i32,
    /// The average pause between two transactions.
    pub pause: Duration,
}

impl TransactionPlan {
    pub fn from_seed(seed: u64, busy: Duration, topics: &[String]) -> Self {
        let mut rng = SeededRng::new(seed, "transactions");
        if !rng.percent(PERCENT) {
            return Self::default();
        }
        Self::random(seed, busy, topics, rng)
    }

    /// Returns a plan with transactions in at least one of the topics.
    pub fn random(seed: u64, busy: Duration, topics: &[String], mut rng: SeededRng) -> Self {
        let one = rng.pick(topics).clone();
        let mut with = BTreeMap::new();
        for topic in topics {
            let (has, alone) = (rng.percent(TOPIC_PERCENT), rng.percent(ALONE_PERCENT));
            if has || *topic == one {
                with.insert(topic.clone(), if alone { ProducerMix::Alone } else { ProducerMix::WithOthers });
            }
        }
        let names: Vec<String> = with.keys().cloned().collect();
        let producers = (0..rng.between(1..=PRODUCERS_MAX)).map(|_| producer(&names, &mut rng)).collect();
        let mut faults = SeededRng::new(seed, "transactions' faults");
        Self {
            topics: with,
            producers,
            markers: Some(MarkerPlan::random(&mut rng)),
            gap_fill: *rng.pick(&FILL_METHODS),
            uses_up_fill_ids: SeededRng::new(seed, "fill ids").percent(USES_UP_FILL_IDS_PERCENT),
            faults: random_faults(&mut faults, busy),
            triggers: random_triggers(&mut faults, &mut SeededRng::new(seed, "markers that lurk")),
        }
    }

    pub fn configure(&self, link_configs: &mut BTreeMap<String, String>) {
        link_configs.extend(self.gap_fill.map(|value| (GAP_FILL.to_owned(), value.to_owned())));
    }

    pub fn includes(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Returns true if only transactional producers write to the topic.
    pub fn is_only_transactional(&self, topic: &str) -> bool {
        self.topics.get(topic) == Some(&ProducerMix::Alone)
    }
}

/// Returns true if no transaction is open and no coordinator is about to write a marker. A pending marker does not
/// count if its partition cannot accept writes, for example with too few in-sync replicas.
pub fn all_transactions_ended(source: &State) -> bool {
    let takes_nothing = |key: &TopicPartition| {
        let Some(topic) = source.topic(&key.0) else { return true };
        let partition = usize::try_from(key.1).ok().and_then(|index| topic.partitions.get(index));
        partition.is_none_or(|p| {
            p.leader.is_none() || p.in_sync.len() < topic.configs.in_sync_min(p.replicas.len())
        })
    };
    source.transactions.iter().all(|(_, transaction)| match transaction.status {
        Status::Empty | Status::CompleteCommit | Status::CompleteAbort => true,
        Status::PrepareCommit | Status::PrepareAbort => transaction.partitions.iter().all(takes_nothing),
        _ => false,
    })
}

fn producer(names: &[String], rng: &mut SeededRng) -> TransactionalProducerPlan {
    let mut topics = BTreeSet::from([rng.pick(names).clone()]);
    topics.extend(names.iter().filter(|_| rng.percent(50)).cloned());
    TransactionalProducerPlan {
        topics: topics.into_iter().collect(),
        timeout_ms: *rng.pick(&TIMEOUT_MS),
        pause: milliseconds(rng, PAUSE_MS),
    }
}

fn milliseconds(rng: &mut SeededRng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

fn random_faults(rng: &mut SeededRng, busy: Duration) -> Vec<ScheduledFault> {
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let mut faults = Vec::new();
    for _ in 0..rng.between(0..=SOURCE_FAULTS_MAX) {
        let at = milliseconds(rng, 1..=last_ms);
        let (side, api) = (Side::Source, *rng.pick(&SOURCE_APIS));
        faults.push(ScheduledFault { at, kind: random_request_fault(rng, side, api, &SOURCE_CODES) });
    }
    for _ in 0..rng.between(0..=DESTINATION_FAULTS_MAX) {
        let at = milliseconds(rng, 1..=last_ms);
        faults.push(ScheduledFault { at, kind: random_fill_fault(rng) });
    }
    faults
}

fn random_fill_fault(rng: &mut SeededRng) -> FaultKind {
    let api = *rng.pick(&FILL_APIS);
    let lasts = api == ApiKey::WriteTxnMarkers && rng.percent(NOT_ALLOWED_PERCENT);
    let codes: &[i16] = if lasts { &[CLUSTER_AUTHORIZATION_FAILED] } else { &FILL_CODES };
    random_request_fault(rng, Side::Destination, api, codes)
}

fn random_request_fault(rng: &mut SeededRng, side: Side, api: ApiKey, codes: &[i16]) -> FaultKind {
    let code = *rng.pick(codes);
    let request_fault = match rng.between(0..=6) {
        0 => RequestFault::Delay(milliseconds(rng, LATE_MS)),
        1 | 2 => RequestFault::DelayAfterDisconnect(milliseconds(rng, LATE_MS)),
        3 => RequestFault::Drop,
        4 => RequestFault::LoseResponse,
        5 => RequestFault::ErrorAfterEffect(*rng.pick(&ERRORS_AFTER_APPEND)),
        _ => RequestFault::Reject(code),
    };
    // A broker returns an authorization error only for a request that had no effect.
    let request_fault =
        if code == CLUSTER_AUTHORIZATION_FAILED { RequestFault::Reject(code) } else { request_fault };
    let percent = *rng.pick(&[20, 50, 100]);
    FaultKind::Requests { side, api, request_fault, percent, lasts: milliseconds(rng, LASTS_MS) }
}

fn random_triggers(rng: &mut SeededRng, later: &mut SeededRng) -> Vec<TriggeredFault> {
    let mut triggers: Vec<_> = (0..rng.between(0..=TRIGGERS_MAX)).map(|_| random_trigger(rng)).collect();
    for _ in 0..later.between(0..=HOLDS_MAX) {
        let kind = FaultKind::hold_until_read(ApiKey::WriteTxnMarkers, milliseconds(later, HOLD_MS));
        let place = later.between(0..=triggers.len() as u64) as usize;
        triggers.insert(place, TriggeredFault { after: Duration::ZERO, kind });
    }
    for _ in 0..later.between(0..=IN_DOUBT_FAULTS_MAX) {
        let request_fault = match later.between(0..=2) {
            0 => RequestFault::ErrorAfterEffect(*later.pick(&ERRORS_AFTER_APPEND)),
            1 => RequestFault::LoseResponse,
            _ => RequestFault::DelayAfterDisconnect(milliseconds(later, LATE_MS)),
        };
        let (side, api, lasts) =
            (Side::Destination, ApiKey::WriteTxnMarkers, milliseconds(later, IN_DOUBT_MS));
        let place = later.between(0..=triggers.len() as u64) as usize;
        let kind = FaultKind::Requests { side, api, request_fault, percent: 100, lasts };
        triggers.insert(place, TriggeredFault { after: Duration::ZERO, kind });
    }
    triggers
}

/// Generates a fault for the destination or for the node that fills a gap.
fn random_trigger(rng: &mut SeededRng) -> TriggeredFault {
    let (side, which) = (Side::Destination, 0);
    let kind = match rng.between(0..=13) {
        0..3 => FaultKind::Node {
            which,
            crash: *rng.pick(&[Crash::Kill, Crash::PowerCut]),
            changes: None,
            down_for: milliseconds(rng, DOWN_MS),
        },
        3 => FaultKind::random_broker_stop(rng, side),
        4 => FaultKind::MoveLeader { side, which },
        5 | 6 => {
            let further = rng.between(0..=FURTHER_MAX);
            FaultKind::StallFollowers { side, which, further, held_for: milliseconds(rng, HELD_MS) }
        }
        7 => FaultKind::Network {
            which,
            side,
            broker: rng.between(1..=3) as i32,
            arrives_later: rng.percent(50),
            lasts: milliseconds(rng, LASTS_MS),
        },
        _ => random_fill_fault(rng),
    };
    TriggeredFault { after: milliseconds(rng, TRIGGER_DELAY_MS), kind }
}

impl fmt::Display for TransactionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.topics.is_empty() && self.triggers.is_empty() {
            return Ok(());
        }
        let MarkerPlan { delay_ms, copies } = self.markers.unwrap_or_default();
        writeln!(
            f,
            "  transactions in {:?}; {copies} markers each, {delay_ms} ms after the response; \
             gaps are filled by {:?}",
            self.topics, self.gap_fill
        )?;
        if self.uses_up_fill_ids {
            writeln!(f, "    producer ids for markers are used up")?;
        }
        for TransactionalProducerPlan { topics, timeout_ms, pause } in &self.producers {
            writeln!(
                f,
                "    a producer in {topics:?} that pauses for {pause:?}, may be open for {timeout_ms} ms"
            )?;
        }
        self.triggers.iter().try_for_each(|TriggeredFault { after, kind }| {
            writeln!(f, "  {after:?} after a gap fill begins, {kind}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_for(seed: u64) -> TransactionPlan {
        let topics = ["a", "b"].map(str::to_owned);
        TransactionPlan::from_seed(seed, Duration::from_secs(30), &topics)
    }

    #[test]
    fn about_a_third_of_seeds_have_transactions() {
        let all: Vec<TransactionPlan> = (1..=400).map(plan_for).collect();
        let (with, without): (Vec<_>, Vec<_>) = all.into_iter().partition(|drawn| !drawn.topics.is_empty());
        assert!((100..=180).contains(&with.len()), "{}", with.len());
        assert!(without.iter().all(|drawn| drawn.faults.is_empty() && drawn.triggers.is_empty()));
        assert!(with.iter().all(|drawn| !drawn.producers.is_empty()));
        let topics = |mix| with.iter().filter(|drawn| drawn.topics.values().any(|of| *of == mix)).count();
        assert!(topics(ProducerMix::Alone) > 0 && topics(ProducerMix::WithOthers) > 0);
        let marker_faults = with.iter().flat_map(|drawn| &drawn.faults).filter(|fault| {
            matches!(
                fault.kind,
                FaultKind::Requests { api: ApiKey::WriteTxnMarkers, side: Side::Destination, .. }
            )
        });
        assert!(marker_faults.count() > 50);
    }

    #[test]
    fn authorization_error_never_follows_a_write() {
        let faults = (1..=400).flat_map(|seed| plan_for(seed).faults);
        let mut count = 0;
        for fault in faults {
            let FaultKind::Requests { request_fault, .. } = fault.kind else { continue };
            assert!(
                !matches!(request_fault, RequestFault::ErrorAfterEffect(code) if !ERRORS_AFTER_APPEND.contains(&code))
            );
            count += usize::from(request_fault == RequestFault::Reject(CLUSTER_AUTHORIZATION_FAILED));
        }
        assert!(count > 0);
    }
}
