//! Keeps the history of a link's group positions in a second topic under the recovery prefix (ADR 38).
//!
//! The first partition has the samples. The second is an index, with the time and the offset of each full sample.

use bytes::{Buf, BufMut};
use catalog::delay::PositionSample;
use catalog::ownership::POSITIONS_SUFFIX;
use catalog::{LinkId, codec};
use kafka::Client;
use kafka::net::connection::Gate;

use super::creation::can_trim;
use super::topic::{CLAIMS as INDEX, RECORDS, RecoveryTopic};
use super::{StoreError, StoreFuture};

/// Returns the id under which the history is stored like a recovery topic.
fn id_of(link: &LinkId) -> LinkId {
    LinkId(format!("{}{POSITIONS_SUFFIX}", link.0).into())
}

/// Appends the parts of one sample. After a full one, it deletes the samples that no time from `kept_from_ms` on needs.
pub fn append<'a>(
    client: &'a Client,
    link: &'a LinkId,
    parts: &'a [PositionSample],
    kept_from_ms: Option<i64>,
    gate: Gate,
) -> StoreFuture<'a, ()> {
    Box::pin(async move {
        let id = id_of(link);
        let topic = match RecoveryTopic::find(client, &id).await? {
            Some(topic) => topic,
            None if !gate() => return Err(StoreError::Missing),
            None => RecoveryTopic::create(client, &id).await?,
        };
        let mut first = None;
        for part in parts {
            let offset = topic.append(RECORDS, &codec::encode(part), part.at_ms, Some(gate.clone())).await?;
            first.get_or_insert((part.at_ms, offset));
        }
        let Some(((at_ms, offset), kept_from_ms)) = first.zip(kept_from_ms) else { return Ok(()) };
        let mut entry = Vec::new();
        entry.put_i64(at_ms);
        entry.put_i64(offset);
        topic.append(INDEX, &entry, at_ms, Some(gate)).await?;
        if can_trim(client).await?
            && let Some((_, needed)) =
                index(&topic).await?.into_iter().rfind(|(at_ms, _)| *at_ms <= kept_from_ms)
        {
            topic.trim_records(needed).await?;
        }
        Ok(())
    })
}

/// Calls `visit` with the last full sample up to that time, and with the samples between the two. Returns false if the
/// history does not reach back so far.
pub fn read_until<'a>(
    client: &'a Client,
    link: &'a LinkId,
    until_ms: i64,
    mut visit: impl FnMut(PositionSample) + Send + 'a,
) -> StoreFuture<'a, bool> {
    Box::pin(async move {
        let Some(topic) = RecoveryTopic::find(client, &id_of(link)).await? else { return Ok(false) };
        let (index, stored) = (index(&topic).await?, topic.offsets(RECORDS).await?);
        let Some(last) =
            index.iter().rposition(|(at_ms, offset)| *at_ms <= until_ms && stored.contains(offset))
        else {
            return Ok(false);
        };
        let end = index.get(last + 1).map_or(stored.end, |(_, next)| stored.end.min(*next));
        let mut is_damaged = false;
        let decode = |_, value: &[u8]| match codec::decode::<PositionSample>(value) {
            Ok(sample) if sample.at_ms <= until_ms => visit(sample),
            Ok(_) => {}
            Err(_) => is_damaged = true,
        };
        topic.scan(RECORDS, index[last].1..end, decode).await?;
        if is_damaged {
            Err(topic.damaged("it has a record that is no sample of positions"))
        } else {
            Ok(true)
        }
    })
}

async fn index(topic: &RecoveryTopic<'_>) -> Result<Vec<(i64, i64)>, StoreError> {
    let mut entries = Vec::new();
    let offsets = topic.offsets(INDEX).await?;
    topic
        .scan(INDEX, offsets, |_, mut value| {
            entries.extend(value.try_get_i64().ok().zip(value.try_get_i64().ok()))
        })
        .await?;
    Ok(entries)
}

/// Deletes the history with its link.
pub(super) async fn remove(client: &Client, link: &LinkId) -> Result<(), StoreError> {
    match RecoveryTopic::find(client, &id_of(link)).await? {
        Some(topic) => match topic.delete().await {
            Err(error) if kafka::api::topics::is_deletion_refused(&error) && can_trim(client).await? => {
                topic.trim_records(topic.offsets(RECORDS).await?.end).await
            }
            Err(error) if kafka::api::topics::is_deletion_refused(&error) => Ok(()),
            deleted => Ok(deleted?),
        },
        None => Ok(()),
    }
}
