//! Appends the chunks of one term to the staging topics, and trims those that the mirrors have. It never retries a
//! write, because the next term stages the same offsets again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::api::produce::{self, PartitionBatch};
use kafka::record::batch::RawBatch;
use kafka::{Client, Connection, ErrorCode};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::chunk::{Chunk, FRAGMENT_BYTES};
use crate::clusters::log_offsets::OffsetKind;
use crate::clusters::partition_leaders::CONCURRENT_REQUESTS_MAX;
use crate::pipeline::Pipeline;
use crate::staging::leaders::{Ends, Leaders, refusal};
use crate::staging::topics::can_trim;
use crate::support::concurrency::try_join_ordered;
use crate::throttle::governor::Load;
use crate::throttle::pacer::Pacer;

const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);
/// A chunk counts as at least this large, so that the limit of the staged bytes also bounds the memory of the marks.
const CHUNK_BYTES_MIN: usize = 1024;
/// Every replica of a trimmed partition rewrites a file, so a trim takes only the largest partitions of each broker.
const TRIMS_PER_BROKER_MAX: usize = 20;
/// A trim takes all partitions once the staged bytes reach their limit divided by this number.
const TRIM_ALL_DIVISOR: i64 = 16;

/// No record below `staging_offset` is needed once the mirror has passed `source_offset`.
struct Mark {
    source_offset: i64,
    staging_offset: i64,
    /// The bytes since the previous mark.
    bytes: i64,
}

/// One staging partition.
struct StagedLog {
    start: i64,
    end: i64,
    marks: VecDeque<Mark>,
    /// The sum over all marks.
    bytes: i64,
}

impl StagedLog {
    fn mark_end(&mut self, source_offset: i64, bytes: i64) {
        self.marks.push_back(Mark { source_offset, staging_offset: self.end, bytes });
        self.bytes += bytes;
    }

    fn due_start(&self, mirrored: i64) -> Option<i64> {
        let passed = self.marks.iter().take_while(|mark| mark.source_offset < mirrored).last()?;
        (passed.staging_offset > self.start).then_some(passed.staging_offset)
    }

    fn raise_start(&mut self, start: i64) {
        self.start = start;
        let trimmed = self.marks.partition_point(|mark| mark.staging_offset <= start);
        self.bytes -= self.marks.drain(..trimmed).map(|mark| mark.bytes).sum::<i64>();
    }
}

pub struct Writer {
    term: u64,
    pipeline: Arc<Pipeline>,
    /// Its connections serve the trims, which wait for all replicas.
    leaders: Leaders,
    producer: Client,
    logs: Mutex<BTreeMap<TopicPartition, StagedLog>>,
    pacers: BTreeMap<i32, Mutex<Pacer>>,
    can_trim: bool,
    is_trimming: AtomicBool,
}

impl Writer {
    /// `positions` has the first source offset that the term stages in each staging partition, and `sealed_ends` the
    /// staging offset at which the last cut ends.
    pub async fn open(
        term: u64,
        pipeline: Arc<Pipeline>,
        leaders: Leaders,
        producer: Client,
        positions: Ends,
        sealed_ends: Ends,
    ) -> Result<Self, String> {
        let is_staged = |at: &TopicPartition| positions.contains_key(at);
        let can_trim = can_trim(pipeline.clusters().destination()).await?;
        // Records that only wait for their retention do not count against the limit.
        let starts =
            if can_trim { leaders.list(OffsetKind::LogStart, is_staged).await? } else { sealed_ends };
        let ends = leaders.sweep(is_staged).await?;
        let mut logs = BTreeMap::new();
        let mut pacers = BTreeMap::new();
        for (at, position) in positions {
            let broker = leaders.leader(&at);
            let start = starts[&at];
            let end = ends[&at];
            pacers
                .entry(broker)
                .or_insert_with(|| Mutex::new(Pacer::for_staging(pipeline.pace().clone(), broker)));
            let mut log = StagedLog { start, end, marks: VecDeque::new(), bytes: 0 };
            log.mark_end(position, (end - start) * FRAGMENT_BYTES as i64);
            logs.insert(at, log);
        }
        Ok(Self {
            term,
            pipeline,
            leaders,
            producer,
            logs: Mutex::new(logs),
            pacers,
            can_trim,
            is_trimming: AtomicBool::new(false),
        })
    }

    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    pub fn end(&self, at: &TopicPartition) -> i64 {
        self.logs.lock()[at].end
    }

    /// Returns the bytes that are not trimmed. For those of earlier terms, it counts an upper bound.
    pub fn staged_bytes(&self) -> i64 {
        self.logs.lock().values().map(|log| log.bytes).sum()
    }

    /// Appends one chunk to each of these staging partitions.
    pub async fn append(&self, chunks: &BTreeMap<TopicPartition, Chunk>) -> Result<(), String> {
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        let mut sizes = Vec::new();
        for (at, chunk) in chunks {
            let batches = chunk.to_batches(self.term, self.pipeline.clusters().now_ms());
            sizes.push(batches.iter().map(RawBatch::size_bytes).sum::<usize>().max(CHUNK_BYTES_MIN));
            by_leader.entry(self.leaders.leader(at)).or_default().push((at.clone(), batches.into()));
        }
        let writes = by_leader.into_iter().map(|(broker, queues)| self.append_at(broker, queues)).collect();
        try_join_ordered(CONCURRENT_REQUESTS_MAX, writes).await?;
        for ((at, chunk), bytes) in chunks.iter().zip(sizes) {
            self.logs
                .lock()
                .entry(at.clone())
                .and_modify(|log| log.mark_end(chunk.offsets.end, bytes as i64));
        }
        Ok(())
    }

    async fn append_at(
        &self,
        broker: i32,
        mut queues: Vec<(TopicPartition, VecDeque<RawBatch>)>,
    ) -> Result<(), String> {
        let pacer = &self.pacers[&broker];
        while !queues.is_empty() {
            let wait = pacer.lock().wait_until(Instant::now(), 0);
            if let Some(until) = wait {
                sleep_until(until).await;
                continue;
            }
            let bytes_max =
                pacer.lock().request_bytes_max().min(self.pipeline.clusters().limits().request_bytes_max / 2);
            let mut parts = Vec::new();
            let mut bytes = 0;
            queues.retain_mut(|(at, batches)| {
                if bytes == 0 || batches.front().is_some_and(|batch| bytes + batch.size_bytes() <= bytes_max)
                {
                    parts.extend(batches.pop_front().map(|batch| {
                        bytes += batch.size_bytes();
                        PartitionBatch {
                            topic: at.topic.clone(),
                            partition: at.partition,
                            batch: batch.rewrite_header(-1, -1, -1),
                        }
                    }));
                }
                !batches.is_empty()
            });
            let connection =
                self.producer.control(broker).await.map_err(|error| self.leaders.describe(&error))?;
            let load = Load::new(bytes, parts.len(), bytes_max);
            pacer.lock().on_request_sent(load, connection.round_trip());
            let sent_at = Instant::now();
            let throttle = self.produce(&connection, &parts).await?;
            pacer.lock().on_response(Instant::now(), load, sent_at.elapsed(), throttle);
        }
        Ok(())
    }

    /// Returns the broker's throttle time.
    async fn produce(&self, connection: &Connection, parts: &[PartitionBatch]) -> Result<Duration, String> {
        let exchange = async {
            let body = produce::start(connection, parts, PRODUCE_TIMEOUT, None).await?.wait().await?;
            produce::decode_response(connection, body)
        };
        let (responses, throttle) = exchange.await.map_err(|error| self.leaders.describe(&error))?;
        let results: BTreeMap<_, _> =
            responses.iter().map(|found| ((&*found.topic, found.partition), &found.base_offset)).collect();
        for PartitionBatch { topic, partition, batch } in parts {
            let mut logs = self.logs.lock();
            let log = logs.get_mut(&TopicPartition { topic: topic.clone(), partition: *partition });
            match (results.get(&(&**topic, *partition)), log) {
                (Some(Ok(base)), Some(log)) if *base >= log.end => {
                    log.end = base + i64::from(batch.source.record_count)
                }
                (Some(Err((code, _))), _) => return Err(refusal("destination", topic, *code, "WRITE")),
                _ => {
                    return Err(format!("the destination did not append to the end of {topic}[{partition}]"));
                }
            }
        }
        Ok(throttle)
    }

    /// Deletes what lies below these source offsets. The term must have sealed them, and the mirrors must have them.
    pub async fn trim(&self, mirrored: Ends, staged_bytes_max: i64) -> Result<(), String> {
        let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i64)>> = BTreeMap::new();
        for (at, mirrored) in mirrored {
            if let Some(start) = self.logs.lock()[&at].due_start(mirrored) {
                by_leader.entry(self.leaders.leader(&at)).or_default().push((at, start));
            }
        }
        if self.staged_bytes() < staged_bytes_max / TRIM_ALL_DIVISOR {
            for starts in by_leader.values_mut() {
                starts.sort_by_cached_key(|(at, _)| Reverse(self.logs.lock()[at].bytes));
                starts.truncate(TRIMS_PER_BROKER_MAX);
            }
        }
        self.is_trimming.store(true, Ordering::Relaxed);
        let trims = by_leader.into_values().map(|starts| self.trim_at_leader(starts)).collect();
        let trimmed = try_join_ordered(CONCURRENT_REQUESTS_MAX, trims).await;
        self.is_trimming.store(false, Ordering::Relaxed);
        trimmed.map(drop)
    }

    /// Returns true while a trim waits for its response.
    pub fn is_trimming(&self) -> bool {
        self.is_trimming.load(Ordering::Relaxed)
    }

    /// Only a refusal is an error. The next trim repeats a request that got no response.
    async fn trim_at_leader(&self, starts: Vec<(TopicPartition, i64)>) -> Result<(), String> {
        if !self.can_trim {
            for (at, start) in starts {
                self.logs.lock().entry(at).and_modify(|log| log.raise_start(start));
            }
            return Ok(());
        }
        let connection = self.leaders.connect(&starts[0].0).await?;
        let results = match offsets::delete_records_of(&connection, &starts, None).await {
            Ok(results) => results,
            Err(error) => {
                tracing::info!("a trim of the staging topics will be repeated: {error}");
                return Ok(());
            }
        };
        for ((at, start), result) in starts.into_iter().zip(results) {
            // After a timeout, the leader has the new log start, and a slow follower takes it with its next fetch.
            if let Err(error) = result
                && error.code() != Some(ErrorCode::REQUEST_TIMED_OUT)
            {
                return Err(self.leaders.describe(&error));
            }
            self.logs.lock().entry(at).and_modify(|log| log.raise_start(start));
        }
        Ok(())
    }
}
