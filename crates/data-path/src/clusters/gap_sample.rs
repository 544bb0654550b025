//! Estimates the gaps of a source topic from a bounded sample of its logs.
//!
//! The old part of a compacted log has many gaps and the new part has none. Each sampled log is therefore divided
//! into equal sections, and one fetch from the start of a section stands for that section.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::try_join_all;
use kafka::api::fetch::{self, FetchPosition};
use kafka::record::split::{Piece, split};
use kafka::{Client, Error, ErrorCode, TopicMetadata};
use tokio::time::{Instant, sleep, timeout_at};

use crate::clusters::log::topic_partition;
use crate::clusters::partition_leaders;
use crate::config::fill_rates::{GapCounts, GapEstimate};
use crate::support::concurrency::join_unordered;

/// The sample covers the longest partitions, because they decide how long a copy takes.
pub const PARTITIONS_MAX: usize = 4;
/// With this many sections, the uncompacted end of a log is located to within an eighth of it.
const SECTIONS: i64 = 8;
/// The whole sample is 1 MiB, unless single batches are larger than this.
const FETCH_BYTES: i32 = 32 * 1024;
/// An estimate that is only advice must not use up the time limit of the request.
const TIME_LIMIT: Duration = Duration::from_secs(3);
/// The waits before a complete sample reads a section again. Together, they outlast a planned change of the leader.
const RETRY_WAITS: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_millis(800), Duration::from_secs(2)];

/// The estimated gaps of a section, and its length.
type SectionGaps = (GapCounts, f64);

/// Estimates the gaps in these offsets of a topic's partitions. Returns `None` if there are no offsets, or if no section
/// could be read in time.
pub async fn estimate(
    source: &Client,
    destination: &Client,
    name: &str,
    logs: Vec<Range<i64>>,
) -> Option<GapEstimate> {
    let deadline = Instant::now() + TIME_LIMIT;
    let logs = longest_first(logs);
    if logs.is_empty() {
        return None;
    }
    let topic = timeout_at(deadline, partition_leaders::topic(source, name)).await.ok()?.ok()?;
    let brokers = timeout_at(deadline, destination.metadata(Some(&[]))).await.ok()?.ok()?.brokers.len();
    let density = gaps_per_offset(source, name, &topic, &logs, deadline).await?;
    Some(of_logs(&logs, density, brokers))
}

/// Works like [`estimate`], but waits for every section, so the caller must limit the time. Returns `None` if a consumer
/// could read none of the offsets.
///
/// # Errors
/// Returns the error of a section that could not be read in several attempts.
pub async fn complete_estimate(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    logs: Vec<Range<i64>>,
    destination_brokers: usize,
) -> Result<Option<GapEstimate>, Error> {
    let logs = longest_first(logs);
    let mut reads = Vec::new();
    for (partition, section) in sampled_sections(&logs) {
        reads.push(read_with_retries(source, name, topic, partition, section));
    }
    let samples = try_join_all(reads).await?;
    let density = mean_density(samples.into_iter().flatten());
    Ok(density.map(|density| of_logs(&logs, density, destination_brokers)))
}

/// Estimates the gaps in one partition's `offsets`, which must not be empty.
pub async fn of_partition(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    partition: u32,
    offsets: Range<i64>,
) -> Option<GapCounts> {
    let length = (offsets.end - offsets.start) as f64;
    Some(
        gaps_per_offset(source, name, topic, &[(partition, offsets)], Instant::now() + TIME_LIMIT)
            .await?
            .times(length),
    )
}

async fn gaps_per_offset(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    logs: &[(u32, Range<i64>)],
    deadline: Instant,
) -> Option<GapCounts> {
    let mut reads = Vec::new();
    for (partition, section) in sampled_sections(logs) {
        reads.push(timeout_at(deadline, read(source, name, topic, partition, section)));
    }
    let results = join_unordered(SECTIONS as usize, reads).await;
    mean_density(results.into_iter().filter_map(|result| result.ok()?.ok()?))
}

/// Returns the logs that have offsets, each with its partition.
fn longest_first(logs: Vec<Range<i64>>) -> Vec<(u32, Range<i64>)> {
    let mut logs: Vec<(u32, Range<i64>)> = (0..).zip(logs).filter(|(_, log)| !log.is_empty()).collect();
    logs.sort_by_key(|(_, log)| Reverse(log.end - log.start));
    logs
}

fn sampled_sections(logs: &[(u32, Range<i64>)]) -> impl Iterator<Item = (u32, Range<i64>)> {
    let sampled = logs.iter().take(PARTITIONS_MAX);
    sampled.flat_map(|(partition, log)| sections(log.clone()).map(|section| (*partition, section)))
}

fn of_logs(logs: &[(u32, Range<i64>)], density: GapCounts, brokers: usize) -> GapEstimate {
    GapEstimate::new(logs.iter().map(|(_, log)| density.times((log.end - log.start) as f64)), brokers)
}

fn mean_density(samples: impl Iterator<Item = SectionGaps>) -> Option<GapCounts> {
    let (counts, offsets) = samples.reduce(|all, one| (all.0.plus(one.0), all.1 + one.1))?;
    Some(counts.times(1.0 / offsets))
}

fn sections(log: Range<i64>) -> impl Iterator<Item = Range<i64>> {
    let length = (log.end - log.start - 1) / SECTIONS + 1;
    log.clone().step_by(length as usize).map(move |start| start..start.saturating_add(length).min(log.end))
}

async fn read_with_retries(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    partition: u32,
    section: Range<i64>,
) -> Result<Option<SectionGaps>, Error> {
    let mut result = read(source, name, topic, partition, section.clone()).await;
    for wait in RETRY_WAITS {
        let may_pass = result.as_ref().is_err_and(|error| error.code().is_none_or(ErrorCode::is_retriable));
        if !may_pass {
            break;
        }
        sleep(wait).await;
        result = match partition_leaders::topic(source, name).await {
            Ok(current) => read(source, name, &current, partition, section.clone()).await,
            Err(error) => Err(error),
        };
    }
    result
}

/// Returns `None` if the section's start has expired, or if an open transaction hides it.
async fn read(
    source: &Client,
    name: &str,
    topic: &TopicMetadata,
    partition: u32,
    section: Range<i64>,
) -> Result<Option<SectionGaps>, Error> {
    let at = topic_partition(&name.into(), partition);
    let what = format!("the search for gaps at offset {} of {name}[{partition}]", section.start);
    let Some(leader) = topic.partitions.get(&at.partition).and_then(|partition| partition.leader) else {
        return Err(Error::Broker { what, code: ErrorCode::LEADER_NOT_AVAILABLE });
    };
    let connection = source.control(leader).await?;
    let position =
        FetchPosition { topic_id: topic.topic_id, offset: section.start, leader_epoch: -1, bytes_max: None };
    let fetched = fetch::fetch_committed_once(&connection, &at, position, FETCH_BYTES).await?;
    match fetched.error {
        Some(ErrorCode::OFFSET_OUT_OF_RANGE) => return Ok(None),
        Some(code) => return Err(Error::Broker { what, code }),
        None => {}
    }
    if fetched.records.is_empty() && section.start < fetched.last_stable_offset {
        // A read from tiered storage can expire without an error.
        let reason = format!("{what} returned no records");
        return Err(Error::Protocol { address: connection.address().to_owned(), reason });
    }
    let pieces = split(&fetched.records, section.start, fetched.aborted).pieces;
    let runs = pieces.iter().map(|piece| (matches!(piece, Piece::Batch(..)), piece.next_offset()));
    Ok(extrapolate(&section, runs).map(|counts| (counts, (section.end - section.start) as f64)))
}

/// Estimates a section's gaps from its first runs of offsets. Each run says whether it has records, and where it ends.
fn extrapolate(section: &Range<i64>, runs: impl Iterator<Item = (bool, i64)>) -> Option<GapCounts> {
    let mut counts = GapCounts::default();
    let mut gap_start = section.start;
    let mut position = section.start;
    for (has_records, end) in runs {
        let end = end.min(section.end);
        if has_records {
            counts = counts.plus(GapCounts::of_gap(position - gap_start));
            gap_start = end;
        }
        position = end;
    }
    counts = counts.plus(GapCounts::of_gap(position - gap_start));
    let seen = position - section.start;
    (seen > 0).then(|| counts.times((section.end - section.start) as f64 / seen as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_sections_cover_the_log_once() {
        for log in [5..6, 0..8, 3..12, 7..1_000] {
            assert!(sections(log.clone()).count() <= SECTIONS as usize);
            assert!(sections(log.clone()).flatten().eq(log));
        }
    }

    #[test]
    fn the_start_of_a_section_stands_for_all_of_it() {
        let runs = [(false, 1), (true, 4), (false, 5), (false, 7), (true, 10)];
        let of = |section| extrapolate(&section, runs.into_iter());
        assert_eq!(of(0..100), Some(GapCounts { gaps: 20.0, offsets: 40.0, rounds: 30.0 }));
        assert_eq!(of(0..5), Some(GapCounts { gaps: 2.0, offsets: 2.0, rounds: 2.0 }));
        assert_eq!(extrapolate(&(0..5), std::iter::empty()), None);
    }
}
