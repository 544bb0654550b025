//! Tests that a first copy delays no live topic, whatever limits the link, and that the copy uses what is left.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::{Caller, Cluster, Fault, TopicConfigs};
use catalog::command::{Move, NewMirror};
use catalog::{Action, MirrorKey, TopicId};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use test_client::batch::{BatchIdentity, Record};
use tokio::time::{Instant, sleep};

use crate::clusters::{BROKERS, mirror};
use crate::world::{TestFleet, node};
use crate::{FRESH, OLD, SECOND};

const BACKLOG: &str = "backlog";
const PARTITIONS: i32 = 24;
const RECORD_BYTES: usize = 16 * 1024;
/// The backlog of 118 MB exceeds the link's credit.
const RECORDS_PER_PARTITION: usize = 300;
/// The quota of each broker, or the link's cap.
const BYTES_PER_SECOND: usize = 150_000;
const SECONDS: u32 = 90;

/// Measures one broker's byte rate as Kafka does, in eleven samples of one second.
#[derive(Default)]
struct QuotaWindow(VecDeque<(Instant, usize)>);

impl QuotaWindow {
    /// Returns the throttle time. A throttled fetch has no records, so its bytes are refunded.
    fn charge(&mut self, bytes: usize, is_refunded: bool) -> i32 {
        self.0.retain(|(at, _)| at.elapsed() < 11 * SECOND);
        if self.0.back().is_none_or(|(at, _)| at.elapsed() >= SECOND) {
            self.0.push_back((Instant::now(), 0));
        }
        let window_ms = 10_000 + self.0[0].0.elapsed().subsec_millis() as usize;
        let total = bytes + self.0.iter().map(|(_, bytes)| bytes).sum::<usize>();
        let throttle_ms = (total * 1_000 / BYTES_PER_SECOND).saturating_sub(window_ms);
        if throttle_ms == 0 || !is_refunded {
            self.0.back_mut().expect("a sample").1 += bytes;
        }
        throttle_ms as i32
    }
}

fn set_producer_quota(cluster: &Cluster) {
    let mut windows = BTreeMap::<i32, QuotaWindow>::new();
    cluster.interceptors().add(move |caller: &Caller, request: &ProduceRequest| {
        let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        let bytes = partitions.flat_map(|partition| &partition.records).map(|records| records.len()).sum();
        let ms = windows.entry(caller.broker).or_default().charge(bytes, false);
        let change = Box::new(move |response: ProduceResponse| response.with_throttle_time_ms(ms));
        Fault::Throttle(Duration::from_millis(ms as u64), change)
    });
}

fn set_consumer_quota(cluster: &Cluster) {
    let mut windows = BTreeMap::<i32, Arc<Mutex<QuotaWindow>>>::new();
    cluster.interceptors().add(move |caller: &Caller, _: &FetchRequest| {
        let window = windows.entry(caller.broker).or_default().clone();
        Fault::ApplyThenAnswer(Box::new(move |mut response: FetchResponse| {
            // Kafka cuts a response off at ten seconds of the quota.
            let mut bytes = 0;
            let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            for records in partitions.flat_map(|partition| &mut partition.records) {
                records.truncate(10 * BYTES_PER_SECOND - bytes);
                bytes += records.len();
            }
            match window.lock().expect("no panic").charge(bytes, true) {
                0 => response,
                ms => response.with_throttle_time_ms(ms).with_responses(Vec::new()),
            }
        }))
    });
}

fn start_first_copy(world: &TestFleet, nodes: u64, age_ms: i64) {
    let now_ms = world.clocks().wall.now_ms();
    let record = Record::new(now_ms - age_ms, vec![7; RECORD_BYTES]);
    let batch = test_client::batch::write(&[record], BatchIdentity::NONE);
    let id = world.east.with(|state| {
        let rules = TopicConfigs::default().rules();
        state.create_topic(BACKLOG, PARTITIONS, 1, TopicConfigs::default());
        for partition in 0..PARTITIONS {
            let log = &mut state.partition_mut(BACKLOG, partition).expect("a partition").log;
            for _ in 0..RECORDS_PER_PARTITION {
                log.append(&batch, &rules, 0, now_ms).expect("appended");
            }
        }
        *state.topic(BACKLOG).expect("a topic").id.as_bytes()
    });
    let key = MirrorKey { topic: BACKLOG.into(), ..mirror() };
    let new = NewMirror {
        mirror: key.clone(),
        source_topic: BACKLOG.into(),
        source_topic_id: TopicId(id),
        partitions: PARTITIONS as u32,
        replication_factor: Some(1),
        configs: BTreeMap::new(),
    };
    world.consensus.apply(Action::CreateMirror(new)).expect("accepted");
    let moves = (0..PARTITIONS as u32).map(|partition| Move {
        mirror: key.clone(),
        partition,
        node: node(1 + u64::from(partition / 3) % nodes),
        expected_epoch: None,
    });
    world.consensus.apply(Action::Assign { moves: moves.collect() }).expect("owners");
}

/// Copies the backlog beside a live topic. `limit` limits the link, and returns how many limits it has set.
async fn assert_live_topic_keeps_up(nodes: u64, age_ms: i64, limit: impl Fn(&TestFleet) -> usize) {
    let world = TestFleet::start(nodes, 1).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    let allowed_bytes = limit(&world) * BYTES_PER_SECOND * SECONDS as usize;
    sleep(SECOND).await;
    start_first_copy(&world, nodes, age_ms);
    let mut written = VecDeque::new();
    let mut worst_lag = Duration::ZERO;
    for _ in 0..SECONDS * 5 {
        world.write_once();
        written.push_back((world.ends(0).0, Instant::now()));
        sleep(SECOND / 5).await;
        worst_lag = worst_lag.max(written[0].1.elapsed());
        let mirror_end = world.mirror_end(0);
        written.retain(|(end, _)| *end > mirror_end);
    }
    let copied: Vec<usize> = world.west.with(|state| {
        (0..PARTITIONS)
            .map(|index| state.partition(BACKLOG, index).expect("a mirror").log.end() as usize)
            .collect()
    });
    let percent = copied.iter().sum::<usize>() * RECORD_BYTES * 100 / allowed_bytes;
    let result = format!("the live topic lagged {worst_lag:?}, and the backlog got {percent} %: {copied:?}");
    eprintln!("{result}");
    assert!(worst_lag <= 5 * SECOND && (75..=120).contains(&percent), "{result}");
    assert!(!copied.contains(&0), "{result}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_live_topic_keeps_up_under_a_producer_quota() {
    for (nodes, age_ms) in [(1, FRESH), (1, OLD), (3, FRESH)] {
        assert_live_topic_keeps_up(nodes, age_ms, |world| {
            set_producer_quota(&world.west);
            BROKERS as usize
        })
        .await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_live_topic_keeps_up_under_a_consumer_quota() {
    for nodes in [1, 3] {
        assert_live_topic_keeps_up(nodes, FRESH, |world| {
            set_consumer_quota(&world.east);
            BROKERS as usize
        })
        .await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_live_topic_keeps_up_under_the_cap_of_its_link() {
    assert_live_topic_keeps_up(1, FRESH, |world| {
        let configs = [("throughput.max.bytes.per.second".to_owned(), BYTES_PER_SECOND.to_string())].into();
        world
            .consensus
            .apply(Action::AlterLinkConfigs { link: mirror().link, expected: [].into(), configs })
            .expect("accepted");
        1
    })
    .await;
}
