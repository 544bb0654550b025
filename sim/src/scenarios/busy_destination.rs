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
/// Each node has partitions on every broker.
const NODES_MAX: u64 = 3;
/// The produce throughput of each destination broker, which the clients and the nodes share. It is low, so that a
/// backlog that fits in memory lasts a while.
pub const BYTES_PER_SECOND: u64 = 640 * 1024;
/// The clients need one of these percentages of each broker.
const LOADS_PERCENT: [u64; 3] = [30, 70, 90];
const CLIENT_BATCH_BYTES: u64 = 16 * 1024;
/// Each broker has this many clients, each with one request in flight. The rest of their backlog waits in their memory.
const CLIENTS_PER_BROKER: u32 = 8;
/// The time at which the clients stop. They write from the start, about five seconds before mirrors run.
const LEAVE_S: RangeInclusive<u64> = 30..=40;
const PAUSE: Duration = Duration::from_millis(50);
/// The percentage of runs with a quota. Sustained throttling pushes mirroring to its floor, which delays rarely do.
const QUOTA_PERCENT: u64 = 33;
/// The quota starts after Lockstep has estimated the brokers' capacity.
const QUOTA_FROM: Duration = Duration::from_secs(8);
const THROTTLE_TIME_MS: u16 = 20;

/// The backlog has about 45 MB, in batches of about 16 KB.
const PARTITIONS: i32 = 20;
const BATCHES_MAX: u64 = 300;
const LARGE_VALUE_BYTES_MAX: u64 = 2_000;

/// The timeout outlasts a broker's queue even if no node yields, so slowness alone fails no request.
const REQUEST_TIMEOUT_MS: u64 = 30_000;

#[derive(Clone, Debug)]
pub struct BusyDestination {
    /// The topic that the clients write to.
    topic: SourceTopic,
    load_percent: u64,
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
    let busy = Duration::from_secs(rng.between(LEAVE_S));
    let quota = rng.percent(QUOTA_PERCENT).then_some(QUOTA_FROM..busy);
    let load_percent = *rng.pick(&LOADS_PERCENT);
    let topic = SourceTopic { partitions, ..SourceTopic::plain("clients", PAUSE) };
    SimOptions {
        busy,
        stops: StopPlan {
            quiet_from: BTreeMap::from([(backlog.name.clone(), Duration::ZERO)]),
            ..StopPlan::default()
        },
        topics: vec![backlog],
        request_timeout_ms: REQUEST_TIMEOUT_MS,
        busy_destination: Some(BusyDestination { topic, load_percent, quota }),
        ..options.minimal()
    }
}

impl BusyDestination {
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

    /// Runs the clients of each broker's partition. `on_latency` receives the time from when each batch was due until
    /// its acknowledgement.
    pub async fn run(
        self,
        all: Producers,
        on_latency: impl Fn(Duration) + Clone + 'static,
    ) -> turmoil::Result {
        for partition in 0..self.topic.partitions {
            for number in 0..CLIENTS_PER_BROKER {
                tokio::task::spawn_local(self.clone().write(
                    all.clone(),
                    partition,
                    number,
                    on_latency.clone(),
                ));
            }
        }
        std::future::pending().await
    }

    async fn write(self, all: Producers, partition: i32, number: u32, on_latency: impl Fn(Duration)) {
        let mut client = all.producer(&self.topic, partition);
        client.side = Side::Destination;
        let mut record = client.records().remove(0);
        record.value = Some(vec![b'.'; CLIENT_BATCH_BYTES as usize]);
        let batch = batch::write(&[record], BatchIdentity::NONE);
        let bytes_per_second = BYTES_PER_SECOND * self.load_percent / 100;
        let interval = Duration::from_secs_f64(batch.len() as f64 / bytes_per_second as f64);
        let mut due_at = all.time.elapsed() + interval * number;
        while all.time.elapsed() < all.options.busy {
            tokio::time::sleep(due_at.saturating_sub(all.time.elapsed())).await;
            if client.send_batch(&batch, 1).await.is_some() {
                on_latency(all.time.elapsed().saturating_sub(due_at));
            }
            due_at += interval * CLIENTS_PER_BROKER;
        }
    }
}

fn throttled() -> Fault<ProduceResponse> {
    let add_throttle_time =
        |response: ProduceResponse| response.with_throttle_time_ms(THROTTLE_TIME_MS.into());
    Fault::Throttle(Duration::from_millis(THROTTLE_TIME_MS.into()), Box::new(add_throttle_time))
}

impl fmt::Display for BusyDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  clients write to the destination while mirrors catch up; its brokers do {BYTES_PER_SECOND} \
             bytes a second each, of which the clients need {} %",
            self.load_percent
        )?;
        self.quota.iter().try_for_each(|quota| writeln!(f, "  mirroring is over a quota there: {quota:?}"))
    }
}
