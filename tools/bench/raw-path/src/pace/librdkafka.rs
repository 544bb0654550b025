//! The paced producer as an application would run it: librdkafka with default settings. It collects records
//! for `linger.ms` (5) and waits for all replicas.

use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use rand::rngs::StdRng;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext};

use super::{Acknowledgement, Arguments, send_and_measure};
use crate::load::Shape;

const BROKER_LIMIT: Duration = Duration::from_secs(30);
/// The pause before a retry when the queue is full. Only an unpaced producer fills its queue.
const QUEUE_FULL_WAIT: Duration = Duration::from_millis(1);

struct Deliveries;

/// The due time and result channel, which are attached to the last of the records that were due together.
type DeliveryTimer = Option<(Instant, Sender<Result<Acknowledgement>>)>;

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<DeliveryTimer>;

    fn delivery(&self, result: &DeliveryResult<'_>, timed: Box<DeliveryTimer>) {
        let Some((due, acks)) = *timed else { return };
        let ack = result.as_ref().map(|_| Acknowledgement { due, latency: due.elapsed() });
        // If the receiver has stopped, it reports its own error.
        acks.send(ack.map_err(|(error, _)| anyhow!("a record wasn't delivered: {error}"))).ok();
    }
}

pub fn run(arguments: &Arguments, rng: &mut StdRng) -> Result<()> {
    let producer: &ThreadedProducer<Deliveries> = &ClientConfig::new()
        .set("bootstrap.servers", &arguments.broker)
        .create_with_context(Deliveries)
        .context("start librdkafka")?;
    producer.client().fetch_metadata(Some(&arguments.topic), BROKER_LIMIT).context("find the topic")?;
    let value = Shape::Small.value(rng);
    let records = arguments.batch_bytes.div_ceil(value.len());
    let (ack_sender, acks) = channel();
    send_and_measure(arguments, records * value.len(), acks.into_iter(), move |_, due| {
        (1..=records).try_for_each(|number| {
            let timed = Box::new((number == records).then(|| (due, ack_sender.clone())));
            send(producer, BaseRecord::with_opaque_to(&arguments.topic, timed).payload(&value[..]))
        })
    })
}

/// Queues a record, and waits while the queue is full. Queued records leave within `message.timeout.ms`.
fn send(
    producer: &ThreadedProducer<Deliveries>,
    mut record: BaseRecord<'_, (), [u8], Box<DeliveryTimer>>,
) -> Result<()> {
    loop {
        match producer.send(record) {
            Ok(()) => return Ok(()),
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), refused)) => record = refused,
            Err((error, _)) => return Err(error).context("hand a record to librdkafka"),
        }
        std::thread::sleep(QUEUE_FULL_WAIT);
    }
}
