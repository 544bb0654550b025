//! Plans the promotions and failovers of a seed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::cluster::MarkerPlan;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::{FaultKind, TriggeredFault};

/// The percentage of seeds that stop mirrors.
const PERCENT: u64 = 40;
/// The percentage of commands that concern stops in those seeds.
const COMMANDS_PERCENT: [u64; 3] = [20, 40, 60];
/// The percentage of topics whose producers stop early. A promotion finishes only if its source is quiet.
const ENDS_EARLY_PERCENT: u64 = 75;
/// The percentage of seeds with stops in which clients write to the stopped topics.
const CLIENTS_PERCENT: u64 = 70;
/// The percentage of seeds with stops in which the source of the first promotion loses records.
const LOSS_PERCENT: u64 = 35;
const TRIGGERS_MAX: u64 = 5;
/// A stop lasts some round trips.
const TRIGGER_DELAY_MS: std::ops::RangeInclusive<u64> = 0..=400;
const DOWN_MS: std::ops::RangeInclusive<u64> = 1..=5_000;
const LASTS_MS: std::ops::RangeInclusive<u64> = 50..=8_000;
const LATE_MS: std::ops::RangeInclusive<u64> = 1..=12_000;
/// The request types that a stop sends to the destination.
const APIS: [ApiKey; 8] = [
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddPartitionsToTxn,
    ApiKey::EndTxn,
    ApiKey::EndTxn,
    ApiKey::DescribeProducers,
    ApiKey::ListOffsets,
    ApiKey::IncrementalAlterConfigs,
];
/// Not coordinator, concurrent transactions, timed out, coordinator loading, unknown.
const CODES: [i16; 5] = [16, 51, 7, 14, -1];

#[derive(Clone, Debug, Default)]
pub struct StopPlan {
    /// The percentage of commands that concern stops. It is zero in most seeds.
    pub commands_percent: u64,
    /// The time at which each source topic's producers stop, if that is before the busy period ends.
    pub quiet_from: BTreeMap<String, Duration>,
    pub has_clients: bool,
    /// The marker plan for the transactions that fence mirrors.
    pub markers: Option<MarkerPlan>,
    /// The faults that the stop of a mirror triggers.
    pub triggers: Vec<TriggeredFault>,
    /// The fault that makes a source lose records while its promotion catches up.
    pub loss: Option<TriggeredFault>,
    /// Each waits for a promotion, and cuts a source broker off from its controller.
    pub cut_offs: Vec<TriggeredFault>,
    /// The operator neither cancels a promotion nor fails a mirror over.
    pub only_promotes: bool,
}

impl StopPlan {
    pub fn from_seed(seed: u64, busy: Duration, topics: &[String]) -> Self {
        let mut rng = SeededRng::new(seed, "stops");
        if !rng.percent(PERCENT) {
            return Self::default();
        }
        let commands_percent = *rng.pick(&COMMANDS_PERCENT);
        let has_clients = rng.percent(CLIENTS_PERCENT);
        let mut quiet_from = BTreeMap::new();
        for topic in topics {
            let (ends, percent) = (rng.percent(ENDS_EARLY_PERCENT), rng.between(10..=50));
            if ends {
                quiet_from.insert(topic.clone(), busy * percent as u32 / 100);
            }
        }
        let count = rng.between(1..=TRIGGERS_MAX);
        let triggers = (0..count).map(|_| random_trigger(&mut rng, Side::Destination, &APIS)).collect();
        let markers = Some(MarkerPlan::random(&mut SeededRng::new(seed, "stops' markers")));
        let mut loss_rng = SeededRng::new(seed, "losses during promotions");
        let loss = loss_rng.percent(LOSS_PERCENT).then(|| TriggeredFault {
            after: milliseconds(&mut loss_rng, TRIGGER_DELAY_MS),
            kind: FaultKind::random_unclean_election(&mut loss_rng, Side::Source),
        });
        Self {
            commands_percent,
            quiet_from,
            has_clients,
            markers,
            triggers,
            loss,
            cut_offs: Vec::new(),
            only_promotes: false,
        }
    }
}

fn milliseconds(rng: &mut SeededRng, range: std::ops::RangeInclusive<u64>) -> Duration {
    Duration::from_millis(rng.between(range))
}

/// Generates a fault for a mirror's managing node, the cluster `side`, or requests of the types in `apis`.
pub fn random_trigger(rng: &mut SeededRng, side: Side, apis: &[ApiKey]) -> TriggeredFault {
    let kind = match rng.between(0..=11) {
        0..3 => FaultKind::Node {
            which: 0,
            crash: *rng.pick(&[Crash::Kill, Crash::PowerCut]),
            changes: None,
            down_for: milliseconds(rng, DOWN_MS),
        },
        3 => FaultKind::random_broker_stop(rng, side),
        4 => FaultKind::Network {
            which: 0,
            side: if rng.percent(70) { side } else { side.other() },
            broker: rng.between(1..=3) as i32,
            arrives_later: rng.percent(50),
            lasts: milliseconds(rng, LASTS_MS),
        },
        _ => random_request_fault(rng, side, apis),
    };
    TriggeredFault { after: milliseconds(rng, TRIGGER_DELAY_MS), kind }
}

fn random_request_fault(rng: &mut SeededRng, side: Side, apis: &[ApiKey]) -> FaultKind {
    let api = *rng.pick(apis);
    let late = milliseconds(rng, LATE_MS);
    let request_fault = match rng.between(0..=5) {
        0 => RequestFault::Delay(late),
        1 => RequestFault::DelayAfterDisconnect(late),
        2 => RequestFault::Drop,
        3 => RequestFault::LoseResponse,
        _ => RequestFault::Reject(*rng.pick(&CODES)),
    };
    // A late config change could arrive after STOPPED (ADR 8).
    let is_late = matches!(request_fault, RequestFault::Delay(_) | RequestFault::DelayAfterDisconnect(_));
    let request_fault = if is_late && api == ApiKey::IncrementalAlterConfigs {
        RequestFault::LoseResponse
    } else {
        request_fault
    };
    let percent = *rng.pick(&[20, 50, 100]);
    FaultKind::Requests { side, api, request_fault, percent, lasts: milliseconds(rng, LASTS_MS) }
}

impl fmt::Display for StopPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.commands_percent == 0 {
            return Ok(());
        }
        let clients = if self.has_clients { "" } else { "no " };
        writeln!(
            f,
            "  {}% of commands stop mirrors, {clients}clients afterwards, no records of {:?}",
            self.commands_percent, self.quiet_from
        )?;
        if let Some(MarkerPlan { delay_ms, copies }) = self.markers {
            writeln!(f, "    a fence is {copies} markers, {delay_ms} ms after the response")?;
        }
        for TriggeredFault { after, kind } in self.loss.iter().chain(&self.cut_offs) {
            writeln!(f, "  {after:?} after a promotion begins, {kind}")?;
        }
        self.triggers.iter().try_for_each(|TriggeredFault { after, kind }| {
            writeln!(f, "  {after:?} after a stop begins, {kind}")
        })
    }
}
