//! Appends exported records to their partition, once (ADR 37). `replay-rules` decides.
//!
//! - `append` repeats comparing and appending until the partition has the records of one request.
//! - `partition` reads and writes the partition.
//! - `admission` refuses the topics that must not be written to.

mod admission;
mod append;
mod partition;

use std::time::Duration;

use api_model::names::check_topic;
use api_model::{DigestRecords, RecordDigests, ReplayRecords, ReplayedRecords};
use futures_util::future::BoxFuture;
use replay_rules::record::Candidate;
use tokio::time::{Instant, timeout};

use self::append::Replay;
use self::partition::{Partition, Place};
use crate::api::Api;
use crate::error::{ApiError, ApiResult};

/// A page ends with the fetch that takes it beyond this number of digests, which are about 7 MB of JSON.
const PAGE_DIGESTS: usize = 50_000;
/// A page also ends after this time, so that the caller can show progress.
const PAGE_TIME: Duration = Duration::from_secs(5);
/// The limit for one request with records. It is below the CLI's timeout.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns a page of the partition's records that can be copies of exported ones, or can supersede them.
pub fn digests<'a>(
    api: &'a Api,
    cluster: &'a str,
    body: DigestRecords,
) -> BoxFuture<'a, ApiResult<RecordDigests>> {
    Box::pin(async move {
        let place = Place::new(api, cluster, &body.topic, body.partition)?;
        let read = async {
            let partition = Partition::open(api, &place).await?;
            let (_, end_offset) = partition.sequence_and_end().await?;
            let mut next_offset = partition.start(body.offset, body.timestamp_min_ms, end_offset).await?;
            let (mut digests, began) = (Vec::new(), Instant::now());
            let times = body.timestamp_min_ms..=body.timestamp_max_ms;
            while next_offset < end_offset && digests.len() < PAGE_DIGESTS && began.elapsed() < PAGE_TIME {
                let page = partition.read(next_offset, |record| {
                    if partition.limits.compacted || times.contains(&record.timestamp_ms) {
                        digests.push(record.fingerprint(partition.limits.compacted).to_digest());
                    }
                });
                next_offset = page.await?;
            }
            Ok(RecordDigests { limits: partition.limits, digests, next_offset, end_offset })
        };
        read.await.map_err(|error| place.explain(error))
    })
}

/// Appends those of the records that their partition lacks, and returns what it has read back.
pub fn replay<'a>(
    api: &'a Api,
    cluster: &'a str,
    body: ReplayRecords,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<ReplayedRecords>> {
    Box::pin(async move {
        let first = body.records.first().ok_or_else(|| ApiError::invalid("records", "must not be empty"))?;
        check_topic("records[0].topic", &first.topic)?;
        let place = Place::new(api, cluster, &first.topic, first.partition)?;
        let mut records: Vec<Candidate> = Vec::with_capacity(body.records.len());
        for (number, record) in body.records.iter().enumerate() {
            let invalid = |why: &str| ApiError::invalid(&format!("records[{number}]"), why);
            if (&record.topic, record.partition) != (&first.topic, first.partition) {
                return Err(invalid("belongs to another partition; send a request for each partition"));
            }
            if records.last().is_some_and(|last| last.offset >= record.offset) {
                return Err(invalid(
                    "its offset is not above the previous one; keep the order of the export",
                ));
            }
            records.push(Candidate::decode(record).map_err(|why| invalid(&why))?);
        }
        let replay = Replay::new(api.clone(), place, records, body.compared_until);
        // A caller that disconnects must not cancel the check that follows an append.
        match tokio::spawn(timeout(REPLAY_TIMEOUT, replay.run(validate_only))).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ApiError::conflict(format!(
                "the replay has not ended within {} s; repeat it with the CLI, which reads a long partition in pages",
                REPLAY_TIMEOUT.as_secs()
            ))),
            Err(error) => Err(ApiError::internal(format!("the replay has failed: {error}"))),
        }
    })
}
