//! Fetches source partitions up to a sweep, and stages the records of the mirrors.

use std::collections::BTreeMap;
use std::time::Duration;

use data_path::clusters::log_offsets::OffsetKind;
use data_path::clusters::partition_leaders::CONCURRENT_REQUESTS_MAX;
use data_path::staging::chunk::{Chunk, FETCH_BYTES};
use data_path::staging::leaders::{Ends, refusal};
use data_path::support::concurrency::try_join_ordered;
use kafka::ErrorCode;
use kafka::api::fetch::{self, FetchLimits, FetchedPartition, Isolation, TopicPartition};
use settings::link_keys::STAGING_MAX_BYTES;
use tokio::time::{Instant, sleep};

use super::Term;
use crate::cuts::plan::describe_open;
use crate::cuts::scan::Scan;

/// The parallel fetches from one broker, for partitions that are at least `BACKLOG_OFFSETS` behind.
const BACKLOG_FETCHES: usize = 4;
const BACKLOG_OFFSETS: i64 = 1_000;
/// Staging takes its credit like one more destination broker.
const CREDIT_ID: i32 = -1;
const FETCH_WAIT_MS: i32 = 500;
/// A round passes open transactions after one idle fetch. Those of Kafka Streams end sooner, so that its purges meet
/// no part with an unknown outcome.
const TRANSACTION_WAIT: Duration = Duration::from_millis(400);
const PAUSE: Duration = Duration::from_millis(100);
/// The cut is given up if the staging topics are full and have not shrunk for this long.
const FULL_MAX: Duration = Duration::from_secs(10);

impl Term<'_> {
    /// Reads partitions that are either all internal or all mirrored.
    pub(super) async fn read(&self, scan: &Scan<'_>, ends: Ends) -> Result<(), String> {
        let (mut groups, mut backlogs) = (BTreeMap::<_, Ends>::new(), BTreeMap::<i32, usize>::new());
        for (at, end) in ends {
            let (broker, position) = (self.source.leader(&at), self.planner.lock().position(&at));
            let group = match end - position {
                ..0 => {
                    return Err(format!(
                        "{}[{}] at the source ends before offset {position}, which was read",
                        at.topic, at.partition
                    ));
                }
                0 => continue,
                1..BACKLOG_OFFSETS => 0,
                _ => *backlogs.entry(broker).and_modify(|count| *count += 1).or_default() % BACKLOG_FETCHES,
            };
            groups.entry((broker, group)).or_default().insert(at, end);
        }
        let reads =
            groups.into_iter().map(|((broker, _), ends)| self.read_from(broker, scan, ends)).collect();
        try_join_ordered(CONCURRENT_REQUESTS_MAX, reads).await.map(drop)
    }

    async fn read_from(&self, broker: i32, scan: &Scan<'_>, mut ends: Ends) -> Result<(), String> {
        let (pipeline, describe) = (&self.context.pipeline, |error| self.source.describe(&error));
        let idle =
            self.connections.lock().entry(broker).or_default().pop().filter(|idle| idle.closed().is_none());
        let connection = match idle {
            Some(connection) => connection,
            None => pipeline.clusters().source().dial_broker(broker).await.map_err(describe)?,
        };
        let is_staged = ends.keys().any(|at| self.held.contains_key(at));
        let credit = pipeline.broker_credit(CREDIT_ID);
        let _registration = credit.register_fetcher();
        // The open transaction of an unrelated group must not hold back `__consumer_offsets`.
        let mut reads_committed = is_staged;
        let started = Instant::now();
        while !ends.is_empty() {
            if is_staged {
                self.wait_for_room().await?;
            }
            credit.trim_frames();
            // The credit covers the response and its copy for the staging topics.
            let bytes = credit.response_bytes_max(pipeline.clusters().fetch_settings().response_bytes_max);
            let _reserved = credit.reserve(bytes).await;
            let limits = FetchLimits {
                wait_max_ms: FETCH_WAIT_MS,
                min_bytes: 1,
                isolation: if reads_committed {
                    Isolation::ReadCommitted
                } else {
                    Isolation::ReadUncommitted
                },
                response_bytes_max: (bytes / 2) as i32,
                partition_bytes_max: FETCH_BYTES as i32,
            };
            let wanted = ends
                .keys()
                .map(|at| (at.clone(), self.source.position(at, self.planner.lock().position(at))))
                .collect();
            let response = fetch::fetch_many(&connection, &wanted, limits).await.map_err(describe)?;
            let has_advanced = self.take_response(scan, &response, &ends).await?;
            ends.retain(|at, end| self.planner.lock().position(at) < *end);
            let is_blocked = |fetched: &&FetchedPartition| {
                reads_committed
                    && fetched.error.is_none()
                    && fetched.last_stable_offset <= self.planner.lock().position(&fetched.partition)
            };
            let (blocked, others): (Vec<_>, Vec<_>) =
                response.iter().filter(|fetched| ends.contains_key(&fetched.partition)).partition(is_blocked);
            if blocked.len() < ends.len() {
                if !has_advanced {
                    self.context.progress.lock().wait = Some(self.describe_wait(others.first().copied()));
                    sleep(PAUSE).await;
                }
            } else if started.elapsed() >= TRANSACTION_WAIT && self.may_read_uncommitted() {
                reads_committed = false;
                ends.iter().for_each(|(at, end)| self.planner.lock().on_uncommitted_read(at, *end));
            } else if let Some(first) = blocked.first()
                && !has_advanced
            {
                self.context
                    .progress
                    .lock()
                    .wait_for_transaction(describe_open(&first.partition, first.last_stable_offset));
                sleep(PAUSE).await;
            }
        }
        self.connections.lock().entry(broker).or_default().push(connection);
        Ok(())
    }

    /// Returns true if any partition has advanced.
    async fn take_response(
        &self,
        scan: &Scan<'_>,
        response: &[FetchedPartition],
        ends: &Ends,
    ) -> Result<bool, String> {
        let (mut chunks, mut has_advanced) = (BTreeMap::new(), false);
        for fetched in response {
            let Some((at, &end)) = ends.get_key_value(&fetched.partition) else { continue };
            let chunk = match fetched.error {
                None => scan.partition(&mut self.planner.lock(), fetched, end)?,
                Some(ErrorCode::OFFSET_OUT_OF_RANGE) => Some(self.skip_purged(at, end).await?),
                Some(code) => return Err(refusal("source", &at.topic, code, "READ")),
            };
            has_advanced |= chunk.is_some();
            chunks.extend(self.held.get(at).map(|held| held.staging.clone()).zip(chunk));
        }
        self.planner.lock().check_size()?;
        self.writer.append(&chunks).await?;
        Ok(has_advanced)
    }

    async fn skip_purged(&self, at: &TopicPartition, end: i64) -> Result<Chunk, String> {
        let log_start = self.source.list(OffsetKind::LogStart, |listed| listed == at).await?[at];
        let mut planner = self.planner.lock();
        let offsets = planner.position(at)..log_start.min(end);
        if offsets.is_empty() {
            return Err(refusal("source", &at.topic, ErrorCode::OFFSET_OUT_OF_RANGE, "READ"));
        }
        planner.on_removal(at)?;
        planner.advance(at, offsets.end);
        Ok(Chunk { offsets, is_purged: true, ..Chunk::default() })
    }

    fn describe_wait(&self, fetched: Option<&FetchedPartition>) -> String {
        let Some(fetched) = fetched else { return "a quota of the source throttles the fetches".into() };
        let (TopicPartition { topic, partition }, position) =
            (&fetched.partition, self.planner.lock().position(&fetched.partition));
        format!("the source returns no valid batch at offset {position} of {topic}[{partition}]")
    }

    /// No trim passes an open transaction, so one that hangs may fill only half of the staging topics.
    fn may_read_uncommitted(&self) -> bool {
        self.writer.staged_bytes() < STAGING_MAX_BYTES.number(&self.context.link().configs) / 2
    }

    /// Waits while the mirrors drain full staging topics. If they cannot, all mirrors go back to reading the source.
    async fn wait_for_room(&self) -> Result<(), String> {
        let (mut least, mut since) = (i64::MAX, Instant::now());
        loop {
            let (link, staged) = (self.context.link(), self.writer.staged_bytes());
            let bytes_max = STAGING_MAX_BYTES.number(&link.configs);
            if staged < bytes_max {
                return Ok(());
            }
            let reason = format!("the backlog has exceeded {STAGING_MAX_BYTES}={bytes_max}");
            if staged < least {
                (least, since) = (staged, Instant::now());
            } else if since.elapsed() >= FULL_MAX && !self.writer.is_trimming() {
                // If the source is gone by now, the last cut is worth keeping.
                self.source.sweep(|_| true).await?;
                let topics = link.held_mirrors().map(|mirror| mirror.name.clone()).collect();
                return Err(self.context.release(self.number, topics, reason).await);
            }
            self.context.progress.lock().wait = Some(reason);
            sleep(PAUSE).await;
        }
    }
}
