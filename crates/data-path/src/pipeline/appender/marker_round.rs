//! Runs one *marker round*: a WriteTxnMarkers request for the gaps of many partitions of one broker, and right
//! behind it a ListOffsets request that confirms where the logs end.
//!
//! Markers are never resent. A response has one code for all markers of a partition, so only the log end proves that
//! several were written. It proves that even if the response is lost. The round does not use the transaction
//! coordinator, because a coordinator may write a marker twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::api::transactions::{self, Markers};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error, ErrorCode};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::pipeline::append_queue::GapFillError;

/// The interval at which the log ends are read while the response is overdue. Kafka may never respond if it does not
/// know one of the partitions, and that must not stall the others.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time that the markers of a lost connection get to be replicated, before the log ends are read.
const REPLICATION_WAIT: Duration = Duration::from_millis(100);

/// An idle connection for markers is replaced after this time, because a NAT gateway may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A destination broker, with a separate connection for markers so that they do not wait behind batches.
#[derive(Clone)]
pub struct DestinationBroker {
    client: Client,
    pub(super) id: i32,
    /// The connection for markers, and when it was last used.
    markers: Arc<Mutex<Option<(Connection, Instant)>>>,
}

impl DestinationBroker {
    pub fn new(client: Client, id: i32) -> Self {
        Self { client, id, markers: Arc::default() }
    }

    /// Returns a connection that carries only the rounds. A round begins after the last one's read has its response, so no
    /// marker waits in a socket that this read has muted.
    async fn marker_connection(&self) -> Result<Connection, Error> {
        let mut slot = self.markers.lock().await;
        let usable =
            slot.take().filter(|(open, used_at)| open.closed().is_none() && used_at.elapsed() < IDLE_MAX);
        let connection = match usable {
            Some((connection, _)) => connection,
            None => self.client.dial_broker(self.id).await?,
        };
        *slot = Some((connection.clone(), Instant::now()));
        Ok(connection)
    }
}

/// The part of a round that belongs to one partition.
pub(super) struct PartitionFill {
    pub markers: Markers,
    /// The destination's leader epoch when the run began.
    pub leader_epoch: i32,
    /// The offset at which the log must end. `None` for a fence, before which late markers may arrive.
    pub expected_end: Option<i64>,
    /// False if a clean response is proof enough.
    pub needs_read: bool,
}

pub(super) struct RoundResult {
    /// The outcome of each fill, in the order of the fills.
    pub outcomes: Vec<Result<(), GapFillError>>,
    /// The latency of the WriteTxnMarkers request, if the broker responded.
    pub latency: Option<Duration>,
}

/// The offsets that were read. A partition whose leader or leader epoch has changed has none.
#[derive(Default)]
struct LogEnds {
    ends: BTreeMap<TopicPartition, i64>,
    high_watermarks: BTreeMap<TopicPartition, i64>,
}

pub(super) async fn run(broker: DestinationBroker, fills: Vec<PartitionFill>, gate: Gate) -> RoundResult {
    let unsent = |error| RoundResult { outcomes: vec![Err(error); fills.len()], latency: None };
    let connection = match broker.marker_connection().await {
        Ok(connection) => connection,
        Err(error) => return unsent(GapFillError::Unreachable { reason: error.to_string() }),
    };
    let without_response = |reason: &str, found: &LogEnds| {
        let outcomes = fills.iter().map(|fill| fill.outcome(Err(reason), found)).collect();
        RoundResult { outcomes, latency: None }
    };
    let response = tokio::select! {
        biased;
        response = write_and_read(&connection, &fills, gate) => response,
        found = wait_for_log_ends(&broker, &fills) => {
            // The broker reads no further request from this connection until it has responded.
            *broker.markers.lock().await = None;
            return without_response("the broker has not responded to the markers", &found);
        }
    };
    match response {
        Ok(result) => result,
        Err(Error::NotSent { .. }) => unsent(GapFillError::NotSent),
        Err(error) => {
            tokio::time::sleep(REPLICATION_WAIT).await;
            without_response(&error.to_string(), &read_log_ends(&broker, &fills).await)
        }
    }
}

async fn write_and_read(
    connection: &Connection,
    fills: &[PartitionFill],
    gate: Gate,
) -> Result<RoundResult, Error> {
    let markers = Vec::from_iter(fills.iter().map(|fill| fill.markers.clone()));
    // The governor must not take the mute of the last read for a slow broker.
    let sent_at = connection.muted_until().unwrap_or_else(Instant::now);
    let reply = transactions::start_markers(connection, &markers, Some(gate)).await?;
    let written =
        async { (transactions::marker_codes(connection, &markers, reply).await, sent_at.elapsed()) };
    let read = async {
        let partitions = Vec::from_iter(fills.iter().filter(|fill| fill.needs_read).map(PartitionFill::at));
        if partitions.is_empty() {
            Ok(Vec::new())
        } else {
            offsets::end_offsets(connection, &partitions).await
        }
    };
    let ((codes, latency), ends) = tokio::join!(biased; written, read);
    let codes = codes?;
    let ends = ends.inspect_err(|error| tracing::info!(%error, "cannot read the log ends behind markers"));
    let found = LogEnds { ends: ends.into_iter().flatten().collect(), ..LogEnds::default() };
    let outcomes = fills.iter().zip(codes).map(|(fill, code)| fill.outcome(Ok(code), &found)).collect();
    Ok(RoundResult { outcomes, latency: Some(latency) })
}

/// Returns once the logs show that the broker has executed the request for every partition that it still leads.
async fn wait_for_log_ends(broker: &DestinationBroker, fills: &[PartitionFill]) -> LogEnds {
    loop {
        tokio::time::sleep(OVERDUE_CHECK_INTERVAL).await;
        let found = read_log_ends(broker, fills).await;
        let mut led = fills.iter().filter(|fill| found.ends.contains_key(&fill.markers.partition));
        if !found.ends.is_empty() && led.all(|fill| fill.is_replicated(&found)) {
            return found;
        }
    }
}

/// Reads the log ends on another connection. Only the high watermarks prove a replication that no response has confirmed.
async fn read_log_ends(broker: &DestinationBroker, fills: &[PartitionFill]) -> LogEnds {
    let partitions = Vec::from_iter(fills.iter().map(PartitionFill::at));
    let read = async {
        let connection = broker.client.control(broker.id).await?;
        let mut found = LogEnds::default();
        found.ends.extend(offsets::end_offsets(&connection, &partitions).await?);
        found.high_watermarks.extend(offsets::high_watermarks(&connection, &partitions).await?);
        Ok(found)
    };
    read.await.unwrap_or_else(|error: Error| {
        tracing::info!(broker = broker.id, %error, "cannot read the log ends after writing markers");
        LogEnds::default()
    })
}

impl PartitionFill {
    fn at(&self) -> (TopicPartition, i32) {
        (self.markers.partition.clone(), self.leader_epoch)
    }

    fn is_replicated(&self, found: &LogEnds) -> bool {
        let reached = [&found.ends, &found.high_watermarks]
            .map(|offsets| offsets.get(&self.markers.partition).copied());
        self.expected_end.is_some() && reached == [self.expected_end; 2]
    }

    /// Decides the outcome from the partition's error code, or from the reason why there was no response.
    fn outcome(
        &self,
        response: Result<Option<ErrorCode>, &str>,
        found: &LogEnds,
    ) -> Result<(), GapFillError> {
        match (response, self.expected_end, found.ends.get(&self.markers.partition).copied()) {
            (Ok(Some(code)), ..) => Err(GapFillError::Rejected { code }),
            (_, Some(expected), Some(actual)) if actual > expected => {
                Err(GapFillError::UnexpectedEnd { expected, actual })
            }
            (Ok(None), _, None) if !self.needs_read => Ok(()),
            (Ok(None), Some(expected), actual) if actual != Some(expected) => {
                let reason =
                    format!("the partition leader did not confirm that the log ends at offset {expected}");
                Err(GapFillError::EndUnknown { reason })
            }
            (Err(reason), ..) if !self.is_replicated(found) => {
                Err(GapFillError::Unconfirmed { reason: reason.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(
        expected_end: Option<i64>,
        response: Result<Option<ErrorCode>, &str>,
        offsets: [Option<i64>; 2],
    ) -> Result<(), GapFillError> {
        let partition = TopicPartition { topic: "orders".into(), partition: 3 };
        let [ends, high_watermarks] =
            offsets.map(|offset| offset.map(|at| (partition.clone(), at)).into_iter().collect());
        let fill = PartitionFill {
            markers: Markers { partition, producer: (7, 0), count: 1 },
            leader_epoch: 0,
            expected_end,
            needs_read: true,
        };
        fill.outcome(response, &LogEnds { ends, high_watermarks })
    }

    #[test]
    fn an_acknowledged_fill_counts_only_if_the_log_end_confirms_it() {
        let at = |end| outcome(Some(10), Ok(None), [end, None]);
        assert_eq!(at(Some(10)), Ok(()));
        assert_eq!(at(Some(11)), Err(GapFillError::UnexpectedEnd { expected: 10, actual: 11 }));
        assert!(
            [Some(9), None].into_iter().all(|end| matches!(at(end), Err(GapFillError::EndUnknown { .. })))
        );
        let code = ErrorCode::REQUEST_TIMED_OUT;
        assert_eq!(outcome(Some(10), Ok(Some(code)), [Some(10), None]), Err(GapFillError::Rejected { code }));
    }

    #[test]
    fn without_a_response_only_a_replicated_log_end_proves_a_fill_and_nothing_proves_a_fence() {
        let in_doubt = Err(GapFillError::Unconfirmed { reason: "lost".into() });
        assert_eq!(outcome(Some(10), Err("lost"), [Some(10); 2]), Ok(()));
        assert_eq!(outcome(None, Err("lost"), [Some(10); 2]), in_doubt);
        assert_eq!(outcome(None, Ok(None), [Some(14), None]), Ok(()));
        for offsets in [[Some(10), Some(9)], [Some(9); 2], [None; 2]] {
            assert_eq!(outcome(Some(10), Err("lost"), offsets), in_doubt);
            assert_eq!(outcome(None, Err("lost"), offsets), in_doubt);
        }
    }
}
