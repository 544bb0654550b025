//! The task `RecoveryRecord` keeps a link's recovery record at its destination (ADR 31). It runs on the link's manager,
//! also during a pause, and writes only after a change. [`input`] decides which configs and names a record may hold.

pub mod input;

use std::sync::Arc;
use std::time::Duration;

use catalog::recovery::{EncodedRecord, LinkRecord, RecordError, RecordedMirrors};
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Action, Catalog, Feature, Link};
use consensus::Applied;
use data_path::clusters::recovery_store::{self, LastChange, StoreError, StoreFuture, topic_name};
use data_path::config::timeouts::OWNERSHIP;
use data_path::status::problem::Problem;
use tokio::time::Instant;

use super::context::LinkContext;
use super::runner::{LinkTask, Schedule};

/// The changes of this time share one write.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Each write has the whole record, so a large record is written less often.
const BYTES_PER_SECOND_MAX: f64 = 100_000.0;
/// A refusal lasts until an operator acts, and brokers log each one.
const REFUSED_INTERVAL: Duration = Duration::from_secs(15);
/// A failure that lasts this long is more than a change of the partition's leader.
const FAILURE_REPORTED_AFTER: Duration = Duration::from_secs(60);
/// Each new text of the risk takes a Raft entry, so the risk names one of several errors for this long.
const CAUSE_KEPT_FOR: Duration = Duration::from_secs(300);
/// The record is read back at this interval, because somebody may have deleted or overwritten it.
const READ_BACK_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct RecordWriter {
    mirrors: RecordedMirrors,
    stored: Option<Stored>,
    /// The Raft index of the catalog that the last successful round has recorded.
    recorded_index: Option<u64>,
    failing_since: Option<Instant>,
    /// The error that the risk names, and the time at which it was chosen.
    cause: Option<(String, Instant)>,
    interval: Duration,
}

/// The record that the destination is known to have.
struct Stored {
    record: LinkRecord,
    encoded: EncodedRecord,
    confirmed_at: Instant,
}

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("it {0}")]
    Record(#[from] RecordError),
    #[error("{0}")]
    Store(#[from] StoreError),
}

impl LinkTask for RecordWriter {
    const NAME: &'static str = "RecoveryRecord";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if !Self::is_needed(link) || !context.manages(link) {
            *self = Self::default();
            Schedule::Off
        } else if self.recorded_index == Some(context.catalog.applied().index) {
            Schedule::Every(READ_BACK_INTERVAL)
        } else {
            Schedule::Every(self.interval.max(INTERVAL_MIN))
        }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.recorded_index = None;
        self.interval = INTERVAL_MIN;
        let result =
            if link.keeps_record() { self.update(context, &applied.catalog, link).await } else { Ok(()) };
        match result {
            Ok(()) => {
                (self.failing_since, self.cause) = (None, None);
                let stored = self.stored.as_ref().filter(|_| link.keeps_record());
                let exceeded = stored.and_then(|stored| stored.encoded.exceeded.as_ref());
                if report(context, exceeded.map(lists_left_out)).await {
                    self.recorded_index = Some(applied.index);
                }
            }
            Err(error) => self.on_error(context, link, error).await,
        }
        Vec::new()
    }
}

impl RecordWriter {
    /// Returns true if the link keeps a record, or still has the risk of a record that it has given up.
    pub fn is_needed(link: &Link) -> bool {
        link.keeps_record() || link.risks.contains_key(&RiskKind::RecoveryRecordNotWritten)
    }

    async fn update(
        &mut self,
        context: &LinkContext,
        catalog: &Catalog,
        link: &Link,
    ) -> Result<(), WriteError> {
        let record = LinkRecord::of(catalog, link, input::is_recorded, &mut self.mirrors);
        let has_stamps = catalog.supports(Feature::SafeDefaults);
        // The first stamp follows the upgrade of the fleet at once.
        let known = self.stored.take().filter(|_| !has_stamps || link.stamps.expects_record);
        let has_changed = known.as_ref().is_some_and(|stored| record.differs_from(&stored.record));
        let encoded = match known {
            Some(stored) if !has_changed && stored.confirmed_at.elapsed() < READ_BACK_INTERVAL => {
                self.stored = Some(Stored { record, ..stored });
                return Ok(());
            }
            Some(stored) if !has_changed => stored.encoded,
            _ => record.encode_to_fit()?,
        };
        let bytes = &encoded.bytes;
        self.interval = Duration::from_secs_f64(bytes.len() as f64 / BYTES_PER_SECOND_MAX);
        // A former manager must not replace a newer record.
        let gate = context.permit(|_, link| link.keeps_record());
        if has_changed
            || !is_stored(context, link, bytes).await?
            || (has_stamps && !is_stamped(context, link).await?)
        {
            let clusters = &context.clusters;
            let stamp = has_stamps.then(|| commit_stamp(context, link));
            recovery_store::write(clusters.destination(), link, bytes, clusters.now_ms(), Some(gate), stamp)
                .await?;
            // A login that may write the record but not read it could not recover the link.
            if !has_changed && !is_stored(context, link, bytes).await? {
                return Err(StoreError::Unavailable("the record was replaced at once".into()).into());
            }
        }
        self.stored = Some(Stored { record, encoded, confirmed_at: Instant::now() });
        Ok(())
    }

    async fn on_error(&mut self, context: &LinkContext, link: &Link, error: WriteError) {
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let reason = match &error {
            // The check of the link's ownership reports a takeover.
            WriteError::Store(StoreError::Taken(_)) => return,
            WriteError::Store(StoreError::Refused(_)) | WriteError::Record(_) => error.to_string(),
            WriteError::Store(_) if since.elapsed() < FAILURE_REPORTED_AFTER => return,
            WriteError::Store(_) => {
                self.cause.take_if(|(_, chosen_at)| chosen_at.elapsed() >= CAUSE_KEPT_FOR);
                let (cause, _) = self.cause.get_or_insert_with(|| (error.to_string(), Instant::now()));
                format!("the requests for topic '{}' keep failing: {cause}", topic_name(&link.id))
            }
        };
        if !link.risks.contains_key(&RiskKind::RecoveryRecordNotWritten) {
            tracing::warn!(link = %link.name, %error, "cannot write the recovery record");
        }
        self.interval = self.interval.max(REFUSED_INTERVAL);
        let risk = ObservedRisk::new(format!("the recovery record is missing or out of date: {reason}"));
        report(context, Some(risk)).await;
    }
}

fn lists_left_out(limit: &RecordError) -> ObservedRisk {
    ObservedRisk::new(format!(
        "the recovery record lacks the destination's own topics, ACLs and readers, the starts of share groups and the \
         offsets for a revert, because the whole record {limit}"
    ))
}

/// Compares the bytes, so that a running fleet never decodes what somebody else has written.
async fn is_stored(context: &LinkContext, link: &Link, bytes: &[u8]) -> Result<bool, StoreError> {
    match recovery_store::read(context.clusters.destination(), &link.id).await {
        Ok(Some(found)) => Ok(found.bytes == bytes && found.generation == link.ownership.generation),
        Ok(None) | Err(StoreError::Missing | StoreError::Damaged(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns false if a manager has ended between a record and its stamp.
async fn is_stamped(context: &LinkContext, link: &Link) -> Result<bool, StoreError> {
    let last = LastChange::Stamped { generation: link.ownership.generation, stamp_ms: link.stamps.last_ms };
    Ok(link.stamps.expects_record
        && recovery_store::standing(context.clusters.destination(), &link.id, OWNERSHIP, &mut None)
            .await?
            .last_change?
            == last)
}

fn commit_stamp<'a>(context: &'a LinkContext, link: &'a Link) -> StoreFuture<'a, i64> {
    Box::pin(async move {
        let stamp_ms = context.clusters.now_ms().max(link.stamps.last_ms.saturating_add(1));
        let action =
            Action::StampRecord { link: link.id.clone(), generation: link.ownership.generation, stamp_ms };
        let committed = context.catalog.submit(action).await;
        committed.map(|_| stamp_ms).map_err(|error| StoreError::Unavailable(error.to_string()))
    })
}

/// Sets or clears the link's risk, and returns true if the catalog has the result.
async fn report(context: &LinkContext, risk: Option<ObservedRisk>) -> bool {
    let change = RiskChange::of_link(RiskKind::RecoveryRecordNotWritten, risk);
    context.catalog.record_risks(&context.link, vec![change]).await.is_ok()
}
