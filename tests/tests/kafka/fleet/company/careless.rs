//! The clients that know nothing of Lockstep: a reader that starts too early, a writer with the wrong address, and a slow
//! producer that nobody stops. Each must sign in as an ordinary user, because ACLs stop no super user.

use std::sync::mpsc::{self, RecvTimeoutError, Sender, TryRecvError};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::BaseRecord;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tests::{poll_until, wait_until};

use super::LIMIT;
use super::clients::{Deliveries, Record, Writer, consumer};

/// A job that was refused may never ask again, so its scheduler restarts it after this time.
const JOB_DURATION: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(100);
/// This pause is longer than the quiet time of a promotion.
const SLOW_PAUSE: Duration = Duration::from_secs(30);
const REFUSAL: KafkaError = KafkaError::MessageProduction(RDKafkaErrorCode::TopicAuthorizationFailed);

#[derive(Default)]
struct Received {
    has_record: bool,
    first_filler: Option<i64>,
}

/// A job that assigns partition 0 to itself, and reads it from the start as soon as the topic exists. Each real record of
/// that partition must have a value.
pub struct EarlyReader {
    received: Arc<Mutex<Received>>,
    /// The thread ends when this is dropped.
    _running: Sender<()>,
}

impl EarlyReader {
    pub fn start(mut config: ClientConfig, topic: &str) -> Result<Self> {
        config.set("topic.metadata.refresh.interval.ms", "200").set("fetch.error.backoff.ms", "100");
        config.set_log_level(RDKafkaLogLevel::Emerg);
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
        let received = Arc::new(Mutex::new(Received::default()));
        let (running, stopped) = mpsc::channel();
        let shared = received.clone();
        thread::spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                run_job(&config, &partitions, &shared).expect("librdkafka starts the job");
            }
        });
        Ok(Self { received, _running: running })
    }

    /// Waits for a real record, and fails if the job has ever received a filler.
    pub fn check(&self) -> Result<()> {
        let first_filler = wait_until("the early reader has received a record", LIMIT, || {
            let received = self.received.lock().expect("no thread panics");
            ensure!(received.has_record || received.first_filler.is_some(), "it has received nothing");
            Ok(received.first_filler)
        })?;
        first_filler.map_or(Ok(()), |offset| Err(anyhow!("the early reader got a filler at offset {offset}")))
    }
}

fn run_job(config: &ClientConfig, partitions: &TopicPartitionList, received: &Mutex<Received>) -> Result<()> {
    let job = consumer(config.clone(), "early-reader")?;
    job.assign(partitions)?;
    let began = Instant::now();
    while began.elapsed() < JOB_DURATION {
        let Some(Ok(message)) = job.poll(POLL) else { continue };
        let mut received = received.lock().expect("no thread panics");
        if message.payload().is_some() {
            received.has_record = true;
        } else {
            received.first_filler.get_or_insert(message.offset());
        }
    }
    Ok(())
}

/// Returns a producer that survives a refusal, because it is not idempotent.
fn writer(mut config: ClientConfig) -> Result<Writer> {
    config.set_log_level(RDKafkaLogLevel::Emerg);
    Ok(Writer(config.create_with_context(Deliveries::default())?))
}

/// Sends one record to partition 0. Returns `None` if an ACL refuses it.
fn write(writer: &Writer, topic: &str, value: &str) -> Result<Option<Record>> {
    writer.send(BaseRecord::to(topic).partition(0).payload(value))?;
    match poll_until(LIMIT, POLL, || writer.take_deliveries().pop()) {
        Some(Ok(record)) => Ok(Some(record)),
        Some(Err(error)) if error == REFUSAL => Ok(None),
        Some(Err(error)) => Err(anyhow!("a write to {topic} has failed: {error}")),
        None => Err(anyhow!("a write to {topic} hangs")),
    }
}

pub fn check_stray_write_is_refused(config: ClientConfig, topic: &str) -> Result<()> {
    let written = write(&writer(config)?, topic, "stray")?;
    ensure!(written.is_none(), "a stray writer has written {written:?}");
    Ok(())
}

/// A producer that stays at the source of a promotion.
pub struct ForgottenProducer {
    running: Sender<()>,
    thread: JoinHandle<Result<Vec<Record>>>,
}

impl ForgottenProducer {
    /// Returns after the first record, which must be acknowledged. Each value starts with `name`.
    pub fn start(config: ClientConfig, topic: &'static str, name: String) -> Result<Self> {
        let writer = writer(config)?;
        let mut acknowledged = Vec::from_iter(write(&writer, topic, &name)?);
        ensure!(!acknowledged.is_empty(), "the slow producer is refused before the promotion");
        let (running, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            for number in 1.. {
                let is_last = stopped.recv_timeout(SLOW_PAUSE) != Err(RecvTimeoutError::Timeout);
                acknowledged.extend(write(&writer, topic, &format!("{name}-{number}"))?);
                if is_last {
                    break;
                }
            }
            Ok(acknowledged)
        });
        Ok(Self { running, thread })
    }

    /// Sends once more, and returns all acknowledged records. The promoted topic must have each of them.
    pub fn finish(self) -> Result<Vec<Record>> {
        drop(self.running);
        self.thread.join().map_err(|_| anyhow!("the slow producer has panicked"))?
    }
}
