//! The look at both logs before a run: where the mirror stands, whether it is still an image of
//! the source, and what the destination remembers of us.
//!
//! The destination's log end is the only checkpoint (DESIGN 2.1); no position is stored anywhere.

use std::ops::Range;
use std::sync::Arc;

use catalog::{MirrorError, Prefix};
use kafka::batch::{self, RawBatch};
use kafka::fetch::TopicPartition;
use kafka::filler_age::{self, NO_TIMESTAMP};
use kafka::producers::ProducerState;
use kafka::{Error, ErrorCode, offsets};
use tokio::time::Instant;
use uuid::Uuid;

use crate::lane::{Lane, LaneStart};
use crate::partition::gaps::Policy;
use crate::partition::leader::{self, Leader};
use crate::partition::machine::NotFooted;
use crate::partition::parted::Logs;
use crate::partition::prefix::Means;
use crate::partition::question::Question;
use crate::partition::{gaps, keyless, late, memory, prefix, seam, unseen};
use crate::plane::LinkPlane;
use crate::verdict::Verdict;

/// The bytes of the source's first batches that decide the timestamp of prefix fillers.
const FIRST_BATCHES_BYTES: i32 = 64 * 1024;

/// Where a run's batches come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feed {
    Source,
    /// Fillers up to this offset, exclusive.
    Filler {
        to: i64,
    },
    /// Nothing, before a topic that is only compacted has its own policy back (`crate::start::borrowed`).
    Nothing,
}

/// Everything a run needs to begin.
#[derive(Clone, Debug)]
pub struct Footing {
    pub feed: Feed,
    /// As the catalog should have it before the run begins.
    pub prefix: Option<Prefix>,
    pub source_log_start: i64,
    /// Where what is to be mirrored begins, at the earliest.
    pub first_offset: i64,
    /// Below that the mirror shows nothing, whatever stands there.
    pub is_cut_there: bool,
    /// The mirror topic is, as far as that matters to this run.
    pub is_compacted: bool,
    /// The timestamp of the fillers that this run writes below the first record.
    pub filler_timestamp_ms: i64,
    /// This run leaves out the records without a key below this offset.
    pub keyless_below: i64,
    pub lane: LaneStart,
    pub source: TopicPartition,
    pub source_topic_id: Uuid,
    pub source_leader: i32,
    pub source_leader_epoch: i32,
    pub destination_leader: i32,
    pub destination_leader_epoch: i32,
    pub source_high_watermark: i64,
    /// Newest timestamp of the last source records that the mirror holds, milliseconds since 1970.
    pub newest_ms: Option<i64>,
    /// Records of the source have stood in the mirror, though retention may have taken them since.
    pub has_mirrored: bool,
}

impl Footing {
    /// Offsets that the source no longer has and the mirror never had, between what it holds and what comes next.
    pub fn lost(&self) -> Option<Range<i64>> {
        let lost = self.lane.position..self.source_log_start;
        // A prefix was never to be there; and of the batch that holds the source's log start, all comes.
        let is_prefix = prefix::is_bare(lost.start, self.prefix);
        // Before it has had any record, what it lacks at its beginning was never to be there either.
        let is_told = self.feed == Feed::Source && self.has_mirrored && !is_prefix;
        (is_told && !lost.is_empty()).then_some(lost)
    }

    /// The first record that the mirror may hold. What is to be mirrored may begin inside a batch (DeleteRecords at the
    /// source does that too): that comes whole only where the mirror is cut at the same offset.
    pub fn shown_from(&self) -> i64 {
        if self.is_cut_there { 0 } else { self.first_offset }
    }
}

/// Why there is no footing.
pub type FootingError = NotFooted;

pub(super) fn fail(error: MirrorError, offset: i64, message: String) -> FootingError {
    NotFooted::Verdict(Verdict::Fail { error, offset, message })
}

pub(super) fn retry(message: impl Into<String>) -> FootingError {
    NotFooted::Verdict(Verdict::Retry { message: message.into() })
}

/// A cluster that doesn't answer is asked again; a missing grant is named.
pub(super) fn on_error(error: &Error, side: &str) -> FootingError {
    match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            let message = format!("{side}: {error}; grant READ and DESCRIBE on the topic there");
            NotFooted::Verdict(Verdict::Park { error: MirrorError::AuthorizationError, message })
        }
        _ => retry(format!("{side}: {error}")),
    }
}

/// What a look finds on its way, whatever becomes of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Heard {
    /// Set with the partition leader's first answer: from then on nothing from before can arrive.
    pub quiet_from: Option<Instant>,
    /// The mirror's log end and the source's high watermark.
    pub ends: Option<(i64, i64)>,
    /// Whether the destination remembers us well enough.
    pub guarded: bool,
}

/// Looks at both logs; `record` puts a prefix into the catalog before anything is written for it.
///
/// # Errors
/// [`FootingError`]: what to do instead of mirroring.
pub async fn look(
    plane: &LinkPlane,
    question: &Question,
    heard: &mut Heard,
    record: impl AsyncFnOnce(Prefix) -> Result<catalog::Outcome, String>,
) -> Result<Footing, FootingError> {
    let (source, destination) = leader::both(plane, question).await?;
    let begun = Instant::now();
    let (mirror_ends, memory) = memory::read(&destination, question).await?;
    let quiet_from = question.quiet.answered(Instant::now());
    heard.quiet_from = Some(quiet_from);
    // Read after the mirror's: whatever another owner has mirrored by then is at the source too.
    let TopicPartition { topic: source_topic, partition: source_partition } = &question.source;
    let source_ends =
        offsets::log_ends(&source.connection, source_topic, *source_partition, source.epoch).await;
    let source_ends = source_ends.map_err(|e| on_error(&e, "source"))?;
    let position = mirror_ends.known_end().ok_or_else(|| {
        let (end, seen) = (mirror_ends.end_offset, mirror_ends.high_watermark);
        retry(format!("the mirror's log end {end} isn't replicated yet (high watermark {seen})"))
    })?;
    heard.ends = Some((position, source_ends.high_watermark));

    // Who wrote last comes first: a foreign write also sets log end and memory at odds.
    let tail = own_tail(&destination, question, mirror_ends, &memory).await?;
    let lane = memory::lane_start(question, position, &memory, plane.limits(), quiet_from)?;
    let lane = LaneStart { is_quiet: begun >= quiet_from, ..lane };
    heard.guarded = Lane::new(lane).is_guarded(plane.now_ms());
    // A new mirror's lane sees for itself whether its first batch may go.
    let needs_quiet = !lane.is_new() && !heard.guarded;
    if needs_quiet && !question.has_lease {
        return Err(NotFooted::NoLease);
    }
    if needs_quiet && Instant::now() < quiet_from {
        return Err(NotFooted::NotQuiet { until: quiet_from });
    }
    let is_unsettled = question.prefix.is_some_and(|prefix| !prefix.settled);
    let must_keep_all = question.keeps_all && prefix::is_bare(position, question.prefix);
    let first_batch = match must_keep_all && is_unsettled {
        // It is cut there before any record comes.
        true => prefix::first_offset(position, source_ends, question.prefix),
        false => first_batch(&source, &question.source, source_ends, position, question.prefix).await?,
    };
    let is_policy_asked = must_keep_all
        || prefix::is_missing(position, source_ends, question.prefix)
        || prefix::cut(Feed::Source, mirror_ends, question.prefix).is_some();
    let policy = if is_policy_asked { fit_policy(plane, question).await? } else { Policy::DELETE };
    let means = Means { gap_fill: plane.gap_fill(), policy };
    let logs = Logs { source: &source, destination: &destination, question, source_ends, mirror_ends };
    let compared = compare(plane, &logs, (position, first_batch), means, tail.as_ref()).await;
    if first_batch.max(source_ends.start_offset) > position
        || matches!(compared, Err(NotFooted::Verdict(Verdict::Fail { .. })))
    {
        leader::confirm_source(plane, question).await?;
    }
    if matches!(compared, Err(NotFooted::Verdict(Verdict::Fail { .. }))) {
        leader::confirm_both(plane, question, (&source, &destination)).await?;
    }
    let (feed, records) = match compared {
        Ok(compared) => compared,
        Err(why) => {
            return Err(
                late::explain(&destination, question, mirror_ends.start_offset, tail.as_ref(), why).await
            );
        }
    };
    let prefix = prefix::to_record(position, source_ends, question.prefix, means);
    if let Some(prefix) = prefix.filter(|p| Some(*p) != question.prefix) {
        record(prefix).await.map_err(retry)?;
    }
    let cut = prefix::cut(feed, mirror_ends, prefix).filter(|_| prefix::is_cut(prefix, policy));
    // Cuts nothing, but says before the first filler is there to see whether they may be cut off.
    let begins_to_fill = feed != Feed::Source && position == mirror_ends.start_offset;
    if let Some(log_start) = cut.or(begins_to_fill.then_some(position)) {
        cut_off(&destination, &question.mirror, log_start, cut.is_some()).await?;
    }
    let has_own_policy =
        !must_keep_all || !question.awaits_cut && !gaps::may_lose(plane, question, policy).await?;
    let is_filled = !is_unsettled || feed == Feed::Source;
    let feed = if is_filled && !has_own_policy { Feed::Nothing } else { feed };

    let first_offset = prefix::first_offset(position, source_ends, prefix);
    let last_records = records.or(tail).filter(|_| !prefix::is_bare(position, prefix));
    let has_mirrored = has_mirrored(mirror_ends, last_records.as_ref())
        || (source_ends.start_offset > position
            && begins_with_records(&destination, question, mirror_ends).await?);
    let filler_timestamp_ms = match feed {
        Feed::Filler { .. } if first_offset < source_ends.high_watermark => {
            let (connection, at) = (&source.connection, &question.source);
            let first =
                seam::read_some(connection, at, source.topic_id, first_offset, FIRST_BATCHES_BYTES).await;
            filler_age::prefix_timestamp(&first.map_err(|e| on_error(&e, "source"))?)
        }
        _ => NO_TIMESTAMP,
    };
    Ok(Footing {
        feed,
        prefix,
        source_log_start: source_ends.start_offset,
        first_offset,
        is_cut_there: prefix::is_cut(prefix, policy) && prefix.is_some_and(|p| p.log_start >= first_offset),
        is_compacted: policy.is_compacted,
        filler_timestamp_ms,
        keyless_below: 0,
        lane,
        source: question.source.clone(),
        source_topic_id: source.topic_id,
        source_leader: source.broker,
        source_leader_epoch: source.epoch,
        destination_leader: destination.broker,
        destination_leader_epoch: destination.epoch,
        source_high_watermark: source_ends.high_watermark,
        newest_ms: last_records.map(|batch| batch.header.max_timestamp),
        has_mirrored,
    })
}

/// Found by reading: a mirror that its own retention had emptied said nothing of what the source had deleted meanwhile, and one
/// that had only markers so far told a loss.
fn has_mirrored(mirror: offsets::LogEnds, last: Option<&RawBatch>) -> bool {
    let is_emptied = mirror.start_offset > 0 && mirror.start_offset == mirror.end_offset;
    is_emptied || last.is_some_and(unseen::has_records)
}

/// The mirror topic's, which lets it be cut for as long as that is needed.
async fn fit_policy(plane: &LinkPlane, question: &Question) -> Result<Policy, FootingError> {
    let policy = gaps::policy(plane, &question.mirror).await?;
    if question.prefix.is_some_and(|prefix| !prefix.settled) && !policy.deletes {
        plane.wants_configs().notify_one();
        return Err(retry("the mirror topic's cleanup.policy lacks delete, which it needs until it is cut"));
    }
    Ok(policy)
}

/// What comes next, where both logs agree as far as a look tells, and the last records below a tail without any.
async fn compare(
    plane: &LinkPlane,
    logs: &Logs<'_>,
    (position, first_batch): (i64, i64),
    means: Means,
    tail: Option<&RawBatch>,
) -> Result<(Feed, Option<RawBatch>), FootingError> {
    let Logs { source, destination, question, source_ends, mirror_ends } = *logs;
    let is_bare = prefix::is_bare(position, question.prefix);
    if !is_bare {
        logs.agree().await?;
    }
    let records = records_below(destination, question, mirror_ends, tail).await?;
    let compared = async {
        let feed = prefix::feed(position, source_ends, first_batch, question.prefix, means)?;
        // Below what is to be mirrored nothing is the source's.
        for batch in [tail, records.as_ref()].into_iter().flatten().filter(|_| !is_bare) {
            let offsets = (source_ends, first_batch);
            let checked =
                seam::check(&source.connection, &question.source, source.topic_id, offsets, Some(batch));
            match checked.await {
                // Each of the source's replicas compacts its log in its own time: a new leader may still have a record that
                // the one before had no more.
                Err(why)
                    if seam::lacks_a_record(batch, &why)
                        && gaps::policy(plane, &question.mirror).await?.is_compacted => {}
                Err(why) if is_keyless_gap(plane, logs, batch, &why).await? => {}
                checked => checked?,
            }
        }
        late::check_displaced_markers(logs, position, first_batch).await?;
        Ok(feed)
    };
    match compared.await {
        Err(why) if !is_bare => Err(logs.located(why).await),
        compared => compared.map(|feed| (feed, records)),
    }
}

/// Returns whether the tail check failed only because of a record without a key that was left out: by this mirror, or
/// by the opposite mirror before a reversal.
async fn is_keyless_gap(
    plane: &LinkPlane,
    Logs { source, question, .. }: &Logs<'_>,
    tail: &RawBatch,
    failure: &FootingError,
) -> Result<bool, FootingError> {
    let last = tail.header.last_offset();
    let may_be_left_out = last < question.keyless.counted_to
        || (last < question.adopted_end && gaps::policy(plane, &question.mirror).await?.is_compacted);
    if !may_be_left_out {
        return Ok(false);
    }
    let explained =
        keyless::explains(failure, &source.connection, (&question.source, source.topic_id), tail).await;
    explained.map_err(|e| on_error(&e, "source"))
}

async fn cut_off(
    destination: &Leader,
    mirror: &TopicPartition,
    log_start: i64,
    is_told: bool,
) -> Result<(), FootingError> {
    let TopicPartition { topic, partition } = mirror;
    if is_told {
        tracing::info!(%topic, partition, log_start, "cutting off the filler below the mirror's log start");
    }
    let cut = offsets::delete_records(&destination.connection, topic, *partition, log_start).await;
    cut.map_err(|e| prefix::on_cut_error(&e))
}

/// The mirror's last batch, which must be ours.
async fn own_tail(
    destination: &Leader,
    question: &Question,
    ends: offsets::LogEnds,
    memory: &[ProducerState],
) -> Result<Option<RawBatch>, FootingError> {
    let (connection, topic_id) = (&destination.connection, destination.topic_id);
    let tail = seam::read_tail(connection, &question.mirror, topic_id, ends).await;
    let tail = tail.map_err(|e| on_error(&e, "destination"))?;
    let Err(what) = seam::check_author(tail.as_ref(), question.author()) else { return Ok(tail) };
    let known = tail.as_ref().map_or(ends.end_offset, |tail| tail.header.base_offset);
    let among = (ends.start_offset, known);
    let first = seam::first_foreign(connection, &question.mirror, question.author(), topic_id, among).await;
    if let Some(copy) = late::copy_at(destination, question, ends.start_offset, first).await {
        return Err(copy);
    }
    let ours = memory::our_state(question, memory).filter(|_| question.fill.is_none());
    Err(seam::foreign_write(&what, first, ends, ours))
}

/// The mirror's last batch with records, where its last one has none. What fills a prefix is no such batch.
async fn records_below(
    destination: &Leader,
    question: &Question,
    ends: offsets::LogEnds,
    tail: Option<&RawBatch>,
) -> Result<Option<RawBatch>, FootingError> {
    let Some(tail) = tail else { return Ok(None) };
    let start = question.prefix.map_or(0, |prefix| prefix.log_start).max(ends.start_offset);
    let (connection, topic_id) = (&destination.connection, destination.topic_id);
    let found = unseen::read_records_below(connection, &question.mirror, topic_id, start, tail).await;
    found.map_err(|e| on_error(&e, "destination"))
}

/// Base offset of the first batch that is to be mirrored, where it matters.
async fn first_batch(
    source: &Leader,
    partition: &TopicPartition,
    ends: offsets::LogEnds,
    position: i64,
    prefix: Option<Prefix>,
) -> Result<i64, FootingError> {
    let start = prefix::first_offset(position, ends, prefix);
    if !prefix::is_bare(position, prefix) || start <= position || start >= ends.high_watermark {
        return Ok(start);
    }
    let batch = seam::read_at(&source.connection, partition, source.topic_id, start).await;
    let batch = batch.map_err(|e| on_error(&e, "source"))?;
    Ok(batch.map_or(start, |b| b.header.base_offset))
}

/// A topic and partition by name.
pub fn topic_partition(topic: &Arc<str>, partition: u32) -> TopicPartition {
    TopicPartition { topic: topic.clone(), partition: partition as i32 }
}

/// A gap that retention left may be longer than what is read behind the mirror's last record.
async fn begins_with_records(
    destination: &Leader,
    question: &Question,
    ends: offsets::LogEnds,
) -> Result<bool, FootingError> {
    if ends.start_offset >= ends.end_offset {
        return Ok(false);
    }
    let (connection, topic_id) = (&destination.connection, destination.topic_id);
    let first = seam::read_some(connection, &question.mirror, topic_id, ends.start_offset, 1).await;
    let first = first.map_err(|e| on_error(&e, "destination"))?;
    Ok(batch::at_or_after(&first, ends.start_offset).is_some_and(|batch| unseen::has_records(&batch)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_held_records_loses_any() {
        let ends = |start_offset| offsets::LogEnds { start_offset, high_watermark: 20, end_offset: 20 };
        let batch = |attributes| {
            let bytes: bytes::Bytes = crate::partition::image::tests::bytes_of(attributes, 10, 9).into();
            kafka::batch::at_or_after(&bytes, 10).expect("a batch")
        };
        const CONTROL: i16 = 0x30;
        assert!(has_mirrored(ends(0), Some(&batch(0))));
        assert!(!has_mirrored(ends(0), Some(&batch(CONTROL))), "markers at its beginning");
        assert!(has_mirrored(ends(20), None), "emptied by its own retention");
        assert!(!has_mirrored(offsets::LogEnds { start_offset: 0, high_watermark: 0, end_offset: 0 }, None));
    }

    /// ListOffsets, DescribeProducers, Metadata and the fetches of a look: none of them may end a
    /// partition.
    #[test]
    fn every_error_code_of_a_look_is_asked_again_or_parks() {
        for code in ErrorCode::every() {
            let error = Error::Broker { what: "ListOffsets of orders[0]".into(), code };
            let NotFooted::Verdict(verdict) = on_error(&error, "source") else { panic!("{code}") };
            let message = match verdict {
                Verdict::Park { error: MirrorError::AuthorizationError, message } => {
                    assert!([29, 31].contains(&code.0), "{code} parks");
                    assert!(message.contains("grant READ and DESCRIBE"), "{message}");
                    message
                }
                Verdict::Retry { message } => {
                    assert!(![29, 31].contains(&code.0), "{code} is retried");
                    message
                }
                other => panic!("{code}: {other:?}"),
            };
            assert!(message.starts_with("source: ListOffsets of orders[0]: "), "{message}");
            assert!(message.contains(&code.to_string()), "{code} isn't named: {message}");
        }
    }
}
