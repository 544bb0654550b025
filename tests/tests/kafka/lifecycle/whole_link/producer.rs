//! An application's producer. It signs in as alice, who is no super user, and reports what became of each record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext, PurgeConfig};
use rdkafka::{ClientContext, Message};
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};

use super::fixture::{LIMIT, PARTITIONS};

const LOAD_PAUSE: Duration = Duration::from_millis(50);

/// Makes every value unique.
static NEXT_VALUE: AtomicU64 = AtomicU64::new(0);

/// The values of one topic by partition and offset.
pub type Records = BTreeMap<(i32, i64), Vec<u8>>;

type Delivery = Result<((i32, i64), Vec<u8>), KafkaError>;

#[derive(Debug, Default)]
pub struct Deliveries {
    pub acknowledged: Records,
    errors: Vec<KafkaError>,
}

impl Deliveries {
    pub fn has_denial(&self) -> bool {
        self.errors.contains(&KafkaError::MessageProduction(RDKafkaErrorCode::TopicAuthorizationFailed))
    }
}

struct Reporter(Sender<Delivery>);

impl ClientContext for Reporter {}

impl ProducerContext for Reporter {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let delivery = match result {
            Ok(sent) => Ok(((sent.partition(), sent.offset()), sent.payload().unwrap_or_default().to_vec())),
            Err((error, _)) => Err(error.clone()),
        };
        self.0.send(delivery).ok();
    }
}

/// A producer that writes to every partition at once, and then at an interval until it is stopped or dropped.
pub struct Load {
    /// Carries true if the producer should wait for its outstanding responses.
    stop: Sender<bool>,
    thread: JoinHandle<Result<Deliveries>>,
}

impl Load {
    pub fn start(kafka: &SecuredKafka, topic: &str) -> Result<Self> {
        let ((report, reports), (stop, stops)) = (mpsc::channel(), mpsc::channel());
        let producer: BaseProducer<Reporter> = ClientConfig::new()
            .set("bootstrap.servers", kafka.address("LOGIN"))
            .set("broker.address.family", "v4")
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", PLAIN_USER.0)
            .set("sasl.password", PLAIN_USER.1)
            .create_with_context(Reporter(report))?;
        let topic = topic.to_owned();
        let thread = std::thread::spawn(move || {
            let mut deliveries = Deliveries::default();
            let waits = loop {
                for partition in 0..PARTITIONS {
                    let value = NEXT_VALUE.fetch_add(1, Ordering::Relaxed).to_string();
                    let record = BaseRecord::<(), str>::to(&topic).partition(partition).payload(&value);
                    deliveries.errors.extend(producer.send(record).err().map(|(error, _)| error));
                    producer.poll(Duration::ZERO);
                }
                match stops.recv_timeout(LOAD_PAUSE) {
                    Err(RecvTimeoutError::Timeout) => {}
                    stop => break stop == Ok(true),
                }
            };
            if !waits {
                producer.purge(PurgeConfig::default().queue().inflight());
            }
            producer.flush(LIMIT)?;
            for delivery in reports.try_iter() {
                match delivery {
                    Ok(record) => deliveries.acknowledged.extend([record]),
                    Err(error) => deliveries.errors.push(error),
                }
            }
            Ok(deliveries)
        });
        Ok(Self { stop, thread })
    }

    pub fn finish(self) -> Result<Deliveries> {
        self.end(true)
    }

    /// Gives up the records that have no response yet.
    pub fn abandon(self) -> Result<Deliveries> {
        self.end(false)
    }

    fn end(self, waits: bool) -> Result<Deliveries> {
        self.stop.send(waits)?;
        self.thread.join().map_err(|_| anyhow!("the producer panicked"))?
    }
}

/// Writes to every partition, and fails if a record is refused.
pub fn write(kafka: &SecuredKafka, topic: &str) -> Result<Records> {
    let Deliveries { acknowledged, errors } = Load::start(kafka, topic)?.finish()?;
    ensure!(errors.is_empty(), "{} refused a write to {topic}: {errors:?}", kafka.cluster.name());
    Ok(acknowledged)
}

pub fn check_denied(kafka: &SecuredKafka, topic: &str) -> Result<()> {
    let found = Load::start(kafka, topic)?.finish()?;
    let is_denied = found.has_denial() && found.acknowledged.is_empty();
    ensure!(is_denied, "{} did not deny a write to {topic}: {found:?}", kafka.cluster.name());
    Ok(())
}
