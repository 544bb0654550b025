//! Compares the end of a held mirror with its staged batches. In a mirror with markers, nothing else shows that a
//! foreign or late write has displaced Lockstep's own. A trim keeps the chunk with the mirror's last offset for this.

use catalog::MirrorTopic;
use kafka::Connection;
use kafka::record::reencode::RecordMismatch;
use kafka::record::transactional::{Role, roles};
use uuid::Uuid;

use super::reader::Reader;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::batch_compare::compare_batches;
use crate::clusters::log::{invisible_tail, tail_check, topic_partition};

/// Returns an offset at which the mirror differs from the source, among its last record and the markers after it.
/// `log` has the partition's offsets at its `leader`.
pub async fn difference(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    index: u32,
    leader: &Connection,
    topic_id: Uuid,
    log: std::ops::Range<i64>,
) -> Result<Option<i64>, String> {
    let at = topic_partition(&mirror.name, index);
    let describe = |error: kafka::Error| format!("the destination: {error}");
    // The term that first seals a mirror compares what it holds with the source.
    let Some((staging_topic, sealed)) =
        mirror.cut.staging_topic.as_ref().zip(mirror.sealed_partition(index as usize))
    else {
        return Ok(None);
    };
    if log.is_empty() {
        return Ok(None);
    }
    let Some((&staged_from, &term)) = sealed.terms.range(..log.end).next_back() else {
        return Ok(None);
    };
    if log.end > sealed.end {
        return Err(format!("the mirror ends at offset {}, beyond the cut at {}", log.end, sealed.end));
    }
    let tail = tail_check::read_at(leader, &at, topic_id, log.end - 1).await.map_err(describe)?;
    let last_records = match tail.filter(invisible_tail::has_records) {
        Some(tail) => Some(tail),
        None => {
            invisible_tail::read_records_below(leader, &at, topic_id, log.start.max(staged_from), log.end)
                .await
                .map_err(describe)?
        }
    };
    let keyless = mirror.partitions.get(index as usize).and_then(|partition| partition.keyless);
    let outcomes = mirror.cut_outcomes.get(&index).cloned().unwrap_or_default();
    let may_be_gap = |offset| {
        sealed.left_out.iter().any(|range| range.contains(&offset))
            || keyless.is_some_and(|keyless| offset <= keyless.last)
    };
    let mut reader = Reader::open(clusters.staging(), topic_partition(staging_topic, index)).await?;
    let mut next = last_records.as_ref().map_or(log.end - 1, |last| last.header.last_offset());
    while next < log.end {
        let chunks = reader.read(term, next, sealed.staging_end, &outcomes).await?;
        if chunks.is_empty() {
            // With a limited retention, the last chunk of an idle partition expires. Only a later term's can follow it.
            let log_start = reader.log_start().await?;
            let has_expired =
                log_start >= sealed.staging_end || (log_start > 0 && sealed.terms.contains_key(&log.end));
            return if has_expired { Ok(None) } else { Err(reader.missing(next)) };
        }
        for (chunk, staged) in chunks {
            for (batch, role) in roles(&chunk.records, chunk.aborted) {
                let offset = batch.header.base_offset.max(next).max(chunk.offsets.start);
                if offset >= batch.header.next_offset().min(log.end) {
                    continue;
                }
                if let Some(last) = last_records.as_ref().filter(|last| offset == last.header.last_offset()) {
                    if let Err(RecordMismatch::Differs { .. }) = compare_batches(last, &batch) {
                        return Ok(Some(last.header.base_offset));
                    }
                } else if (role == Role::Plain
                    || (role == Role::Transactional && offset >= outcomes.known_from))
                    && !batch.header.has_holes()
                    && !may_be_gap(offset)
                {
                    let found = tail_check::read_at(leader, &at, topic_id, offset).await.map_err(describe)?;
                    return Ok(found.is_some_and(|found| found.header.is_control()).then_some(offset));
                }
            }
            next = chunk.offsets.end;
            reader.cursor = staged.end;
        }
    }
    Ok(None)
}
