//! Writes, commits and reads through librdkafka.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};
use tests::verify::wire::RawReader;
use tests::{poll_until, wait_until};

use super::names::{
    CHANGING_TOPICS, GROUPS, INFRASTRUCTURE, LASTING_TOPICS, LOCAL_TOPIC, Name, SHIPPING, TWIN_TOPIC,
};
use super::site::Site;
use super::{CALL_LIMIT, LIMIT};

const POLL: Duration = Duration::from_millis(20);

/// No two records of a run have the same value.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub key: String,
    pub value: String,
}

impl Record {
    fn of(message: &impl Message) -> Self {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        Self {
            topic: message.topic().to_owned(),
            partition: message.partition(),
            offset: message.offset(),
            key: text(message.key()),
            value: text(message.payload()),
        }
    }
}

#[derive(Default)]
pub struct Deliveries(Mutex<Vec<Result<Record, KafkaError>>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let result = result.as_ref().map(Record::of).map_err(|(error, _)| error.clone());
        self.0.lock().expect("no thread panics").push(result);
    }
}

pub struct Writer(pub ThreadedProducer<Deliveries>);

impl Writer {
    pub fn new(mut config: ClientConfig) -> Result<Self> {
        Ok(Self(config.set("enable.idempotence", "true").create_with_context(Deliveries::default())?))
    }

    pub fn send(&self, record: BaseRecord<'_, str, str>) -> Result<()> {
        self.0.send(record).map_err(|(error, _)| error).context("hand a record to librdkafka")
    }

    pub fn take_deliveries(&self) -> Vec<Result<Record, KafkaError>> {
        std::mem::take(&mut self.0.context().0.lock().expect("no thread panics"))
    }

    /// Waits for all responses. Every record must be acknowledged.
    pub fn acknowledged(&self) -> Result<Vec<Record>> {
        poll_until(LIMIT, POLL, || (self.0.in_flight_count() == 0).then_some(())).context("a write hangs")?;
        self.take_deliveries().into_iter().collect::<Result<_, _>>().context("a write has failed")
    }
}

/// What clients see of one partition.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub end: i64,
    pub records: BTreeMap<i64, Record>,
    /// The committed offset of each group.
    pub offsets: BTreeMap<Name, i64>,
}

/// The partitions of each topic in a cluster.
pub type View = BTreeMap<String, Vec<Log>>;

pub fn consumer(mut config: ClientConfig, group: &str) -> Result<BaseConsumer> {
    config.set("group.id", group).set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
    Ok(config.set("isolation.level", "read_committed").create()?)
}

pub fn commit(site: &Site, group: &str, offsets: &TopicPartitionList) -> Result<()> {
    let consumer = consumer(site.super_user(), group)?;
    wait_until("the offsets are committed", LIMIT, || Ok(consumer.commit(offsets, CommitMode::Sync)?))
}

pub fn view(site: &Site) -> Result<View> {
    wait_until(&format!("{} can be read", site.name), LIMIT, || {
        try_view(site).inspect_err(|error| eprintln!("    {} cannot be read: {error:#}", site.name))
    })
}

fn try_view(site: &Site) -> Result<View> {
    let mut config = site.super_user();
    config.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "20");
    let reader = consumer(config, "judge")?;
    let known = [&LASTING_TOPICS[..], &CHANGING_TOPICS, &INFRASTRUCTURE, &[LOCAL_TOPIC, TWIN_TOPIC]].concat();
    let mut view = View::new();
    let mut all = TopicPartitionList::new();
    for topic in reader.fetch_metadata(None, CALL_LIMIT)?.topics() {
        if known.contains(&topic.name()) {
            ensure!(topic.error().is_none(), "{}: {:?}", topic.name(), topic.error());
            view.insert(topic.name().to_owned(), vec![Log::default(); topic.partitions().len()]);
            all.add_partition_range(topic.name(), 0, i32::try_from(topic.partitions().len())? - 1);
        }
    }
    // The offsets are read first, so that none seems to lie beyond a log that grows.
    for group in GROUPS.into_iter().chain([SHIPPING]) {
        for found in
            consumer(site.super_user(), group)?.committed_offsets(all.clone(), CALL_LIMIT)?.elements()
        {
            found.error()?;
            if let Offset::Offset(offset) = found.offset() {
                let logs = view.get_mut(found.topic()).context("an offset of another topic")?;
                logs[usize::try_from(found.partition())?].offsets.insert(group, offset);
            }
        }
    }
    let mut ends = RawReader::new(&site.bootstrap())?;
    for (topic, logs) in &mut view {
        let mut assignment = TopicPartitionList::new();
        let mut unread = BTreeSet::new();
        for (partition, log) in (0..).zip(logs.iter_mut()) {
            log.end = ends.log_end(topic, partition)?;
            assignment.add_partition_offset(
                topic,
                partition,
                Offset::Offset(ends.log_start(topic, partition)?),
            )?;
            unread.insert(partition);
        }
        reader.assign(&assignment)?;
        let began = Instant::now();
        while !unread.is_empty() {
            ensure!(began.elapsed() < CALL_LIMIT, "the partitions {unread:?} of {topic} have no end");
            match reader.poll(POLL) {
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    unread.remove(&partition);
                }
                Some(message) => {
                    let record = Record::of(&message?);
                    logs[usize::try_from(record.partition)?].records.insert(record.offset, record);
                }
                None => {}
            }
        }
    }
    Ok(view)
}
