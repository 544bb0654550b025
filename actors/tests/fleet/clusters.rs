//! An in-memory source and destination cluster, with helpers to produce to the source and to verify the
//! mirror.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::{Cluster, Endpoint, Marker, Settings, TopicConfigs};
use bytes::{Bytes, BytesMut};
use catalog::command::{NewLink, NewMirror};
use catalog::{Action, LinkId, MirrorKey, TopicId};
use data_path::clusters::link_clients::LinkClients;
use data_path::support::clock::{Clocks, Uptime};
use kafka::client::{Dial, DialFuture};
use kafka::record::batch;
use kafka::record::records::{self, Records};
use runtime::clock::WallClock;
use runtime::stream::BoxedStream;
use test_client::batch::{BatchIdentity, Record};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub const TOPIC: &str = "orders";
const START_MS: i64 = 1_800_000_000_000;
#[allow(dead_code, reason = "each test binary uses only some of these items")]
pub const DAY_MS: i64 = 86_400_000;
pub const BROKERS: i32 = 2;
const STREAM_BYTES: usize = 1 << 16;
/// The interval between two batches to the same partition.
const PRODUCE_EVERY: Duration = Duration::from_millis(20);
/// The interval at which tests poll log end offsets and other conditions.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone)]
pub struct Clusters {
    pub east: Cluster,
    pub west: Cluster,
    pub partitions: u32,
    /// The configs that the catalog has for the mirror.
    pub mirror_configs: BTreeMap<String, String>,
    pub link_configs: BTreeMap<String, String>,
    /// The one-way network delay to the clusters.
    delay: Duration,
    began: Instant,
}

struct Dialler {
    clusters: BTreeMap<&'static str, Cluster>,
    delay: Duration,
}

impl Dial for Dialler {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let found = address.split_once(':').and_then(|(host, port)| {
            Some((self.clusters.get(host)?.clone(), port.parse::<i32>().ok()? - 9_090))
        });
        let delay = self.delay;
        Box::pin(async move {
            let (cluster, broker) = found.ok_or(ErrorKind::ConnectionRefused)?;
            let (near, far) = if delay.is_zero() { duplex(STREAM_BYTES) } else { delayed_duplex(delay) };
            tokio::spawn(async move { cluster.serve(broker, far).await });
            Ok(Box::new(near) as BoxedStream)
        })
    }
}

/// Returns the two ends of a stream that delays bytes in both directions.
fn delayed_duplex(delay: Duration) -> (DuplexStream, DuplexStream) {
    let ((near, here), (there, far)) = (duplex(STREAM_BYTES), duplex(STREAM_BYTES));
    tokio::spawn(async move {
        let ((from_here, to_here), (from_there, to_there)) = (split(here), split(there));
        tokio::join!(
            forward_with_delay(from_here, to_there, delay),
            forward_with_delay(from_there, to_here, delay)
        );
    });
    (near, far)
}

async fn forward_with_delay(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    delay: Duration,
) {
    let (in_transit, mut arriving) = mpsc::unbounded_channel();
    let leaves = async move {
        let mut bytes = BytesMut::new();
        while from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
            let _ = in_transit.send((Instant::now() + delay, bytes.split()));
        }
    };
    let arrives = async move {
        while let Some((at, bytes)) = arriving.recv().await {
            tokio::time::sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(leaves, arrives);
}

fn cluster(name: &'static str, brokers: i32, began: Instant) -> Cluster {
    let endpoint = |id: i32| Endpoint { id, host: name.to_owned(), port: 9_090 + id as u16 };
    let settings = Settings::new(name, (1..=brokers).map(endpoint).collect(), 7);
    Cluster::new(settings, Arc::new(move || START_MS + began.elapsed().as_millis() as i64))
}

impl Clusters {
    pub fn without_topics(brokers: i32) -> Self {
        let began = Instant::now();
        let east = cluster("east", brokers, began);
        let west = cluster("west", brokers, began);
        let mirror_configs = BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]);
        Self {
            east,
            west,
            mirror_configs,
            link_configs: BTreeMap::new(),
            partitions: 0,
            delay: Duration::ZERO,
            began,
        }
    }

    pub fn new(partitions: u32, delay: Duration) -> Self {
        let clusters = Self::without_topics(BROKERS);
        let mut configs = TopicConfigs::default();
        configs.set("retention.ms", "-1").expect("a valid Kafka config");
        clusters.east.with(|state| state.create_topic(TOPIC, partitions as i32, 1, configs));
        Self { partitions, delay, ..clusters }
    }

    pub fn clocks(&self) -> Clocks {
        let began = self.began;
        Clocks {
            wall: WallClock::new(move || START_MS + began.elapsed().as_millis() as i64),
            uptime: Uptime::new(move || began.elapsed()),
        }
    }

    pub fn dial(&self) -> Arc<dyn Dial> {
        self.dial_with_delay(self.delay)
    }

    pub fn dial_with_delay(&self, delay: Duration) -> Arc<dyn Dial> {
        let clusters = BTreeMap::from([("east", self.east.clone()), ("west", self.west.clone())]);
        Arc::new(Dialler { clusters, delay })
    }

    /// Returns the clients of one API request.
    #[allow(dead_code, reason = "each test binary uses only some of these items")]
    pub fn clients(&self) -> LinkClients {
        LinkClients::new(self.dial())
    }

    /// Returns the commands that create the two clusters, the link and the mirror.
    pub fn commands(&self) -> Vec<Action> {
        let cluster = |name: &str| {
            let servers: Vec<String> = (1..=BROKERS).map(|id| format!("{name}:{}", 9_090 + id)).collect();
            let configs = BTreeMap::from([("bootstrap.servers".to_owned(), servers.join(","))]);
            Action::CreateCluster { name: name.into(), cluster_id: name.into(), configs }
        };
        let link = NewLink {
            id: LinkId("link".into()),
            name: "east-west".into(),
            destination: "west".into(),
            source: Some("east".into()),
            source_cluster_id: "east".into(),
            configs: self.link_configs.clone(),
        };
        let id = self.east.with(|state| *state.topic(TOPIC).expect("a topic").id.as_bytes());
        let new = NewMirror {
            mirror: mirror(),
            source_topic: TOPIC.into(),
            source_topic_id: TopicId(id),
            partitions: self.partitions,
            replication_factor: Some(1),
            configs: self.mirror_configs.clone(),
        };
        vec![cluster("east"), cluster("west"), Action::CreateLink(link), Action::CreateMirror(new)]
    }

    /// Writes ten records to each source partition.
    #[allow(dead_code, reason = "each test binary uses only some of these items")]
    pub fn write_once(&self) {
        (0..self.partitions).for_each(|partition| self.write_once_to(partition));
    }

    pub fn write_once_to(&self, partition: u32) {
        let now_ms = START_MS + self.began.elapsed().as_millis() as i64;
        let values: Vec<String> = (0..10).map(|i| format!("{partition}-{i}")).collect();
        append(&self.east, partition, &batch_of(now_ms, &values), now_ms);
    }

    /// Appends a commit marker without any records to a source partition.
    #[allow(dead_code, reason = "each test binary uses only some of these items")]
    pub fn write_marker(&self, partition: u32) {
        let now_ms = START_MS + self.began.elapsed().as_millis() as i64;
        self.east.with(|state| {
            let rules = state.topic(TOPIC).expect("a topic").configs.rules();
            let log = &mut state.partition_mut(TOPIC, partition as i32).expect("a partition").log;
            let marker = Marker { producer_id: 9, producer_epoch: 0, commit: true, coordinator_epoch: 0 };
            let end = log.end();
            log.append_marker(marker, &rules, 0, now_ms, end).expect("appended");
        });
    }

    /// Produces to the source until the handle is aborted. The record timestamps are `age_ms` in the past.
    pub fn produce(&self, age_ms: i64) -> AbortHandle {
        self.produce_to((0..self.partitions).collect(), age_ms, 0)
    }

    /// Produces batches of ten records to each of `partitions`, with values of at least `value_bytes` bytes.
    pub fn produce_to(&self, partitions: Vec<u32>, age_ms: i64, value_bytes: usize) -> AbortHandle {
        let (east, began) = (self.east.clone(), self.began);
        let work = async move {
            for n in 0..u64::MAX {
                let now_ms = START_MS + began.elapsed().as_millis() as i64;
                for partition in partitions.iter().copied() {
                    let value = |i| format!("{partition}-{n}-{i:>value_bytes$}");
                    let values: Vec<String> = (0..10).map(value).collect();
                    append(&east, partition, &batch_of(now_ms - age_ms, &values), now_ms);
                }
                tokio::time::sleep(PRODUCE_EVERY).await;
            }
        };
        tokio::spawn(work).abort_handle()
    }

    /// Starts measuring the longest time for which each mirror partition does not grow.
    pub fn watch_pauses(&self) -> Pauses {
        let (west, partitions) = (self.west.clone(), self.partitions);
        let longest: Arc<Mutex<Vec<Duration>>> =
            Arc::new(Mutex::new(vec![Duration::ZERO; partitions as usize]));
        let shared = longest.clone();
        let task = tokio::spawn(async move {
            let mut last: Vec<(i64, Instant)> =
                (0..partitions).map(|p| (end(&west, p), Instant::now())).collect();
            loop {
                for (partition, (last, since)) in (0..).zip(&mut last) {
                    let now = end(&west, partition);
                    let pause = since.elapsed();
                    let mut longest = shared.lock().expect("no panic");
                    longest[partition as usize] = longest[partition as usize].max(pause);
                    if now != *last {
                        (*last, *since) = (now, Instant::now());
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Pauses { longest, task: task.abort_handle() }
    }

    pub fn ends(&self, partition: u32) -> (i64, i64) {
        (end(&self.east, partition), end(&self.west, partition))
    }

    pub fn mirror_end(&self, partition: u32) -> i64 {
        end(&self.west, partition)
    }

    pub fn is_caught_up(&self) -> bool {
        (0..self.partitions).map(|p| self.ends(p)).all(|(source, mirror)| source == mirror)
    }

    /// Asserts that the mirror has exactly the same records as the source.
    pub fn assert_exact(&self) {
        for partition in 0..self.partitions {
            let (source, mirror) = (stored(&self.east, partition), stored(&self.west, partition));
            assert!(source == mirror, "partition {partition} differs from the source");
            assert!(!source.is_empty());
        }
    }
}

pub fn mirror() -> MirrorKey {
    MirrorKey { link: LinkId("link".into()), topic: TOPIC.into() }
}

fn end(cluster: &Cluster, partition: u32) -> i64 {
    cluster.with(|state| state.partition(TOPIC, partition as i32).map_or(-1, |p| p.log.end()))
}

fn batch_of(timestamp_ms: i64, values: &[String]) -> Bytes {
    let records: Vec<_> = values.iter().map(|value| Record::new(timestamp_ms, value.as_str())).collect();
    test_client::batch::write(&records, BatchIdentity::NONE)
}

pub fn append(cluster: &Cluster, partition: u32, batch: &Bytes, now_ms: i64) {
    cluster.with(|state| {
        let rules = state.topic(TOPIC).expect("a topic").configs.rules();
        let log = &mut state.partition_mut(TOPIC, partition as i32).expect("a partition").log;
        log.append(batch, &rules, 0, now_ms).expect("appended");
    });
}

/// Returns the offset, the timestamp in milliseconds and the content of each record.
fn stored(cluster: &Cluster, partition: u32) -> Vec<(i64, i64, Vec<u8>)> {
    let batches: Vec<Bytes> = cluster.with(|state| {
        let log = &state.partition(TOPIC, partition as i32).expect("a partition").log;
        log.batches().map(|batch| batch.bytes.clone()).collect()
    });
    let records = |bytes: &Bytes| {
        let batch = batch::at_or_after(bytes, 0).expect("a whole batch");
        let plain = records::decompress(&batch).expect("readable");
        let records = Records::new(&batch.header, &plain).expect("a valid header").unparsed_records();
        let known = records.map(|record| record.expect("a valid record"));
        known.map(|record| (record.offset, record.timestamp_ms, record.body.to_vec())).collect::<Vec<_>>()
    };
    batches.iter().flat_map(records).collect()
}

pub struct Pauses {
    longest: Arc<Mutex<Vec<Duration>>>,
    task: AbortHandle,
}

impl Pauses {
    /// Stops measuring, and returns the longest pause of each partition.
    pub fn end(self) -> Vec<Duration> {
        self.task.abort();
        self.longest.lock().expect("no panic").clone()
    }
}
