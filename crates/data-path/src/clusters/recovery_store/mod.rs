//! Keeps a link's recovery record, and the claims of the fleets that have recovered the link, in a topic at its
//! destination (ADR 31). The record's bytes are opaque here.

mod creation;
mod error;
mod layout;
pub mod positions;
mod topic;

use std::ops::Range;
use std::time::Duration;

use catalog::ownership::{LinkOwnership, Takeover, recorded_link};
use catalog::{Link, LinkId};
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::topics::is_deletion_refused;
use kafka::net::connection::Gate;
use tokio::time::{Instant, sleep, timeout};

use crate::config::timeouts::RECOVERY_WAIT;
use creation::can_trim;
pub use error::StoreError;
use layout::{Assembler, Version};
pub use layout::{LastChange, RECORD_BYTES_MAX, StoredRecord};
pub use topic::topic_name;
use topic::{CLAIMS, RECORDS, RecoveryTopic};

/// A takeover repeats its last check for this long, so that a leader election does not cost another wait.
const LAST_CHECK_LIMIT: Duration = Duration::from_secs(10);
const RETRY_WAIT: Duration = Duration::from_millis(500);
/// The number of fragments with which a reader starts in a topic that still has the former records.
const TAIL_FRAGMENTS: i64 = 4;
/// A stamp is sought among this many fragments, which hold more than two unfinished writes of the largest record.
const STAMP_SEARCH_FRAGMENTS: i64 = 32;
/// A process that has already found its catalog current waits only this long for a stamp, and goes on without it. A
/// destination that serves no Fetch must not hold a failover back.
pub const RECHECK_WAIT: Duration = Duration::from_secs(2);

pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// Returns the links that have a recovery topic which the client may see.
pub async fn list(client: &Client) -> Result<Vec<LinkId>, StoreError> {
    let metadata = client.metadata(None).await?;
    Ok(metadata.topics.keys().filter_map(|name| recorded_link(name)).collect())
}

/// Returns the newest complete record, or `None` if the topic is missing or empty.
pub fn read<'a>(client: &'a Client, link: &'a LinkId) -> StoreFuture<'a, Option<StoredRecord>> {
    Box::pin(async move {
        let Some(topic) = RecoveryTopic::find(client, link).await? else { return Ok(None) };
        let offsets = topic.offsets(RECORDS).await?;
        let mut length = if can_trim(client).await? { offsets.end } else { TAIL_FRAGMENTS };
        loop {
            let start = offsets.start.max(offsets.end - length);
            let mut assembler: Option<Assembler> = None;
            topic
                .scan(RECORDS, start..offsets.end, |_, value| assembler.get_or_insert_default().push(value))
                .await?;
            if start == offsets.start || assembler.as_ref().is_some_and(|found| found.is_newest_from(start)) {
                let record =
                    assembler.map(Assembler::finish).transpose().map_err(|why| topic.damaged(why))?;
                return Ok(record.filter(|record| !record.bytes.is_empty()));
            }
            length = length.saturating_mul(2);
        }
    })
}

/// Checks that the destination has or would create the link's recovery topic, without changing anything.
pub fn check_creation<'a>(client: &'a Client, link: &'a LinkId) -> StoreFuture<'a, ()> {
    Box::pin(async move {
        if RecoveryTopic::find(client, link).await?.is_none() {
            creation::plan(client, &topic_name(link)).await?;
        }
        Ok(())
    })
}

/// Replaces the record, and creates its topic if necessary. The former record stays readable until the new one is complete.
///
/// `stamp` commits the record's stamp in the catalog. It runs once the record is there, so a write that the destination
/// refuses costs no Raft entry.
pub fn write<'a>(
    client: &'a Client,
    link: &'a Link,
    bytes: &'a [u8],
    now_ms: i64,
    gate: Option<Gate>,
    stamp: Option<StoreFuture<'a, i64>>,
) -> StoreFuture<'a, ()> {
    Box::pin(async move {
        if bytes.len() > RECORD_BYTES_MAX {
            let message =
                format!("the record has {} bytes, and the limit is {RECORD_BYTES_MAX}", bytes.len());
            return Err(StoreError::Refused(message));
        }
        let topic = match RecoveryTopic::find(client, &link.id).await? {
            Some(topic) => topic,
            // The topic may have just been removed with its link.
            None if gate.as_ref().is_some_and(|is_open| !is_open()) => return Err(StoreError::Missing),
            None => RecoveryTopic::create(client, &link.id).await?,
        };
        let generation = link.ownership.generation;
        // The log end is read before the claims, so that no version of a later generation has a lower one.
        let former = topic.offsets(RECORDS).await?;
        let claimed = check_not_taken(&topic, generation).await?;
        if claimed < generation {
            // The claim was deleted with an earlier topic, and the old fleet may not have seen it.
            let claim = layout::encode_claim(Takeover { generation, at_ms: now_ms });
            topic.append(CLAIMS, &claim, now_ms, gate.clone()).await?;
        }
        let trims = can_trim(client).await?;
        if trims {
            // This deletes nothing. It keeps a topic that Lockstep may not trim from growing.
            topic.trim_records(former.start).await?;
        }
        let mut start = i64::MAX;
        for fragment in Version::new(generation, former.end, now_ms, bytes).fragments(bytes) {
            start = start.min(topic.append(RECORDS, &fragment, now_ms, gate.clone()).await?);
        }
        if let Some(stamp) = stamp {
            topic.append(RECORDS, &layout::encode_stamp(generation, stamp.await?), now_ms, gate).await?;
        }
        check_not_taken(&topic, generation).await?;
        if trims {
            topic.trim_records(start).await?;
        }
        Ok(())
    })
}

/// Removes the record, unless it belongs to another fleet. A claim stays, because an old fleet may still return.
/// The topic also stays if the destination refuses its deletion.
pub fn remove<'a>(client: &'a Client, link: &'a Link, now_ms: i64) -> StoreFuture<'a, ()> {
    Box::pin(async move {
        if link.is_taken() {
            return Ok(());
        }
        let Some(topic) = RecoveryTopic::find(client, &link.id).await? else { return Ok(()) };
        let generation = link.ownership.generation;
        let claimed = check_not_taken(&topic, generation).await;
        if claimed.is_ok() {
            positions::remove(client, &link.id).await?;
        }
        match claimed {
            Ok(0) => match topic.delete().await {
                Err(error) if is_deletion_refused(&error) => {
                    tracing::warn!(link = %link.name, %error, "the recovery topic cannot be deleted, so Lockstep empties it");
                }
                deleted => return Ok(deleted?),
            },
            Ok(_) => {}
            Err(StoreError::Taken(_)) => return Ok(()),
            Err(error) => return Err(error),
        }
        let end = topic.offsets(RECORDS).await?.end;
        if can_trim(client).await? {
            return topic.trim_records(end).await;
        }
        // As in a write, the claims are read after the log end.
        check_not_taken(&topic, generation).await?;
        for fragment in Version::new(generation, end, now_ms, &[]).fragments(&[]) {
            topic.append(RECORDS, &fragment, now_ms, None).await?;
        }
        Ok(())
    })
}

/// What the destination says about the fleet that may change a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The claim of the fleet that has recovered the link last.
    pub takeover: Option<Takeover>,
    /// The claims usually need no Fetch, so only this part can fail.
    pub last_change: Result<LastChange, StoreError>,
}

/// `stamp_wait` limits the time for the last change. `seen_end` gets the log end of the records. If it has that already,
/// nothing is fetched, and the last change is unknown.
pub fn standing<'a>(
    client: &'a Client,
    link: &'a LinkId,
    stamp_wait: Duration,
    seen_end: &'a mut Option<i64>,
) -> StoreFuture<'a, Standing> {
    Box::pin(async move {
        match RecoveryTopic::find(client, link).await? {
            Some(topic) if topic.can_hold_claims() => {
                let change = async {
                    let offsets = topic.offsets(RECORDS).await?;
                    match seen_end.replace(offsets.end) == Some(offsets.end) {
                        true => Ok(LastChange::Unknown),
                        false => last_change(&topic, offsets).await,
                    }
                };
                let (claim, last_change) =
                    tokio::join!(biased; winning_claim(&topic), within(stamp_wait, change));
                Ok(Standing { takeover: claim?.map(|claim| claim.takeover), last_change })
            }
            Some(_) => Ok(Standing { takeover: None, last_change: Ok(LastChange::Unknown) }),
            None => Ok(Standing { takeover: None, last_change: Ok(LastChange::Removed) }),
        }
    })
}

async fn within<T>(
    limit: Duration,
    reading: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late =
        || StoreError::Unavailable("the destination has not served a Fetch of the recovery record".into());
    timeout(limit, reading).await.unwrap_or_else(|_| Err(late()))
}

/// Reads only the last of `offsets`, unless a write is unfinished.
async fn last_change(topic: &RecoveryTopic<'_>, offsets: Range<i64>) -> Result<LastChange, StoreError> {
    if offsets.is_empty() {
        return Ok(if offsets.end == 0 { LastChange::Unknown } else { LastChange::Removed });
    }
    for length in [1, STAMP_SEARCH_FRAGMENTS] {
        let (start, mut found) = (offsets.start.max(offsets.end - length), None);
        topic
            .scan(RECORDS, start..offsets.end, |_, value| found = LastChange::decode(value).or(found))
            .await?;
        match found {
            // A new record can follow its predecessor's removal.
            Some(LastChange::Removed) if length > 1 => break,
            Some(change) => return Ok(change),
            None if start == offsets.start => break,
            None => {}
        }
    }
    Ok(LastChange::Unknown)
}

/// Claims the link, and waits until no request of another fleet can take effect any more.
///
/// The old fleet may have given the link up even if this fails. Another call then claims the next generation.
pub fn take_over<'a>(client: &'a Client, link: &'a LinkId, now_ms: i64) -> StoreFuture<'a, LinkOwnership> {
    Box::pin(async move {
        let topic = RecoveryTopic::find(client, link).await?.ok_or(StoreError::Missing)?;
        let claimed = winning_claim(&topic).await?.map_or(0, |claim| claim.takeover.generation);
        let generation =
            claimed.checked_add(1).ok_or_else(|| topic.damaged("no higher claim is possible"))?;
        let takeover = Takeover { generation, at_ms: now_ms };
        let offset = topic.append(CLAIMS, &layout::encode_claim(takeover), now_ms, None).await?;
        sleep(RECOVERY_WAIT).await;
        let deadline = Instant::now() + LAST_CHECK_LIMIT;
        loop {
            match check_has_won(client, link, Claim { takeover, offset }).await {
                Err(StoreError::Unavailable(_)) if Instant::now() < deadline => sleep(RETRY_WAIT).await,
                checked => return checked.map(|()| LinkOwnership { generation, taken: None }),
            }
        }
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Claim {
    takeover: Takeover,
    offset: i64,
}

/// Returns the first claim of the highest generation.
async fn winning_claim(topic: &RecoveryTopic<'_>) -> Result<Option<Claim>, StoreError> {
    let mut winner: Option<Claim> = None;
    let visit = |offset: i64, value: &[u8]| {
        if let Some(takeover) = layout::decode_claim(value)
            && winner.is_none_or(|winner| takeover.generation > winner.takeover.generation)
        {
            winner = Some(Claim { takeover, offset });
        }
    };
    let offsets = topic.offsets(CLAIMS).await?;
    topic.scan(CLAIMS, offsets, visit).await?;
    Ok(winner)
}

/// Returns the highest claimed generation, unless it is above `generation`.
async fn check_not_taken(topic: &RecoveryTopic<'_>, generation: u64) -> Result<u64, StoreError> {
    let Some(Claim { takeover, .. }) = winning_claim(topic).await? else { return Ok(0) };
    if takeover.generation > generation { Err(StoreError::Taken(takeover)) } else { Ok(takeover.generation) }
}

async fn check_has_won(client: &Client, link: &LinkId, own: Claim) -> Result<(), StoreError> {
    let topic = RecoveryTopic::find(client, link).await?.ok_or(StoreError::Missing)?;
    match winning_claim(&topic).await? {
        Some(winner) if winner == own => Ok(()),
        Some(winner) if winner.takeover.generation >= own.takeover.generation => {
            Err(StoreError::Taken(winner.takeover))
        }
        _ => Err(topic.damaged("it has lost the claim of this recovery")),
    }
}
