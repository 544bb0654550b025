//! Reads the last batches of a stopping topic, and decides when the stop goes on without them.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::stop::StopKind;
use data_path::clusters::log::tail_check;
use kafka::api::fetch::{FetchPosition, Isolation, TopicPartition};
use kafka::api::shared_fetch;
use kafka::record::batch::{self, BatchHeader, RawBatch};
use kafka::{Client, Connection, Error, TopicMetadata};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::FenceRetryState;
use super::ends::EndedPartition;
use super::marker_run::MarkerRun;

/// A broker may take 5 s for a batch in remote storage.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// A broker's restart or a change of leader fails one attempt, and rarely two.
const ATTEMPTS_MIN: u32 = 3;
/// The time for which a stop repeats the reads. A promotion is planned, but cannot be cancelled any more.
const FAILOVER_PATIENCE: Duration = Duration::from_secs(5);
const PROMOTION_PATIENCE: Duration = Duration::from_secs(60);

/// The partition leaders that have failed a read in one attempt. They are not asked for their other partitions.
pub(super) type FailedLeaders = Mutex<BTreeMap<i32, Error>>;

/// The walk from the end of one partition towards its start.
pub(super) struct BackwardWalk<'a> {
    failed_leaders: &'a FailedLeaders,
    client: &'a Client,
    leader: i32,
    at: &'a TopicPartition,
    topic_id: Uuid,
    lowest_offset: i64,
    run: MarkerRun,
}

impl<'a> BackwardWalk<'a> {
    pub fn new(
        failed_leaders: &'a FailedLeaders,
        client: &'a Client,
        leader: i32,
        at: &'a TopicPartition,
        topic: &TopicMetadata,
        lowest_offset: i64,
    ) -> Self {
        Self {
            failed_leaders,
            client,
            leader,
            at,
            topic_id: topic.topic_id,
            lowest_offset,
            run: MarkerRun::default(),
        }
    }

    /// Returns the header of the batch that contains `offset`. Each call must name a lower offset than the one before.
    pub async fn step_to(&mut self, offset: i64) -> Result<Option<BatchHeader>, Error> {
        if offset < self.lowest_offset {
            return Ok(None);
        }
        let mut found = self.run.take(offset);
        while found.is_none()
            && let Some(start) = self.run.next_start(offset, self.lowest_offset)
        {
            let fetched = self.read_from(start).await?;
            self.run.record(start, offset, fetched);
            found = self.run.take(offset);
        }
        if found.is_none() {
            found = self.read_at(offset).await?.map(|batch| batch.header);
        }
        Ok(found.inspect(|header| self.run.pass(header)))
    }

    /// Returns the batch that contains `offset`. Small batches share their requests.
    async fn read_at(&self, offset: i64) -> Result<Option<RawBatch>, Error> {
        let connection = self.connect().await?;
        let shared = shared_fetch::batch_at(&connection, self.at, self.topic_id, offset);
        let shared = connection.unless_silent("Fetch", SILENCE_MAX, Box::pin(shared)).await;
        if let Some(batch) = shared.inspect_err(|error| self.note_failure(error))? {
            return Ok(Some(batch));
        }
        let _permit = self.client.request_permit(self.leader).await;
        let alone = tail_check::read_at(&connection, self.at, self.topic_id, offset);
        let alone = connection.unless_silent("Fetch", SILENCE_MAX, Box::pin(alone)).await;
        alone.inspect_err(|error| self.note_failure(error))
    }

    /// Returns the headers of the batches from `offset` on that fit into a shared request, which can be none.
    async fn read_from(&self, offset: i64) -> Result<Vec<BatchHeader>, Error> {
        let connection = self.connect().await?;
        let position = FetchPosition { topic_id: self.topic_id, offset, leader_epoch: -1, bytes_max: None };
        let shared = shared_fetch::read(&connection, self.at, position, Isolation::ReadUncommitted);
        let shared = connection.unless_silent("Fetch", SILENCE_MAX, Box::pin(shared)).await;
        let fetched = shared.inspect_err(|error| self.note_failure(error))?;
        let batches = fetched.iter().flat_map(|fetched| batch::all(&fetched.records));
        Ok(batches.map(|batch| batch.header).collect())
    }

    async fn connect(&self) -> Result<Connection, Error> {
        if let Some(error) = self.failed_leaders.lock().get(&self.leader) {
            return Err(error.clone());
        }
        Box::pin(self.client.record_connection(self.leader)).await
    }

    fn note_failure(&self, error: &Error) {
        // An error code concerns only one partition.
        if error.code().is_none() {
            self.failed_leaders.lock().insert(self.leader, error.clone());
        }
    }
}

/// The attempts in which everything but the reads has succeeded. The topic's fence is complete and replicated.
pub(super) struct FailedReads {
    since: Instant,
    attempts: u32,
    pub fence_remarks: Vec<String>,
}

impl FailedReads {
    fn new(since: Instant, fence_remarks: Vec<String>) -> Self {
        Self { since, attempts: 0, fence_remarks }
    }

    /// Counts an attempt, and returns true if the stop should make another one.
    fn should_retry(&mut self, kind: StopKind, now: Instant) -> bool {
        self.attempts += 1;
        let patience = match kind {
            StopKind::FailOver => FAILOVER_PATIENCE,
            StopKind::Promote => PROMOTION_PATIENCE,
        };
        self.attempts < ATTEMPTS_MIN || now < self.since + patience
    }
}

impl FenceRetryState {
    /// Returns the stop's remark about the partitions that could not be read, if there are any.
    ///
    /// # Errors
    /// Returns what the stop waits for, while it should try the reads again.
    pub(super) fn accept_unread(
        &mut self,
        mirror: &MirrorTopic,
        found: &[EndedPartition],
        fence_remarks: &[String],
    ) -> Result<Option<String>, String> {
        let mut errors =
            found.iter().enumerate().filter_map(|(index, ended)| Some((index, ended.read_error.as_ref()?)));
        let Some((first, error)) = errors.next() else { return Ok(None) };
        let partitions = match errors.count() {
            0 => format!("partition {first}"),
            more => format!("partition {first} and of {more} more"),
        };
        let now = Instant::now();
        let failed = self.failed_reads.get_or_insert_with(|| FailedReads::new(now, fence_remarks.to_vec()));
        if failed.should_retry(mirror.stop.as_ref().map_or(StopKind::FailOver, |stop| stop.kind), now) {
            return Err(format!("the destination to serve a Fetch of {partitions}: {error}"));
        }
        Ok(Some(format!(
            "the destination served no Fetch of {partitions} ({error}), so the last records were not compared with \
             the source, and the end offsets may include another producer's records or an earlier fence"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_gives_up_only_after_both_its_attempts_and_its_time() {
        let retries = |kind, seconds: [u64; 4]| {
            let since = Instant::now();
            let mut failed = FailedReads::new(since, Vec::new());
            seconds.map(|second| failed.should_retry(kind, since + Duration::from_secs(second)))
        };
        assert_eq!(retries(StopKind::FailOver, [0, 1, 4, 5]), [true, true, true, false]);
        assert_eq!(retries(StopKind::FailOver, [0, 90, 91, 92]), [true, true, false, false]);
        assert_eq!(retries(StopKind::Promote, [0, 5, 59, 60]), [true, true, true, false]);
    }
}
