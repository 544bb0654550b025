//! Reads partition offsets and records from one cluster with librdkafka.
//!
//! The reader never joins a consumer group and never commits offsets. Every wait has a timeout.

pub(crate) mod sets;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{Offset, TopicPartitionList};

use super::Side;
use super::extent::LogRange;
use super::record::Record;
use super::settings::ReaderSettings;
use super::token::TokenRenewal;

/// The consumer properties that control how records are read and prefetched.
const CONSUMER: [(&str, &str); 14] = [
    // librdkafka requires a group id, but the reader does not use it.
    ("group.id", "lockstep-verify"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "true"),
    // Deleted offsets must cause an error instead of being skipped.
    ("auto.offset.reset", "error"),
    ("check.crcs", "true"),
    ("isolation.level", "read_committed"),
    // Keep fetches short, because the next partition waits for the previous partition's last fetch.
    ("fetch.wait.max.ms", "10"),
    // These limits allow a few MiB per cluster, and more does not increase throughput. A single larger batch
    // is still read.
    ("queued.max.messages.kbytes", "8192"),
    ("queued.min.messages", "20000"),
    ("fetch.max.bytes", "4194304"),
    // Recheck a full queue sooner than after the default of one second.
    ("fetch.queue.backoff.ms", "10"),
    // Reconnect quickly after a broker restarts.
    ("reconnect.backoff.max.ms", "1000"),
    ("allow.auto.create.topics", "false"),
];

/// The interval between deadline checks.
const POLL: Duration = Duration::from_millis(100);
/// The timeout of one attempt. Several attempts may fit within the deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The interval between checks for an authentication or TLS failure while connecting.
const AUTH_FAILURE_POLL: Duration = Duration::from_millis(500);
/// The time to wait for the consumer to close. A clean close is optional.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);

/// The reason why a read failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerifyReadError {
    /// The cluster did not respond in time or rejected the client, so further requests to it would fail too.
    Unavailable(String),
    /// This topic or partition cannot be read, but others may be readable.
    Unreadable(String),
    /// The log no longer contains the requested offset.
    Deleted,
}

/// A consumer of the source or the destination cluster.
pub struct Reader {
    side: Side,
    consumer: BaseConsumer<LastErrorContext>,
    tokens: Option<TokenRenewal>,
    timeout: Duration,
    /// True once a second request has confirmed the end offset of the assigned partition.
    end_confirmed: Cell<bool>,
}

/// A client context that stores librdkafka's last error, for use in timeout messages. It prints nothing.
#[derive(Default)]
struct LastErrorContext(Mutex<Option<(RDKafkaErrorCode, String)>>);

impl ClientContext for LastErrorContext {
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}

    fn error(&self, error: KafkaError, reason: &str) {
        use RDKafkaErrorCode::{AllBrokersDown, AutoOffsetReset, GroupAuthorizationFailed, PartitionEOF};
        match error.rdkafka_error_code() {
            // These codes are harmless, or less informative than the previous error.
            None | Some(PartitionEOF | AutoOffsetReset | AllBrokersDown | GroupAuthorizationFailed) => {}
            Some(code) => *self.0.lock() = Some((code, reason.to_owned())),
        }
    }
}

impl ConsumerContext for LastErrorContext {}

impl Reader {
    /// Creates the consumer, which starts to connect in the background.
    ///
    /// # Errors
    /// Fails if librdkafka rejects the configuration.
    pub fn open(side: Side, settings: &ReaderSettings, timeout: Duration) -> Result<Self, VerifyReadError> {
        let mut config = ClientConfig::new();
        let all = settings.properties.iter().map(|(key, value)| (*key, value.as_str())).chain(CONSUMER);
        for (key, value) in all {
            config.set(key, value);
        }
        let consumer = config.create_with_context(LastErrorContext::default()).map_err(|error| {
            VerifyReadError::Unavailable(match error {
                // librdkafka's own message would include the value, which may be a secret.
                KafkaError::ClientConfig(_, description, key, _) => format!("{key}: {description}"),
                other => other.to_string(),
            })
        })?;
        let tokens = settings.tokens.clone().map(TokenRenewal::new);
        Ok(Self { side, consumer, tokens, timeout, end_confirmed: Cell::new(false) })
    }

    /// Gives librdkafka a bearer token if it needs one. Every wait for the cluster starts with this call.
    fn renew_token(&self) -> Result<(), VerifyReadError> {
        let Some(tokens) = &self.tokens else { return Ok(()) };
        tokens.renew_if_due(self.consumer.client()).map_err(VerifyReadError::Unavailable)
    }

    /// Returns the Kafka cluster id. Call this before any other request.
    ///
    /// # Errors
    /// Fails on a timeout, or immediately if authentication or the TLS handshake fails.
    pub fn cluster_id(&self) -> Result<String, VerifyReadError> {
        let response = self.retry("its Kafka cluster id", |limit| {
            match self.consumer.client().fetch_cluster_id(limit.min(AUTH_FAILURE_POLL)) {
                Some(id) => Ok(Ok(id)),
                None => self.auth_failure().map_or(Err(None), |reason| Ok(Err(reason))),
            }
        })?;
        response.map_err(VerifyReadError::Unavailable)
    }

    /// Returns the reason for an authentication or TLS failure, which waiting cannot fix.
    fn auth_failure(&self) -> Option<String> {
        use RDKafkaErrorCode::{Authentication, SSL, SaslAuthenticationFailed};
        while self.consumer.poll(POLL).is_some() {}
        match &*self.consumer.context().0.lock() {
            Some((Authentication | SaslAuthenticationFailed | SSL, reason)) => Some(reason.clone()),
            _ => None,
        }
    }

    /// Closes the consumer. The wait is limited, because librdkafka's threads are not guaranteed to exit.
    pub fn close(self) {
        let (closed_sender, closed) = mpsc::channel();
        std::thread::spawn(move || {
            drop(self);
            // The receiver may have timed out already.
            let _ = closed_sender.send(());
        });
        // The process exits next, whether or not the consumer has closed.
        let _ = closed.recv_timeout(CLOSE_LIMIT);
    }

    /// Returns the topic's partitions, or `None` if the topic does not exist.
    ///
    /// # Errors
    /// Fails on a timeout, or if the broker returns an error for the topic.
    pub fn partitions(&self, topic: &str) -> Result<Option<BTreeSet<i32>>, VerifyReadError> {
        let found = self.retry(&format!("topic {topic}"), |limit| {
            self.consumer.fetch_metadata(Some(topic), limit).map_err(Some)
        })?;
        let Some(found) = found.topics().first() else { return Ok(None) };
        match found.error().map(RDKafkaErrorCode::from) {
            None | Some(RDKafkaErrorCode::LeaderNotAvailable) => {}
            Some(RDKafkaErrorCode::UnknownTopic | RDKafkaErrorCode::UnknownTopicOrPartition) => {
                return Ok(None);
            }
            Some(code) => return Err(VerifyReadError::Unreadable(format!("topic {topic}: {code}"))),
        }
        Ok(Some(found.partitions().iter().map(|partition| partition.id()).collect()))
    }

    /// Returns the partition's current start and end offsets.
    ///
    /// # Errors
    /// Fails on a timeout or a non-retriable error.
    pub fn log(&self, topic: &str, partition: i32) -> Result<LogRange, VerifyReadError> {
        let (start_offset, end_offset) = self
            .retry(&format!("the offsets of {topic}-{partition}"), |limit| {
                self.consumer.fetch_watermarks(topic, partition, limit).map_err(Some)
            })?;
        Ok(LogRange { start_offset, end_offset })
    }

    /// Returns the first offset whose record is dated at or after the time, or `None` if all records are older.
    ///
    /// # Errors
    /// Fails on a timeout or a non-retriable error.
    pub fn first_offset_since(
        &self,
        topic: &str,
        partition: i32,
        time_ms: i64,
    ) -> Result<Option<i64>, VerifyReadError> {
        self.retry(&format!("an offset of {topic}-{partition} by time"), |limit| {
            let mut list = TopicPartitionList::new();
            list.add_partition_offset(topic, partition, Offset::Offset(time_ms)).map_err(Some)?;
            let list = self.consumer.offsets_for_times(list, limit).map_err(Some)?;
            let Some(found) = list.find_partition(topic, partition) else { return Err(None) };
            found.error().map_err(Some)?;
            match found.offset() {
                Offset::Offset(offset) => Ok(Some(offset)),
                Offset::End => Ok(None),
                _ => Err(None),
            }
        })
    }

    /// Starts reading a partition at `offset`, and stops reading the previous partition.
    ///
    /// # Errors
    /// Fails if librdkafka rejects the assignment.
    pub fn start(&self, topic: &str, partition: i32, offset: i64) -> Result<(), VerifyReadError> {
        self.end_confirmed.set(false);
        self.assign(topic, partition, offset)
    }

    fn assign(&self, topic: &str, partition: i32, offset: i64) -> Result<(), VerifyReadError> {
        let failed = |error: KafkaError| VerifyReadError::Unreadable(format!("{topic}-{partition}: {error}"));
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, partition, Offset::Offset(offset)).map_err(failed)?;
        self.consumer.assign(&list).map_err(failed)
    }

    /// Stops reading.
    pub fn stop(&self) {
        // An error can be ignored, because the assignment is no longer needed.
        let _ = self.consumer.unassign();
    }

    /// Returns the next record of the assigned partition, or `None` if `position..to` has no more records.
    /// The log must have reached `to` when reading started.
    ///
    /// # Errors
    /// Fails on a timeout or a non-retriable error, or if the offset was deleted.
    pub fn next(
        &self,
        (topic, partition): (&str, i32),
        position: i64,
        to: i64,
    ) -> Result<Option<BorrowedMessage<'_>>, VerifyReadError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.renew_token()?;
            match self.consumer.poll(POLL) {
                Some(Ok(message)) => {
                    let place = (message.topic(), message.partition(), message.offset() >= position);
                    if place != (topic, partition, true) {
                        let found = format!("{}-{} offset {}", place.0, place.1, message.offset());
                        let wanted = format!("{topic}-{partition} offset {position} or later");
                        return Err(VerifyReadError::Unreadable(format!(
                            "expected {wanted}, but received {found}"
                        )));
                    }
                    return Ok(Some(message).filter(|message| message.offset() < to));
                }
                Some(Err(KafkaError::PartitionEOF(_))) => {
                    if self.end_confirmed.get() {
                        return Ok(None);
                    }
                    self.confirm_end((topic, partition), position, to)?;
                }
                Some(Err(error)) => check(&error).map_err(|read_error| {
                    read_error.with_context(format!("{topic}-{partition} offset {position}"))
                })?,
                None => {}
            }
            if Instant::now() >= deadline {
                let what = format!("{topic}-{partition} offset {position}");
                return Err(self.timeout_error(&what));
            }
        }
    }

    /// Confirms an end-of-partition event. A newly elected leader may treat its log as shorter than it is.
    /// Once the leader serves offset requests again, its end offset is reliable, so the reader fetches again
    /// and trusts the next event.
    fn confirm_end(
        &self,
        (topic, partition): (&str, i32),
        position: i64,
        to: i64,
    ) -> Result<(), VerifyReadError> {
        let log = self.log(topic, partition)?;
        if log.end_offset < to {
            let message = format!(
                "{topic}-{partition}: the log end offset was at least {to}, but is now {}",
                log.end_offset
            );
            return Err(VerifyReadError::Unreadable(message));
        }
        self.end_confirmed.set(true);
        self.assign(topic, partition, position)
    }

    /// Repeats `attempt` until it succeeds or the timeout expires. A failed attempt returns librdkafka's
    /// error, if there is one.
    fn retry<T>(
        &self,
        what: &str,
        mut attempt: impl FnMut(Duration) -> Result<T, Option<KafkaError>>,
    ) -> Result<T, VerifyReadError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.renew_token()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            match attempt(remaining.min(ATTEMPT_TIMEOUT).max(RETRY_PAUSE)) {
                Ok(response) => return Ok(response),
                Err(error) => {
                    let done = error.as_ref().map_or(Ok(()), check);
                    done.map_err(|read_error| read_error.with_context(what.to_owned()))?;
                }
            }
            if Instant::now() >= deadline {
                return Err(self.timeout_error(what));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn timeout_error(&self, what: &str) -> VerifyReadError {
        let last_error = self.consumer.context().0.lock();
        let reason =
            last_error.as_ref().map_or(String::new(), |(_, reason)| format!("; last error: {reason}"));
        VerifyReadError::Unavailable(format!(
            "the {} cluster did not respond to a request for {what} within {} s{reason}",
            self.side.cluster(),
            self.timeout.as_secs_f64()
        ))
    }
}

impl VerifyReadError {
    fn with_context(self, what: String) -> Self {
        match self {
            Self::Unreadable(message) => Self::Unreadable(format!("{what}: {message}")),
            other => other,
        }
    }
}

impl fmt::Display for VerifyReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unavailable(message) | Self::Unreadable(message) => message,
            Self::Deleted => "the log no longer contains the requested offset",
        })
    }
}

/// Fails for errors that waiting cannot fix. librdkafka retries the other errors until the deadline passes.
fn check(error: &KafkaError) -> Result<(), VerifyReadError> {
    use RDKafkaErrorCode as Code;
    match error.rdkafka_error_code() {
        Some(Code::AutoOffsetReset | Code::OffsetOutOfRange) => Err(VerifyReadError::Deleted),
        Some(
            code @ (Code::TopicAuthorizationFailed
            | Code::BadMessage
            | Code::BadCompression
            | Code::InvalidMessage
            | Code::NotImplemented
            | Code::UnsupportedFeature
            | Code::MessageSizeTooLarge
            | Code::LogTruncation
            | Code::Fatal),
        ) => Err(VerifyReadError::Unreadable(code.to_string())),
        _ => Ok(()),
    }
}

/// Borrows a message as a `Record`.
///
/// # Errors
/// Fails if a header name is not valid UTF-8.
pub fn record(message: &impl Message) -> Result<Record<'_>, VerifyReadError> {
    let headers = match message.headers() {
        None => Vec::new(),
        Some(headers) => {
            let all = || headers.iter().map(|header| (header.key, header.value)).collect();
            // The rdkafka crate panics on a header name that is not UTF-8, and has no fallible alternative.
            std::panic::catch_unwind(AssertUnwindSafe(all)).map_err(|_| {
                let offset = message.offset();
                VerifyReadError::Unreadable(format!("offset {offset}: a header name is not valid UTF-8"))
            })?
        }
    };
    Ok(Record {
        offset: message.offset(),
        timestamp_ms: message.timestamp().to_millis(),
        key: message.key(),
        value: message.payload(),
        headers,
    })
}
