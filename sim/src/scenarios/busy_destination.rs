//! A scenario in which clients write to a destination with limited throughput while mirroring catches up. No
//! faults occur, so clients and mirroring can only be delayed by each other.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use broker::{Caller, Fault};
use kafka::config::CLIENT_ID_DEFAULT;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use test_client::batch::{self, BatchIdentity};

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::env::time::SimTime;
use crate::faults::cluster::SimCluster;
use crate::model::source_topic::SourceTopic;
use crate::scenarios::options::SimOptions;
use crate::workload::producer::Producers;
use crate::workload::promotions::StopPlan;

pub const HOST: &str = "crowd";

/// The percentage of seeds with this scenario.
const PERCENT: u64 = 3;
/// Each node starts above the brokers' capacity, so a larger fleet takes longer to yield.
const NODES_MAX: u64 = 3;
/// The produce throughput of each destination broker. It is several times the guaranteed mirroring rate, and low enough
/// that a backlog that fits in memory lasts a while.
pub const BYTES_PER_SECOND: u64 = 3 * 1024 * 1024;
/// The time at which the clients stop. They write from the start, about five seconds before mirrors run.
const LEAVE_S: RangeInclusive<u64> = 20..=30;
const PAUSE: Duration = Duration::from_millis(50);
/// The percentage of runs with a quota. Sustained throttling pushes the budget to its floor, which delays rarely do.
const QUOTA_PERCENT: u64 = 50;
/// The quota starts after Lockstep has estimated the brokers' capacity.
const QUOTA_FROM: Duration = Duration::from_secs(8);
/// A node paces its backlogs below a quota, and not by the governor's floor. It pauses them for up to 12 s, and gives the
/// pacing up after 30 s of further throttling (ADR 34). The clients and the quota stay this much longer.
const QUOTA_PACING: Duration = Duration::from_secs(12 + 30);
const THROTTLE_TIME_MS: u16 = 20;

/// The backlog has about 80 MB, in batches that each keep a broker busy for a while.
const PARTITIONS: i32 = 20;
const BATCHES_MAX: u64 = 32;
const LARGE_VALUE_BYTES_MAX: u64 = 32_000;

/// The timeout outlasts a broker's queue even if no node yields, so slowness alone fails no request.
const REQUEST_TIMEOUT_MS: u64 = 30_000;

#[derive(Clone, Debug)]
pub struct BusyDestination {
    /// The topic that the clients write to.
    topic: SourceTopic,
    /// The period in which every mirroring request is throttled, however small it is.
    quota: Option<Range<Duration>>,
}

/// In some seeds, replaces all options except the fleet and its network with this scenario.
pub fn apply_scenario(options: SimOptions, rng: &mut SeededRng) -> SimOptions {
    if options.nodes > NODES_MAX || !rng.percent(PERCENT) {
        return options;
    }
    let backlog = SourceTopic {
        partitions: PARTITIONS,
        preloaded_max: BATCHES_MAX,
        value_bytes_max: LARGE_VALUE_BYTES_MAX,
        ..SourceTopic::plain("topic-1", PAUSE)
    };
    let partitions = Side::Destination.spec().hosts.len() as i32;
    let mut busy = Duration::from_secs(rng.between(LEAVE_S));
    let has_quota = rng.percent(QUOTA_PERCENT);
    if has_quota {
        busy += QUOTA_PACING;
    }
    let topic = SourceTopic { partitions, ..SourceTopic::plain("clients", PAUSE) };
    SimOptions {
        busy,
        stops: StopPlan {
            quiet_from: BTreeMap::from([(backlog.name.clone(), Duration::ZERO)]),
            ..StopPlan::default()
        },
        topics: vec![backlog],
        request_timeout_ms: REQUEST_TIMEOUT_MS,
        busy_destination: Some(BusyDestination { topic, quota: has_quota.then_some(QUOTA_FROM..busy) }),
        ..options.minimal()
    }
}

impl BusyDestination {
    /// Returns the only period in which mirroring may stay below its minimum rate.
    pub fn quota_pacing(&self) -> Option<Range<Duration>> {
        self.quota.as_ref().map(|quota| quota.start..quota.start + QUOTA_PACING)
    }

    /// Each broker works on one Produce request after the other, whoever sent it.
    pub fn limit_brokers(&self, destination: &SimCluster, time: &SimTime) {
        destination.create_topics(std::slice::from_ref(&self.topic));
        let (time, quota) = (time.clone(), self.quota.clone());
        let mut free_from: BTreeMap<i32, Duration> = BTreeMap::new();
        destination.cluster.interceptors().add(move |caller: &Caller, request: &ProduceRequest| {
            let parts = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            let bytes: usize =
                parts.filter_map(|part| part.records.as_ref()).map(|records| records.len()).sum();
            let (now, free_from) = (time.elapsed(), free_from.entry(caller.broker).or_default());
            *free_from =
                now.max(*free_from) + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64);
            let is_from_lockstep = caller.client_id.starts_with(CLIENT_ID_DEFAULT);
            match is_from_lockstep && quota.as_ref().is_some_and(|quota| quota.contains(&now)) {
                true => throttled(),
                false => Fault::Delay(*free_from - now),
            }
        });
    }

    /// Runs one client per partition, so that every broker has one. `on_latency` receives the latency of each
    /// acknowledged batch.
    pub async fn run(
        self,
        all: Producers,
        on_latency: impl Fn(Duration) + Clone + 'static,
    ) -> turmoil::Result {
        for partition in 0..self.topic.partitions {
            tokio::task::spawn_local(write(all.clone(), self.topic.clone(), partition, on_latency.clone()));
        }
        std::future::pending().await
    }
}

fn throttled() -> Fault<ProduceResponse> {
    let add_throttle_time =
        |response: ProduceResponse| response.with_throttle_time_ms(THROTTLE_TIME_MS.into());
    Fault::Throttle(Duration::from_millis(THROTTLE_TIME_MS.into()), Box::new(add_throttle_time))
}

async fn write(all: Producers, topic: SourceTopic, partition: i32, on_latency: impl Fn(Duration)) {
    let mut client = all.producer(&topic, partition);
    client.side = Side::Destination;
    while all.time.elapsed() < all.options.busy {
        tokio::time::sleep(topic.pause).await;
        let records = client.records();
        let (sent, batch) = (all.time.elapsed(), batch::write(&records, BatchIdentity::NONE));
        if client.send_batch(&batch, records.len()).await.is_some() {
            on_latency(all.time.elapsed() - sent);
        }
    }
}

impl fmt::Display for BusyDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  clients write to the destination while mirrors catch up; its brokers do {BYTES_PER_SECOND} \
             bytes a second each"
        )?;
        self.quota.iter().try_for_each(|quota| writeln!(f, "  mirroring is over a quota there: {quota:?}"))
    }
}
