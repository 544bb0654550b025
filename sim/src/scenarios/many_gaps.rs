//! Two scenarios in which every topic has gaps. Both add writes that arrive late, often after their sender has
//! died.
//!
//! In one, so many partitions have transactions that they share marker requests. In the other, topics are compacted
//! and the link has `gap.fill=cleaner` or `first-copy`.

use std::ops::RangeInclusive;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

use crate::env::clusters::Side;
use crate::env::disk::Crash;
use crate::env::rng::SeededRng;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::{FaultKind, ScheduledFault};
use crate::model::mirrors::START_OFFSET_KEY;
use crate::model::source_topic::{CompactionPlan, RecordAge};
use crate::scenarios::options::SimOptions;
use crate::workload::transaction_plan::{ProducerMix, TransactionPlan};

/// The shares of the seeds.
const SHARED_MARKERS_PERCENT: u64 = 10;
const CLEANER_PERCENT: u64 = 15;
/// The share of the cleaner's seeds with a low limit of markers that use it only for the first copy.
const FIRST_COPY_PERCENT: u64 = 50;

/// The share of those seeds without the other scheduled faults, which often keep mirrors from running until the end.
const FOCUSED_PERCENT: u64 = 50;

/// More than the destination has brokers.
const PARTITIONS: RangeInclusive<u64> = 4..=9;
/// The longest interval outlasts the quiet time of a promotion.
const CLEANING_MS: [u64; 4] = [300, 2_000, 15_000, 30_000];
/// Six batches leave a hole that is too long to share a batch with its record.
const OVERWRITTEN_BATCHES: [u64; 3] = [0, 1, 6];
/// An owner that writes fillers again and again waits up to ten minutes before it has them cleaned.
const CLEANING_BACKOFF_MAX: Duration = Duration::from_secs(600);
const LATE_MAX: Duration = Duration::from_secs(12);

pub fn apply_scenario(options: &mut SimOptions, rng: &mut SeededRng) {
    let draw = rng.between(0..=99);
    if draw >= SHARED_MARKERS_PERCENT + CLEANER_PERCENT {
        return;
    }
    // The topic of a failback stays as it is.
    let home = options.topics.pop_if(|_| options.failback.is_some());
    add_transactions(options);
    if rng.percent(FOCUSED_PERCENT) {
        options.faults.clear();
        options.prefix_triggers.clear();
        options.pauses_link = false;
        options.link_configs.remove(START_OFFSET_KEY);
    }
    match draw < SHARED_MARKERS_PERCENT {
        true => share_markers(options, rng),
        false => use_cleaner(options, rng),
    }
    options.topics.extend(home);
    options.transactions.configure(&mut options.link_configs);
    options.faults.sort_by_key(|fault| fault.at);
}

fn add_transactions(options: &mut SimOptions) {
    let names: Vec<String> = options.topics.iter().map(|topic| topic.name.clone()).collect();
    if options.transactions.topics.is_empty() {
        let rng = SeededRng::new(options.seed, "transactions for many gaps");
        options.transactions = TransactionPlan::random(options.seed, options.busy, &names, rng);
        options.faults.extend(options.transactions.faults.iter().cloned());
    }
    options.transactions.producers[0].topics.clone_from(&names);
    for name in names {
        options.transactions.topics.entry(name).or_insert(ProducerMix::Alone);
    }
    options.topics.iter_mut().for_each(|topic| topic.preloaded_max = 40);
}

fn share_markers(options: &mut SimOptions, rng: &mut SeededRng) {
    options.transactions.gap_fill = Some("control");
    options.topics[0].partitions = rng.between(PARTITIONS) as i32;
    // Only guarded partitions fill gaps while a request is in doubt.
    for topic in options.topics.iter_mut().filter(|_| rng.percent(80)) {
        topic.age = RecordAge::Fresh;
    }
    add_late_writes(options, &[ApiKey::WriteTxnMarkers, ApiKey::WriteTxnMarkers, ApiKey::Produce], rng);
}

fn use_cleaner(options: &mut SimOptions, rng: &mut SeededRng) {
    options.cleaning_every = Some(Duration::from_millis(*rng.pick(&CLEANING_MS)));
    options.quiet = *options.quiet.start()..=*options.quiet.end() + CLEANING_BACKOFF_MAX;
    // A third and a fourth topic are seldom compacted, and then get markers on the same link.
    for topic in options.topics.iter_mut().take(2) {
        topic.compacted = Some(CompactionPlan {
            keys: *rng.pick(&[5, 60, 400]),
            deletes: rng.percent(50) || topic.deleted_prefix.is_some(),
            overwritten_batches: *rng.pick(&OVERWRITTEN_BATCHES),
        });
        if rng.percent(50) {
            topic.age = RecordAge::Fresh;
        }
    }
    if options.stops.commands_percent == 0 && rng.percent(50) {
        options.stops.commands_percent = 40;
        options.stops.only_promotes = rng.percent(70);
        options.stops.quiet_from =
            options.topics.iter().map(|topic| (topic.name.clone(), options.busy / 4)).collect();
    }
    let plan = &mut options.transactions;
    // The simulated backlogs are small, so markers count as slow only under a low limit.
    let is_first_copy = options.link_configs.contains_key("gap.fill.markers.max")
        && SeededRng::new(options.seed, "backlog").percent(FIRST_COPY_PERCENT);
    plan.gap_fill = Some(if is_first_copy { "first-copy" } else { "cleaner" });
    if rng.percent(40) {
        plan.topics.clear();
        plan.producers.clear();
    }
    for trigger in &mut plan.triggers {
        if let FaultKind::Requests { api: api @ ApiKey::WriteTxnMarkers, .. } = &mut trigger.kind {
            *api = ApiKey::Produce;
        }
    }
    add_late_writes(options, &[ApiKey::Produce], rng);
}

fn add_late_writes(options: &mut SimOptions, apis: &[ApiKey], rng: &mut SeededRng) {
    // Gaps are filled in bursts, which a short fault seldom hits.
    for request_fault in [RequestFault::HoldUntilRead, RequestFault::HoldRest(50), RequestFault::LoseResponse]
    {
        let (percent, lasts) = (*rng.pick(&[2, 5, 10]), options.busy);
        let kind =
            FaultKind::Requests { side: Side::Destination, api: apis[0], request_fault, percent, lasts };
        options.faults.push(ScheduledFault { at: Duration::ZERO, kind });
    }
    for _ in 0..rng.between(1..=3) {
        let at = options.busy * rng.between(10..=85) as u32 / 100;
        let lasts = Duration::from_millis(rng.between(200..=2_000));
        let partial = RequestFault::HoldRest(rng.between(10..=99));
        let request_fault =
            *rng.pick(&[partial, RequestFault::HoldUntilRead, RequestFault::DelayAfterDisconnect(LATE_MAX)]);
        let kind = FaultKind::Requests {
            side: Side::Destination,
            api: *rng.pick(apis),
            request_fault,
            percent: 100,
            lasts,
        };
        options.faults.push(ScheduledFault { at, kind });
        if rng.percent(50) {
            let down_for = Duration::from_millis(*rng.pick(&[1, 500, 8_000]));
            let kind = FaultKind::Node { which: rng.next(), crash: Crash::Kill, changes: None, down_for };
            options.faults.push(ScheduledFault { at: at + lasts, kind });
        }
    }
}
